//! Prepared statements, and the choice of a plan for each of their executions.

pub mod parsing;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use catalog::{Relation, RelationKind};
use parking_lot::Mutex;
use planner::plan::OutputColumn;
use protocol::threshold::Threshold;
use session::state::Executions;
use syntax::ast::Statement;
use syntax::parameterize::Pattern;
use types::oid::TEXT;
use types::{Datum, Oid, SqlError, SqlResult, SqlType, sqlstate};

use crate::admission::memory::{Charge, Kept, SessionMemory, TextCharge, UNCOUNTED_BYTES};
use crate::errors::guarded;
use crate::execution::custom_plans::GenericPlan;
use crate::execution::environment::StatementEnvironment;
use crate::execution::literals::{Literals, literal_settings, read_alike};
use crate::execution::lock_visibility::stale_schema;
use crate::execution::plan_cache::templates::{Arguments, Template};
use crate::execution::plan_cache::{self, OwnPlan, Parsed};
use crate::settings::Settings;
use crate::shortcuts::Shortcut;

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
    /// The settings under which every plan parses the statement's literals.
    pub literals: Mutex<Literals>,
    /// Without this, `statement` is planned for each execution.
    pub parsed: Option<Arc<Parsed>>,
    /// Whether `statement` may have been parsed from another text, to which its positions refer.
    pub is_shared: bool,
    /// Set if `statement` is a template, whose parameters are not the client's.
    arguments: Option<Arguments>,
    /// The types of the parameters of `statement`, once they have been described to the client.
    pub described: Option<Vec<Oid>>,
    /// The last plan, if the plan cache does not hold it. That may be because it is too large, or
    /// because it keeps this statement's parameter types or the values of its literals.
    own_plan: Mutex<Option<OwnPlan>>,
    /// Whether the shared plan has had other parameter types than `described`.
    has_diverged: AtomicBool,
    /// The generic plan for an environment in which the statement is about to run.
    next_plan: Mutex<Option<(Weak<StatementEnvironment>, Arc<GenericPlan>)>>,
    without_parameters: bool,
    /// Whether to plan for a fast first row, as for a cursor.
    pub is_cursor: bool,
    /// Whether other statements may run between two rows, and change settings.
    pub is_interleaved: bool,
    /// The memory of `statement`.
    pub syntax_bytes: usize,
    /// Set once the statement counts against its session's memory.
    charge: Mutex<Option<Charge>>,
    /// Counts `text` in place of `charge`, if other statements may share it.
    text_charge: OnceLock<Arc<TextCharge>>,
    generic_plans: AtomicI64,
    custom_plans: AtomicI64,
}

/// A plan for one execution.
pub struct Chosen {
    pub plan: Arc<planner::plan::Statement>,
    /// The values of the plan's parameters, unless they are the client's.
    pub values: Option<Vec<Datum>>,
    is_custom: bool,
}

