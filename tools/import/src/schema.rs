//! Creates the schema on the target.
//!
//! All statements are first tried in a transaction that is rolled back. Then one transaction creates
//! the roles, the tables and the import's state, and stores the statements that must wait for the
//! rows. Each of those commits together with the mark that it is done.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use sql_text::{quote_always, quote_literal};

use crate::database::{Database, Session, Side};
use crate::describe::{self, Objects};
use crate::dump::{self, Schema, Statement};
use crate::error::Error;
use crate::report::Severity;
use crate::settings::{self, Settings};
use crate::state::{self, Stage, State};
use crate::text_order::TextOrder;
use crate::{Import, compare, hazards, inventory, preflight, roles};

const CREATE_STATEMENTS: &str = "CREATE UNLOGGED TABLE quorate_import.statements
    (position int PRIMARY KEY, object text NOT NULL, sql text NOT NULL, is_pending bool NOT NULL)";
/// Fails if the cluster's version has no subscriptions.
const TRY_SUBSCRIPTION: &str = "CREATE SUBSCRIPTION quorate_import CONNECTION 'dbname=none'
    PUBLICATION quorate_import WITH (connect = false)";
/// Has a row if only ASCII letters have a case in the database.
const IS_ASCII: &str =
    "SELECT FROM pg_database WHERE datname = current_database() AND datctype IN ('C', 'POSIX')";
const ROWS_PER_INSERT: usize = 100;

/// What the trial found that the target accepts.
pub struct Plan {
    state: State,
    before_rows: Vec<Statement>,
    /// Every statement of the dump, and whether it is to run after the rows are copied.
    dumped: Vec<(Statement, bool)>,
}

/// Reports what cannot be imported, and fails unless the import may start. If the target does not
/// exist, the trial uses the template from which it will be created.
pub async fn plan(import: &Import<'_>, target_exists: bool) -> Result<Plan, Error> {
    let Import { source, target, report, .. } = import;
    let scratch = target.sibling(if target_exists { target.name() } else { "template1" })?;
    preflight::require_empty_target(&scratch).await?;
    preflight::check_source(import).await?;
    if target_exists && source.any(IS_ASCII).await? != target.any(IS_ASCII).await? {
        let message = "only one database has the locale C, so letters outside ASCII change case \
                       differently; a database that the import creates gets the source's";
        report.finding(Severity::Warning, "locale", message);
    }
    let unreadable = "c.relkind IN ('r', 'p') AND NOT has_table_privilege(c.oid, 'SELECT')";
    if !inventory::names(source, unreadable).await?.is_empty() {
        // pg_dump would fail with a less useful message.
        require_no_findings(import)?;
    }
    let unsupported = preflight::tables_with_unsupported_values(import).await?;
    let schema = dump::read(import).await?;
    let roles = roles::missing(import, &scratch).await?;
    let defaults = defaults_to_set(import, &scratch).await?;
    hazards::check_text_order(import, target_exists).await?;
    let mut omitted = hazards::check(import, &unsupported).await?;
    omitted.extend(unsupported.iter().map(|name| format!("table {name}")));
    let kept = |all: &[Statement]| -> Vec<Statement> {
        all.iter().filter(|one| !omitted.contains(&one.object)).cloned().collect()
    };
    let (before, after) = (kept(&schema.before_rows), kept(&schema.after_rows));
    let before_rows_in = async |name: &str| -> Result<Vec<Statement>, Error> {
        let properties = roles::properties(source, &roles, &defaults, name).await?;
        Ok([&roles.statements[..], &properties, &before].concat())
    };
    let all = [before_rows_in(scratch.name()).await?, after.clone()].concat();
    let trial = scratch.retry(async || try_all(import, &scratch, &all).await).await?;
    report_refusals(import, &schema, &all, &trial);
    let source_tables = inventory::tables(source).await?.into_keys();
    let skipped_tables = source_tables.filter(|name| !trial.tables.contains(name)).collect();
    let changed_identities = preflight::identities_to_change(import, &skipped_tables).await?;
    require_no_findings(import)?;

    let mut accepted = trial.refusals.iter().map(Option::is_none);
    let mut before_rows = before_rows_in(target.name()).await?;
    if before_rows.len() + after.len() != all.len() {
        return Err(Error::Failed("the source's settings changed; run the command again".into()));
    }
    before_rows.retain(|_| accepted.next() == Some(true));
    before_rows.extend(changed_identities.keys().map(|table| Statement {
        object: format!("table {table}"),
        sql: format!("ALTER TABLE ONLY {table} REPLICA IDENTITY FULL"),
    }));
    before_rows.extend(empty_configuration(source, &trial.tables).await?);
    let own = all.iter().zip(&trial.refusals).take(all.len() - before.len() - after.len());
    let refused: Vec<String> =
        own.filter(|(_, refusal)| refusal.is_some()).map(|(one, _)| one.object.clone()).collect();
    let left_out = schema.after_rows.into_iter().filter(|one| omitted.contains(&one.object));
    let done = schema.before_rows.into_iter().chain(left_out).map(|statement| (statement, false));
    let dumped = done.chain(after.into_iter().zip(accepted)).collect();
    let [id] = scratch.row("SELECT gen_random_uuid()").await?;
    let mut state = State {
        version: state::VERSION,
        run: id.clone(),
        id,
        source: state::source_identity(import).await?,
        writer: Side::Source,
        stage: Stage::Copying,
        streams_back: false,
        skipped_tables,
        skipped_data: preflight::unstreamed(source).await?.into_keys().collect(),
        changed_identities,
        omitted,
        excused: BTreeMap::new(),
        created_roles: roles.created.clone(),
        kept_roles: roles.kept,
        accepted: BTreeMap::new(),
        recopied: BTreeSet::new(),
        loans: Vec::new(),
    };
    compare::excuse(import, &mut state, &refused).await?;
    let (tables, roles) = (trial.tables.len(), roles.created.len());
    report.line(&format!("to import: {tables} tables and {roles} new roles"));
    Ok(Plan { state, before_rows, dumped })
}

