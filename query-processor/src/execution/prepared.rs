//! Prepared statements and their cached plans.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use catalog::{Catalog, Relation, RelationKind};
use parking_lot::Mutex;
use planner::plan::OutputColumn;
use protocol::threshold::Threshold;
use session::LiteralSettings;
use syntax::ast::Statement;
use types::oid::TEXT;
use types::{Datum, Oid, SqlError, SqlResult, SqlType, sqlstate};

use crate::admission::memory::{Charge, Kept, SessionMemory, TextCharge, UNCOUNTED_BYTES};
use crate::execution::custom_plans::GenericPlan;
use crate::execution::environment::StatementEnvironment;
use crate::execution::literals::LiteralReading;
use crate::settings::Settings;
use crate::statistics::usage::{Counters, Usage};

/// Rows requested from the executor at a time.
pub const BATCH_ROWS: Threshold = Threshold::new(1_024, 1..=64);

/// A statement that can be bound and executed.
pub struct Prepared {
    /// The SQL text of the statement. The positions in error messages refer to it.
    pub text: Arc<str>,
    /// The statement's index in `text`, which may hold several.
    pub position: usize,
    /// The statement's part of `text`, if that holds several.
    pub range: Option<Range<usize>>,
    /// The parsed statement; `None` for an empty query string.
    pub statement: Option<Arc<Statement>>,
    /// The parameter types that the client specified; 0 is unspecified.
    pub given_types: Vec<Oid>,
    /// The parameter types after inference.
    pub parameters: Vec<SqlType>,
    /// The result columns; `None` if the statement returns no rows.
    pub columns: Option<Arc<[OutputColumn]>>,
    pub from_sql: bool,
    pub prepared_at: i64,
    /// The settings that were in effect when the statement was prepared. Later plans use them, so
    /// that literals are parsed to the same values.
    pub literal_settings: Option<Arc<LiteralSettings>>,
    /// Whether the statement's last execution was short. If so, the next execution may run directly
    /// on the task that serves the connection instead of on a worker thread.
    pub was_short: Arc<AtomicBool>,
    without_parameters: bool,
    /// Whether to plan for a fast first row, as for a cursor.
    pub is_cursor: bool,
    /// The memory of `statement`.
    pub syntax_bytes: usize,
    plan: Mutex<Option<CachedPlan>>,
    /// Set once the statement counts against its session's memory.
    charge: Mutex<Option<Charge>>,
    /// Counts `text` in place of `charge`, if other statements may share it.
    text_charge: OnceLock<Arc<TextCharge>>,
    /// Set if parsing the same text again might infer different parameter types or give its
    /// literals different values. The statement then cannot be reused for a new Parse message.
    differs_from_new: AtomicBool,
    generic_plans: AtomicI64,
    custom_plans: AtomicI64,
    counters: Mutex<Option<(CountedAs, Arc<Counters>)>>,
}

/// The role, the database and the [`crate::statistics::usage::Usage`] epoch for which a statement
/// cached its `pg_stat_statements` counters. The cached counters are valid only while all three are
/// unchanged.
type CountedAs = (Oid, Oid, u64);

struct CachedPlan {
    /// The catalog that the plan was made for. The reference is weak, so that an idle session keeps
    /// no old catalog alive.
    catalog: Weak<Catalog>,
    settings_epoch: u64,
    role: Oid,
    generic: Arc<GenericPlan>,
    bytes: usize,
}

impl Prepared {
    /// Whether Describe returns a RowDescription. A query gets one even if it has no columns.
    pub fn returns_rows(&self) -> bool {
        let is_query = matches!(self.statement.as_deref(), Some(Statement::Query(_)));
        self.columns.as_ref().is_some_and(|columns| is_query || !columns.is_empty())
    }