impl Prepared {
    /// Whether Describe returns a RowDescription. A query gets one even if it has no columns.
    pub fn returns_rows(&self) -> bool {
        let is_query =
            matches!(self.statement.as_deref(), Some(Statement::Query(_) | Statement::Fetch(_)));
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
            literals: Mutex::default(),
            parsed: None,
            is_shared: false,
            arguments: None,
            described: None,
            own_plan: Mutex::new(None),
            has_diverged: AtomicBool::new(false),
            next_plan: Mutex::new(None),
            without_parameters: false,
            is_cursor: false,
            is_interleaved: false,
            syntax_bytes: 0,
            charge: Mutex::new(None),
            text_charge: OnceLock::new(),
            generic_plans: AtomicI64::new(0),
            custom_plans: AtomicI64::new(0),
        }
    }

    /// A statement whose plans are reused.
    pub fn cached(
        text: Arc<str>,
        parsed: Arc<Parsed>,
        given_types: Vec<Oid>,
        now: i64,
    ) -> Prepared {
        let statement = Some(Arc::clone(&parsed.syntax));
        let mut prepared = Prepared::new(text, statement, given_types, false, now);
        (prepared.syntax_bytes, prepared.parsed) = (parsed.bytes, Some(parsed));
        prepared
    }

    /// The statement `text`, which has `pattern`, as an instance of `template`, with the generic
    /// plan for `environment`. Returns `None` if it must be planned as it is written, which also
    /// reports any error in it.
    pub fn instance(
        text: &Arc<str>,
        (template, pattern): (&Template, &Pattern<'_>),
        given_types: &[Oid],
        environment: &Arc<StatementEnvironment>,
    ) -> SqlResult<Option<(Prepared, Arc<GenericPlan>)>> {
        let (parsed, now) = (Arc::clone(&template.parsed), environment.services.now());
        let mut prepared = Prepared::cached(Arc::clone(text), parsed, given_types.to_vec(), now);
        let bound = guarded(|| {
            let generic = prepared.generic_plan(environment);
            let generic = generic.inspect_err(|error| template.note_failure(error))?;
            Ok(template.arguments(pattern, &generic, environment)?.zip(Some(generic)))
        });
        let (arguments, generic) = match bound {
            Ok(Some(bound)) => bound,
            Err(error) if is_interrupt(&error) => return Err(error),
            Ok(None) | Err(_) => return Ok(None),
        };
        let Some(types) = arguments.client_types(&generic.plan.parameters, given_types.len())
        else {
            return Ok(None);
        };
        prepared.parameters = types;
        prepared.described = Some(type_oids(&generic.plan.parameters));
        prepared.syntax_bytes += text.len();
        (prepared.arguments, prepared.is_shared) = (Some(arguments), true);
        *prepared.next_plan.get_mut() = Some((Arc::downgrade(environment), Arc::clone(&generic)));
        Ok(Some((prepared, generic)))
    }

    /// Makes later plans give the literals the values that they have in `plan`.
    pub fn keep_literals(
        &mut self,
        plan: &planner::plan::Statement,
        environment: &StatementEnvironment,
    ) {
        let settings = literal_settings(&environment.formats, &environment.times);
        let literals = self.literals.get_mut();
        *literals = Literals::new(Some(Arc::new(settings)));
        // The literals of a template's instance are its arguments, which are parsed only once.
        if self.arguments.is_none() {
            literals.note_plan(plan, environment);
        }
    }

    /// The memory of everything but the plan and a shared text.
    fn bytes(&self) -> usize {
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
        let bytes = self.bytes() + self.own_plan.lock().as_ref().map_or(0, |own| own.bytes);
        let mut charge = memory.charge(kept);
        if kept == Kept::Lasting || bytes >= UNCOUNTED_BYTES {
            charge.resize(bytes)?;
        }
        *self.charge.lock() = Some(charge);
        Ok(())
    }

    /// As [`Prepared::keep`], for a statement that cannot be refused.
    pub fn keep_regardless(&self, memory: &Arc<SessionMemory>, kept: Kept) {
        let mut charge = memory.charge(kept);
        if kept == Kept::Lasting || self.bytes() >= UNCOUNTED_BYTES {
            self.share_text(memory, kept).charge.lock().set(self.text.len());
            charge.set(self.bytes());
        }
        *self.charge.lock() = Some(charge);
    }

    /// Counts a plan in place of the one that was kept. Returns whether it may be kept.
    fn admit_plan(&self, plan_bytes: usize) -> bool {
        let Some(charge) = &mut *self.charge.lock() else { return true };
        let rest = self.bytes();
        if charge.bytes() == 0 && rest + plan_bytes < UNCOUNTED_BYTES {
            return true;
        }
        charge.resize(rest + plan_bytes).inspect_err(|_| charge.set(rest)).is_ok()
    }

    /// Marks the statement as one that has no parameters, such as a statement of the simple query
    /// protocol.
    pub fn without_parameters(mut self) -> Prepared {
        self.without_parameters = true;
        self
    }

    pub fn executions(&self) -> Executions {
        Executions {
            generic: self.generic_plans.load(Ordering::Relaxed),
            custom: self.custom_plans.load(Ordering::Relaxed),
        }
    }

    pub fn set_executions(&mut self, Executions { generic, custom }: Executions) {
        (self.generic_plans, self.custom_plans) = (generic.into(), custom.into());
    }

    /// The generic plan of a statement that is not an instance of a template.
    pub fn plan(
        &self,
        environment: &StatementEnvironment,
    ) -> SqlResult<Arc<planner::plan::Statement>> {
        Ok(Arc::clone(&self.generic_plan(environment)?.plan))
    }

    /// The generic plan, which the next execution reuses if it has the same `environment`.
    pub fn plan_ahead(
        &self,
        environment: &Arc<StatementEnvironment>,
    ) -> SqlResult<Arc<planner::plan::Statement>> {
        let generic = self.generic_plan(environment)?;
        *self.next_plan.lock() = Some((Arc::downgrade(environment), Arc::clone(&generic)));
        Ok(Arc::clone(&generic.plan))
    }

    /// As [`Prepared::choose`], for a statement that is not an instance of a template.
    pub fn plan_for(
        &self,
        values: &[Datum],
        environment: &StatementEnvironment,
    ) -> SqlResult<Arc<planner::plan::Statement>> {
        Ok(self.choose(values, environment)?.plan)
    }

    /// As [`Prepared::choose_again`], for a statement that is not an instance of a template.
    pub fn plan_again_for(
        &self,
        values: &[Datum],
        environment: &StatementEnvironment,
    ) -> SqlResult<Arc<planner::plan::Statement>> {
        Ok(self.choose_again(values, environment)?.plan)
    }

    /// The plan for one execution: the generic one, or a custom one for the client's `values`.
    pub fn choose(
        &self,
        values: &[Datum],
        environment: &StatementEnvironment,
    ) -> SqlResult<Chosen> {
        let chosen = self.choose_again(values, environment)?;
        let counter = if chosen.is_custom { &self.custom_plans } else { &self.generic_plans };
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(chosen)
    }

    /// As [`Prepared::choose`], for an execution that has already been counted.
    pub fn choose_again(
        &self,
        values: &[Datum],
        environment: &StatementEnvironment,
    ) -> SqlResult<Chosen> {
        match self.choose_cached(values, environment) {
            Err(error) if self.is_shared && !is_interrupt(&error) => {
                self.as_written().ok_or(error)?.choose_cached(values, environment)
            }
            chosen => chosen,
        }
    }

    /// The same statement, parsed from its own text and with no cached plan.
    fn as_written(&self) -> Option<Prepared> {
        let statement = match self.is_shared {
            true => {
                Arc::new(syntax::parse(&self.text).ok()?.into_iter().nth(self.position)?.statement)
            }
            false => self.statement.clone()?,
        };
        let types = type_oids(&self.parameters);
        let mut written = Prepared::new(Arc::clone(&self.text), Some(statement), types, false, 0);
        *written.literals.get_mut() = Literals::new(self.literals.lock().settings.clone());
        Some(written)
    }

    /// The statement to run instead for a portal that is suspended after `rows` rows. `None` if the usual
    /// `plan` computes no further row that has effects, and follows the changes that other statements make
    /// to settings and locked rows. No statement runs before the next Execute unless the portal `is_named`.
    pub fn interleaved(
        &self,
        plan: &planner::plan::Statement,
        rows: usize,
        is_named: bool,
    ) -> Option<Prepared> {
        let (effects, locks) = (plan.effects, plan.has_locking_clause());
        let is_affected = match (is_named, plan.is_trivial) {
            (true, false) => effects.assumes_fixed_settings || locks,
            (true, true) => {
                effects.assumes_fixed_settings
                    || (rows > 0 || effects.is_volatile) && plan.may_return_more_than(rows)
            }
            (false, is_trivial) => {
                effects.calls_volatile && (is_trivial || locks) && plan.may_return_more_than(rows)
            }
        };
        if !is_affected || !plan.only_reads() {
            return None;
        }
        let mut written = self.as_written()?;
        (written.columns, written.is_interleaved) = (self.columns.clone(), true);
        Some(written)
    }

    fn choose_cached(
        &self,
        given: &[Datum],
        environment: &StatementEnvironment,
    ) -> SqlResult<Chosen> {
        let generic = self.generic_plan(environment)?;
        let mapped = self.arguments.as_ref().map(|arguments| arguments.values(given));
        let values = mapped.as_deref().unwrap_or(given);
        let make = |values: &[Datum], is_reusable| {
            self.make_plan(&type_oids(&generic.plan.parameters), (values, is_reusable), environment)
        };
        let custom = generic.custom_plan(values, environment, make)?;
        let is_custom = custom.is_some();
        let plan = custom.unwrap_or_else(|| Arc::clone(&generic.plan));
        Ok(Chosen { plan, values: mapped, is_custom })
    }

    fn generic_plan(&self, environment: &StatementEnvironment) -> SqlResult<Arc<GenericPlan>> {
        let next = self.next_plan.lock().take();
        if let Some((_, plan)) = next.filter(|(then, _)| std::ptr::eq(then.as_ptr(), environment)) {
            return Ok(plan);
        }
        // The lock is not held while planning, which may run a function that uses this statement.
        let mut own = self.own_plan.lock().take();
        let bytes = |own: &Option<OwnPlan>| own.as_ref().map_or(0, |own| own.bytes);
        let before = bytes(&own);
        if self.literals.lock().renew(environment) {
            own = None;
        }
        let found = self.find_generic_plan(&mut own, environment);
        if let (Ok(generic), None) = (&found, &self.arguments) {
            self.literals.lock().note_plan(&generic.plan, environment);
        }
        if bytes(&own) == before || self.admit_plan(bytes(&own)) {
            *self.own_plan.lock() = own;
        }
        found
    }

    fn find_generic_plan(
        &self,
        own: &mut Option<OwnPlan>,
        environment: &StatementEnvironment,
    ) -> SqlResult<Arc<GenericPlan>> {
        let described = self.described.as_ref();
        let make_own =
            || self.make_plan(described.unwrap_or(&self.given_types), (&[], false), environment);
        let Some(parsed) = &self.parsed else {
            return Ok(Arc::new(GenericPlan::of(make_own()?, environment)));
        };
        let literals = self.literals.lock().settings.clone();
        let literals = literals.as_deref();
        let now = literals.map_or(environment.times.transaction(), |literals| literals.now);
        if parsed.identity.is_some()
            && Shortcut::SharedPlans.is_on()
            && literals.is_none_or(|literals| read_alike(literals, &environment.formats))
            && !self.has_diverged.load(Ordering::Relaxed)
        {
            let make = || self.make_plan(&parsed.types, (&[], false), environment);
            let shared =
                plan_cache::prepared_plan(environment, parsed.identity, (&mut *own, now), make);
            let Some(described) = described else { return shared };
            match shared {
                Ok(shared) if shared.plan.parameters.iter().map(|ty| &ty.oid).eq(described) => {
                    return Ok(shared);
                }
                Err(error) if is_interrupt(&error) || *described == parsed.types => {
                    return Err(error);
                }
                Ok(_) => self.has_diverged.store(true, Ordering::Relaxed),
                Err(_) => {}
            }
        }
        // The literals of a template were read as types that it may no longer have.
        if self.arguments.is_some() {
            return Err(stale_schema());
        }
        // Parameters keep the types that were described to the client, even if DDL has since
        // changed the columns from which those types were inferred.
        plan_cache::prepared_plan(environment, None, (own, now), make_own)
    }

    /// Plans the statement for the parameter `values`, or makes a generic plan if `values` is
    /// empty.
    fn make_plan(
        &self,
        types: &[Oid],
        values: (&[Datum], bool),
        environment: &StatementEnvironment,
    ) -> SqlResult<planner::plan::Statement> {
        self.with_plan_options(types, values, environment, |statement, options| {
            plan_with(statement, options, environment)
        })
    }

    /// The rules that shape the plan for the client's `values`.
    pub fn applied_rules(
        &self,
        values: &[Datum],
        environment: &StatementEnvironment,
    ) -> SqlResult<planner::optimize::Rules> {
        let chosen = self.choose_again(values, environment)?;
        let types = type_oids(&chosen.plan.parameters);
        let values =
            if chosen.is_custom { chosen.values.as_deref().unwrap_or(values) } else { &[] };
        let is_reusable = chosen.plan.assumptions.is_some();
        self.with_plan_options(&types, (values, is_reusable), environment, |statement, options| {
            planner::applied_rules(statement, environment, options)
        })
    }

    fn with_plan_options<T>(
        &self,
        types: &[Oid],
        (values, is_reusable): (&[Datum], bool),
        environment: &StatementEnvironment,
        plan: impl FnOnce(&Statement, &planner::PlanOptions<'_>) -> T,
    ) -> T {
        let statement = self.statement.as_ref().expect("only statements are planned");
        let options = planner::PlanOptions {
            parameter_types: types,
            parameter_values: values,
            is_reusable,
            without_parameters: self.without_parameters,
            is_cursor: self.is_cursor,
            is_interleaved: self.is_interleaved,
            ..planner::PlanOptions::default()
        };
        environment.literals.set(self.literals.lock().settings.clone());
        let planned = plan(statement, &options);
        environment.literals.set(None);
        planned
    }
}

pub fn type_oids(types: &[SqlType]) -> Vec<Oid> {
    types.iter().map(|ty| ty.oid).collect()
}

/// Whether planning the statement in another way would not help, or would hide a bug.
pub fn is_interrupt(error: &SqlError) -> bool {
    [sqlstate::QUERY_CANCELED, sqlstate::INTERNAL_ERROR].contains(&error.sqlstate())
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

/// Plans a statement without the cache, and checks its privileges.
pub fn plan_with(
    statement: &Statement,
    options: &planner::PlanOptions<'_>,
    environment: &StatementEnvironment,
) -> SqlResult<planner::plan::Statement> {
    plan_cache::count_plan();
    let mut planned = planner::plan_statement(statement, environment, options)?;
    planned.is_trivial &= Shortcut::TrivialPlans.is_on();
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