/// The statements that delete what extensions' scripts have put in those of `tables` that are copied.
async fn empty_configuration(
    source: &Database<'_>,
    tables: &BTreeSet<String>,
) -> Result<Vec<Statement>, Error> {
    let condition =
        format!("c.relkind = 'r' AND c.relpersistence = 'p' AND {}", inventory::IS_CONFIGURATION);
    let copied = inventory::names(source, &condition).await?;
    let role = "SET LOCAL session_replication_role";
    let statements = copied.intersection(tables).map(|table| Statement {
        object: format!("table {table}"),
        sql: format!("{role} = replica; DELETE FROM ONLY {table}; {role} = origin"),
    });
    Ok(statements.collect())
}

/// The defaults of the source's sessions that `target` must be given. Reports those that it cannot have.
pub async fn defaults_to_set(
    import: &Import<'_>,
    target: &Database<'_>,
) -> Result<settings::Values, Error> {
    let (source, target) =
        tokio::try_join!(Settings::read(&import.source), Settings::read(target))?;
    for (name, value) in &source.defaults {
        let message = if value == settings::HIDDEN {
            format!("is {value}; set it on the target with ALTER DATABASE")
        } else if name.starts_with("lc_") && settings::normal(name, value) != "c" {
            format!("the target cannot format values for {value}")
        } else {
            continue;
        };
        let object = settings::label(name, &format!("database {}", import.source.name()));
        let message = format!("{message}; the cut-over needs --accept for it");
        import.report.finding(Severity::Warning, &object, &message);
    }
    Ok(source.missing_in(&target))
}

fn require_no_findings(import: &Import<'_>) -> Result<(), Error> {
    let errors = import.report.count(Severity::Error);
    let unsupported = import.report.count(Severity::Unsupported);
    let reason = match (errors, unsupported) {
        (0, 0) => return Ok(()),
        (0, _) if import.options.skip_unsupported => return Ok(()),
        (0, _) => "the source has unsupported objects; --skip-unsupported imports it without them",
        _ => "the source cannot be imported until the errors are corrected",
    };
    Err(Error::Failed(format!("{reason}; nothing was changed")))
}

struct Trial {
    /// The target's error for each statement that it refused.
    refusals: Vec<Option<String>>,
    subscription_refusal: Option<String>,
    /// The tables that were created.
    tables: BTreeSet<String>,
}