    pub fn new(
        text: Arc<str>,
        statement: Option<Arc<Statement>>,
        given_types: Vec<Oid>,
        from_sql: bool,
        prepared_at: i64,
    ) -> Prepared {
        Prepared {
            text,
            position: 0,
            range: None,
            statement,
            parameters: given_types.iter().map(|oid| SqlType::new(*oid)).collect(),
            given_types,
            columns: None,
            from_sql,
            prepared_at,
            literal_settings: None,
            was_short: Arc::default(),
            without_parameters: false,
            is_cursor: false,
            syntax_bytes: 0,
            plan: Mutex::new(None),
            charge: Mutex::new(None),
            text_charge: OnceLock::new(),
            differs_from_new: AtomicBool::new(false),
            generic_plans: AtomicI64::new(0),
            custom_plans: AtomicI64::new(0),
            counters: Mutex::new(None),
        }
    }

    /// The memory of everything but the plan and a shared text.
    fn bytes_without_plan(&self) -> usize {
        let columns = self.columns.as_deref().unwrap_or_default().iter();
        let columns: usize = columns.map(|one| size_of::<OutputColumn>() + one.name.len()).sum();
        let types = size_of_val(&*self.given_types) + size_of_val(&*self.parameters);
        let text = if self.text_charge.get().is_some() { 0 } else { self.text.len() };
        2 * size_of::<Prepared>() + text + self.syntax_bytes + columns + types
    }

    fn share_text(&self, memory: &Arc<SessionMemory>, kept: Kept) -> &TextCharge {
        self.text_charge.get_or_init(|| memory.text_charge(&self.text, kept))
    }

    /// Counts the statement against its session's memory until it is dropped. Fails with 53200 if
    /// the session's role may not keep it.
    pub fn keep(&self, memory: &Arc<SessionMemory>, kept: Kept) -> SqlResult<()> {
        if self.range.is_some() && (kept == Kept::Lasting || self.text.len() >= UNCOUNTED_BYTES) {
            self.share_text(memory, kept).charge.lock().resize(self.text.len())?;
        }
        let plan_bytes = self.plan.lock().as_ref().map_or(0, |cached| cached.bytes);
        let bytes = self.bytes_without_plan() + plan_bytes;
        let mut charge = memory.charge(kept);
        if kept == Kept::Lasting || bytes >= UNCOUNTED_BYTES {
            charge.resize(bytes)?;
        }
        *self.charge.lock() = Some(charge);
        Ok(())
    }

    /// As [`Prepared::keep`], for a statement without a plan that cannot be refused.
    pub fn keep_regardless(&self, memory: &Arc<SessionMemory>, kept: Kept) {
        self.share_text(memory, kept).charge.lock().set(self.text.len());
        self.charge.lock().insert(memory.charge(kept)).set(self.bytes_without_plan());
    }

    /// Counts a new plan in place of the cached one. Returns whether it may be cached.
    fn admit_plan(&self, plan_bytes: usize) -> bool {
        let Some(charge) = &mut *self.charge.lock() else { return true };
        let rest = self.bytes_without_plan();
        if charge.bytes() == 0 && rest + plan_bytes < UNCOUNTED_BYTES {
            return true;
        }
        charge.resize(rest + plan_bytes).inspect_err(|_| charge.set(rest)).is_ok()
    }

    /// Returns the statement's counters in `pg_stat_statements`. `range` is the part of `self.text`
    /// that holds the statement.
    pub fn counters(
        &self,
        usage: &Usage,
        (user, database): (Oid, Oid),
        range: Option<Range<usize>>,
    ) -> Arc<Counters> {
        let counted_as = (user, database, usage.epoch());
        let mut known = self.counters.lock();
        match &*known {
            Some((same, counters)) if *same == counted_as => Arc::clone(counters),
            _ => {
                let text = range.and_then(|range| self.text.get(range)).unwrap_or(&self.text);
                let counters = usage.counters(user, database, text);
                *known = Some((counted_as, Arc::clone(&counters)));
                counters
            }
        }
    }

    /// Marks the statement as one that has no parameters, such as a statement of the simple query
    /// protocol.
    pub fn without_parameters(mut self) -> Prepared {
        self.without_parameters = true;
        self
    }

    /// Executions that used the generic plan.
    pub fn generic_plans(&self) -> i64 {
        self.generic_plans.load(Ordering::Relaxed)
    }

    /// Executions that used a custom plan.
    pub fn custom_plans(&self) -> i64 {
        self.custom_plans.load(Ordering::Relaxed)
    }

    /// The last generic plan, if nothing that it depends on has changed.
    fn known_plan(&self, environment: &StatementEnvironment) -> Option<Arc<GenericPlan>> {
        let cached = self.plan.lock();
        let cached = cached.as_ref()?;
        let fits = std::ptr::eq(cached.catalog.as_ptr(), Arc::as_ptr(&environment.catalog))
            && cached.settings_epoch == environment.session.settings_epoch()
            && cached.generic.is_current(environment)
            && cached.role == environment.role.oid();
        fits.then(|| Arc::clone(&cached.generic))
    }

    /// Whether a Parse message with `text` and `given_types` would produce the same statement and
    /// plan as this one. If so, this prepared statement can be reused.
    pub fn equals_new_parse(
        &self,
        text: &str,
        given_types: &[Oid],
        environment: &StatementEnvironment,
    ) -> bool {
        *self.text == *text
            && self.given_types == given_types
            && !self.differs_from_new.load(Ordering::Relaxed)
            && self.known_plan(environment).is_some()
    }

    /// The generic plan. It is rebuilt when the catalog, the role, the statistics or a setting has
    /// changed.
    pub fn plan(
        &self,
        environment: &StatementEnvironment,
    ) -> SqlResult<Arc<planner::plan::Statement>> {
        Ok(Arc::clone(&self.generic_plan(environment)?.plan))
    }

    /// The plan for one execution: the generic one, or a custom one for these values.
    pub fn plan_for(
        &self,
        values: &[Datum],
        environment: &StatementEnvironment,
    ) -> SqlResult<Arc<planner::plan::Statement>> {
        let (plan, counter) = self.choose_plan(values, environment)?;
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(plan)
    }

    /// Like [`Prepared::plan_for`], but does not increment the generic and custom plan counters.
    /// Use it to replan an execution that has already been counted.
    pub fn plan_again_for(
        &self,
        values: &[Datum],
        environment: &StatementEnvironment,
    ) -> SqlResult<Arc<planner::plan::Statement>> {
        Ok(self.choose_plan(values, environment)?.0)
    }

    fn choose_plan(
        &self,
        values: &[Datum],
        environment: &StatementEnvironment,
    ) -> SqlResult<(Arc<planner::plan::Statement>, &AtomicI64)> {
        let generic = self.generic_plan(environment)?;
        Ok(match generic.custom_plan(values, || Ok(self.make_plan(values, environment)?.0))? {
            Some(custom) => (custom, &self.custom_plans),
            None => (Arc::clone(&generic.plan), &self.generic_plans),
        })
    }

    fn generic_plan(&self, environment: &StatementEnvironment) -> SqlResult<Arc<GenericPlan>> {
        if let Some(known) = self.known_plan(environment) {
            return Ok(known);
        }
        let (settings_epoch, estimates_epoch) =
            (environment.session.settings_epoch(), environment.estimates_epoch());
        let (made, bytes) = limits::measure(|| self.make_plan(&[], environment));
        let (planned, reading) = made?;
        let differs = !self.parameters.is_empty()
            || reading.settings.is_some()
            || reading.may_depend_on_clock;
        self.differs_from_new.store(differs, Ordering::Relaxed);
        let generic = Arc::new(GenericPlan::new(planned, estimates_epoch, environment));
        let bytes = bytes + size_of_val(&*generic.plan);
        *self.plan.lock() = self.admit_plan(bytes).then(|| CachedPlan {
            catalog: Arc::downgrade(&environment.catalog),
            settings_epoch,
            role: environment.role.oid(),
            generic: Arc::clone(&generic),
            bytes,
        });
        Ok(generic)
    }