async fn try_all(
    import: &Import<'_>,
    database: &Database<'_>,
    statements: &[Statement],
) -> Result<Trial, Error> {
    let (session, refusals) = begin_trial(import, database, statements).await?;
    let subscription_refusal = try_one(&session, TRY_SUBSCRIPTION).await?;
    let tables = inventory::tables_in(&session).await?.into_keys().collect();
    session.execute("ROLLBACK").await?;
    session.release();
    Ok(Trial { refusals, subscription_refusal, tables })
}

/// Runs the statements in a transaction that stays open. Returns the error of each that is refused.
async fn begin_trial<'a>(
    import: &Import<'_>,
    database: &'a Database<'_>,
    statements: &[Statement],
) -> Result<(Session<'a>, Vec<Option<String>>), Error> {
    let session = database.session().await?;
    session.execute("BEGIN; SAVEPOINT trial").await?;
    let mut refusals = Vec::new();
    for (done, statement) in statements.iter().enumerate() {
        import.report.progress(&format!("trying the schema: {done} of {}", statements.len()));
        refusals.push(try_one(&session, &statement.sql).await?);
    }
    Ok((session, refusals))
}

/// Tries the source's current schema in the cluster's template. Returns the objects that result, and
/// the reasons for refusing those that the import's first trial has not seen.
pub async fn try_again(
    import: &Import<'_>,
    state: &State,
) -> Result<(Objects, BTreeMap<String, String>), Error> {
    let schema = dump::read(import).await?;
    let known = import.target.rows("SELECT object, sql FROM quorate_import.statements").await?;
    let known: HashSet<[String; 2]> = known.into_iter().collect();
    let tables = inventory::tables(&import.target).await?;
    let is_wanted = |Statement { object, sql }: &&Statement| match object.strip_prefix("table ") {
        Some(name) => !state.skipped_tables.contains(name) || tables.contains_key(name),
        None if state.omitted.contains(object) => !known.contains(&[object.clone(), sql.clone()]),
        None => !object.starts_with("comment "),
    };
    let all: Vec<Statement> =
        schema.before_rows.iter().chain(&schema.after_rows).filter(is_wanted).cloned().collect();
    let template = import.target.sibling("template1")?;
    let attempt = async || {
        let (session, refusals) = begin_trial(import, &template, &all).await?;
        let objects = describe::objects_in(&session).await?;
        session.execute("ROLLBACK").await.map(|()| (objects, refusals))
    };
    let (objects, refusals) = template.retry(attempt).await?;
    let mut new = BTreeMap::new();
    for (statement, refusal) in all.into_iter().zip(refusals) {
        if let Some(reason) = refusal.filter(|_| !schema.is_dispensable(&statement))
            && !known.contains(&[statement.object.clone(), statement.sql])
        {
            new.entry(statement.object).or_insert(reason);
        }
    }
    Ok((objects, new))
}

async fn try_one(session: &Session<'_>, sql: &str) -> Result<Option<String>, Error> {
    match session.execute(&format!("{sql}\n; RELEASE trial; SAVEPOINT trial")).await {
        Ok(()) => Ok(None),
        Err(Error::Sql { message, .. }) => {
            session.execute("ROLLBACK TO trial").await.map(|()| Some(message))
        }
        Err(error) => Err(error),
    }
}

/// Reports the first refusal of each object; the others usually follow from it.
fn report_refusals(import: &Import<'_>, schema: &Schema, statements: &[Statement], trial: &Trial) {
    let mut reported = HashSet::new();
    for (statement, refusal) in statements.iter().zip(&trial.refusals) {
        if let Some(message) = refusal
            && !schema.is_dispensable(statement)
            && reported.insert(&statement.object)
        {
            import.report.finding(Severity::Unsupported, &statement.object, message);
        }
    }
    if let Some(message) = &trial.subscription_refusal {
        import.report.finding(Severity::Error, "CREATE SUBSCRIPTION", message);
    }
}

/// Creates the target's database unless it exists.
pub async fn create_database(import: &Import<'_>) -> Result<(), Error> {
    let locale = TextOrder::of(&import.source).await?.options(import.source.any(IS_ASCII).await?);
    let (template, name) = (import.target.sibling("template1")?, import.target.name());
    let exists = format!("SELECT FROM pg_database WHERE datname = {}", quote_literal(name));
    let create = format!("CREATE DATABASE {}{locale}", quote_always(name));
    let attempt = async || match template.any(&exists).await? {
        true => Ok(()),
        false => template.session().await?.execute(&create).await,
    };
    template.retry(attempt).await
}

/// Creates the roles, the tables and the state in one transaction.
pub async fn create(import: &Import<'_>, plan: Plan) -> Result<(), Error> {
    let Plan { state, before_rows, dumped } = plan;
    let own = [state::CREATE_TABLE, CREATE_STATEMENTS].join("; ");
    let stored: Vec<String> = (dumped.iter().enumerate())
        .map(|(position, (Statement { object, sql }, is_pending))| {
            format!("({position}, {}, {}, {is_pending})", quote_literal(object), quote_literal(sql))
        })
        .collect();
    let attempt = async || {
        // The commit of an earlier attempt may have succeeded.
        if State::load(import, false).await?.is_some() {
            return Ok(());
        }
        let session = import.target.session().await?;
        session.execute(&format!("BEGIN; CREATE SCHEMA quorate_import; {own}")).await?;
        session.execute(&state.insert_statement()).await?;
        for rows in stored.chunks(ROWS_PER_INSERT) {
            let rows = rows.join(", ");
            session
                .execute(&format!("INSERT INTO quorate_import.statements VALUES {rows}"))
                .await?;
        }
        for (done, statement) in before_rows.iter().enumerate() {
            import
                .report
                .progress(&format!("creating the schema: {done} of {}", before_rows.len()));
            session
                .execute(&statement.sql)
                .await
                .map_err(|error| about(&statement.object, error))?;
        }
        session.execute("COMMIT").await
    };
    import.target.retry(attempt).await?;
    state.show(import);
    import
        .report
        .line(&format!("created the roles and tables in database {}", import.target.name()));
    Ok(())
}

fn about(object: &str, error: Error) -> Error {
    match error {
        Error::Sql { side, message } => {
            Error::Sql { side, message: format!("{object}: {message}") }
        }
        other => other,
    }
}

/// Runs the statements that had to wait for the rows. One that the rows do not allow is left out only
/// if the user names its object.
pub async fn complete(import: &Import<'_>, state: &mut State) -> Result<(), Error> {
    let Import { target, report, .. } = import;
    let query =
        "SELECT position, object, sql FROM quorate_import.statements WHERE is_pending ORDER BY 1";
    let pending = target.rows(query).await?;
    for (done, [position, object, sql]) in pending.iter().enumerate() {
        report.progress(&format!("creating {object}, {} of {}", done + 1, pending.len()));
        let is_pending = format!(
            "SELECT FROM quorate_import.statements WHERE position = {position} AND is_pending"
        );
        let mark = format!(
            "UPDATE quorate_import.statements SET is_pending = false WHERE position = {position}"
        );
        let run = async |sql: &str| {
            let attempt = async || match target.any(&is_pending).await? {
                true => target.session().await?.transaction(&format!("{sql}\n; {mark}")).await,
                false => Ok(()),
            };
            match target.retry(attempt).await {
                // An earlier attempt has committed after all.
                Err(Error::Sql { .. }) if !target.any(&is_pending).await? => Ok(None),
                Err(Error::Sql { message, .. }) => Ok(Some(message)),
                outcome => outcome.map(|()| None),
            }
        };
        let Some(reason) = run(sql).await? else { continue };
        // Replication and disabled triggers can leave orphans. The key still checks new rows.
        if object.starts_with("fk constraint ")
            && reason.contains("(23503)")
            && run(&format!("{sql} NOT VALID")).await?.is_none()
        {
            report.finding(
                Severity::Warning,
                object,
                &format!("is NOT VALID on the target: {reason}"),
            );
        } else if import.options.accepts(object) {
            report.finding(Severity::Unsupported, object, &reason);
            state.omitted.insert(object.clone());
            state.enter(import, state.stage).await?;
            target.transaction(&mark).await?;
        } else {
            let message = format!(
                "{object}: {reason}; correct the source's rows, or leave it out with --accept"
            );
            return Err(Error::Sql { side: Side::Target, message });
        }
    }
    report.line("created the indexes, constraints and triggers");
    Ok(())
}