    /// Plans the statement for the parameter `values`, or makes a generic plan if `values` is
    /// empty.
    fn make_plan(
        &self,
        values: &[Datum],
        environment: &StatementEnvironment,
    ) -> SqlResult<(planner::plan::Statement, LiteralReading)> {
        let statement = self.statement.as_ref().expect("only statements are planned");
        // Parameters keep the types that were described to the client, even if DDL has since
        // changed the columns from which those types were inferred.
        let described: Vec<Oid> = self.parameters.iter().map(|ty| ty.oid).collect();
        let types = if described.is_empty() { &self.given_types } else { &described };
        environment.literals.begin_plan(self.literal_settings.clone());
        let options = planner::PlanOptions {
            parameter_types: types,
            parameter_values: values,
            without_parameters: self.without_parameters,
            is_cursor: self.is_cursor,
            ..planner::PlanOptions::default()
        };
        let planned = plan_with(statement, &options, environment);
        let reading = environment.literals.end_plan();
        Ok((planned?, reading))
    }
}

/// Analyzes, plans and checks privileges.
pub fn plan(
    statement: &Statement,
    parameter_types: &[Oid],
    without_parameters: bool,
    environment: &StatementEnvironment,
) -> SqlResult<planner::plan::Statement> {
    let options = planner::PlanOptions {
        parameter_types,
        without_parameters,
        ..planner::PlanOptions::default()
    };
    plan_with(statement, &options, environment)
}

fn plan_with(
    statement: &Statement,
    options: &planner::PlanOptions<'_>,
    environment: &StatementEnvironment,
) -> SqlResult<planner::plan::Statement> {
    let planned = planner::plan_statement(statement, environment, options)?;
    crate::execution::privileges::check(&planned, environment)?;
    check_view_access(&planned, environment)?;
    Ok(planned)
}

/// Enforces the setting `restrict_nonsystem_relation_kind` for views. `pg_dump` turns this
/// restriction on, so that nobody can run code as the dumping role by replacing a table with a
/// view.
fn check_view_access(
    plan: &planner::plan::Statement,
    environment: &StatementEnvironment,
) -> SqlResult<()> {
    let is_restricted = |settings: &Settings| {
        settings.get("restrict_nonsystem_relation_kind").is_some_and(|kinds| kinds.contains("view"))
    };
    let is_user_view = |relation: &Relation| {
        relation.kind == RelationKind::View && relation.oid >= types::oid::FIRST_USER_OID
    };
    match plan.relations.iter().find(|used| is_user_view(&used.relation)) {
        Some(view) if environment.session.with_settings(is_restricted) => {
            let message =
                format!("access to non-system view \"{}\" is restricted", view.relation.name);
            Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
        }
        _ => Ok(()),
    }
}

/// Whether the statement goes through the planner, as opposed to being a utility statement.
pub fn is_planned(statement: &Statement) -> bool {
    // SELECT INTO parses as a query, but counts as DDL.
    !ddl::is_ddl(statement)
        && matches!(
            statement,
            Statement::Query(_)
                | Statement::Insert(_)
                | Statement::Update(_)
                | Statement::Delete(_)
                | Statement::Merge(_)
                | Statement::Call(_)
        )
}

/// The command tag of a planned statement.
pub fn tag(kind: planner::plan::StatementKind, rows: u64) -> String {
    use planner::plan::StatementKind;
    let word = match kind {
        StatementKind::Select => "SELECT ",
        StatementKind::Insert => "INSERT 0 ",
        StatementKind::Update => "UPDATE ",
        StatementKind::Delete => "DELETE ",
        StatementKind::Merge => "MERGE ",
        StatementKind::Call => return "CALL".to_owned(),
    };
    [word, itoa::Buffer::new().format(rows)].concat()
}

/// Describes a result column of type `text` that does not come from a table.
pub fn text_column(name: &str) -> OutputColumn {
    OutputColumn { name: name.to_owned(), ty: SqlType::new(TEXT), table: 0, attribute: 0 }
}
