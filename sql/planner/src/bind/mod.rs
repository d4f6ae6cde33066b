//! The binder: resolves the names and types of a syntax tree and builds a logical tree, like
//! PostgreSQL's parse analysis.
//!
//! `Binder` holds the state of one statement as a few components, which `state` defines. The
//! binding steps are free functions, grouped by construct. A step that can reach a nested
//! expression takes the whole binder; most others take only the components that they use.

mod aggregate;
mod assignments;
mod call_statement;
pub mod calls;
pub mod coerce;
mod collations;
mod column_names;
mod column_refs;
mod cte;
mod cte_buffers;
mod deltas;
pub mod expressions;
mod from;
mod grouping;
mod implied_operators;
pub(crate) mod inlining;
mod insert;
mod insert_values;
mod joins;
mod json;
mod json_query;
mod json_table;
pub mod key_formats;
mod keyed_calls;
mod lists;
mod locales;
mod merge;
mod nondeterministic;
pub mod old_collations;
mod on_conflict;
mod operators;
mod output;
mod overloads;
mod partial_assignment;
mod partitions;
mod qualified_name;
mod record_names;
mod records;
mod recursive_cte;
mod returning;
mod row_locks;
mod row_security;
mod sample;
pub mod scope;
mod search_cycle;
mod select;
mod setops;
mod state;
mod statements;
pub mod stored;
mod subqueries;
mod syntax_calls;
mod table_functions;
pub mod target;
pub(crate) mod text_casts;
mod tids;
pub mod type_names;
mod update;
mod values;
pub mod view_writes;
mod views;
mod window;
mod window_frames;

use syntax::ast;
use types::{Oid, SqlError, SqlResult, SqlType, sqlstate};

pub use collations::combined as combined_collation;
pub use expressions::location_of;
use inlining::statement::inline_scalar_functions;
use inlining::table::Inlining;
use row_locks::RowLocks;
pub use sample::repeatable_draw;
use scope::Clause;
use state::{
    CteScope, Enclosing, Nesting, Parameters, PolicyExpansion, Privileges, Scopes,
    StatementContext, TextOrigin, Variables, WrittenRow,
};
pub use state::{MAXIMUM_HEIGHT, Variable};

use crate::logical::{Bound, Columns};
use crate::{CatalogView, PlanOptions};

/// The binder needs at most `STACK_RESERVE_BYTES` of stack for one level of nesting. If less is
/// left, the stack is extended by `STACK_SEGMENT_BYTES`.
const STACK_RESERVE_BYTES: usize = 128 << 10;
const STACK_SEGMENT_BYTES: usize = 1 << 20;

/// The binder's result for one statement, and the optimizer's input.
pub struct BoundStatement {
    pub root: Bound,
    pub columns: Columns,
    pub parameter_types: Vec<SqlType>,
}

pub(crate) fn bind(
    statement: &ast::Statement,
    catalog: &dyn CatalogView,
    options: &PlanOptions<'_>,
) -> SqlResult<BoundStatement> {
    let is_stored = options.fills || options.ignores_policies || options.is_stored;
    let mut binder = Binder {
        parameters: Parameters::new(options.parameter_types, options.without_parameters),
        variables: Variables::new(options.variables, options.prefers_variables),
        origin: if is_stored { TextOrigin::Catalog } else { TextOrigin::Statement },
        policies: PolicyExpansion::new(options.ignores_policies),
        statement: StatementContext::new(options.fills, options.parameter_values),
        inlining: (!options.keeps_calls
            && !options.ignores_policies
            && !options.ignores_collations)
            .then(Inlining::default),
        definition: options.definition.map(str::to_owned),
        names_rows: options.names_rows,
        ignores_arbiters: options.ignores_arbiters,
        ignores_collations: options.ignores_collations,
        ..Binder::new(catalog)
    };
    let mut root = statements::bind_statement(&mut binder, statement)?;
    let parameter_types = binder.parameters.types()?;
    let inlining = binder.inlining.filter(|_| binder.privileges.has_met_routine());
    let (relations, routines) = binder.privileges.finish();
    let mut columns = Columns { relations, routines, ..binder.columns };
    if inlining.is_some() || options.ignores_collations {
        let inlined = inlining.unwrap_or_default().inlined;
        inline_scalar_functions(
            catalog,
            &mut root,
            &mut columns,
            &inlined,
            options.ignores_collations,
        );
    }
    Ok(BoundStatement { root, columns, parameter_types })
}

/// The state of one statement's analysis.
pub(crate) struct Binder<'a> {
    catalog: &'a dyn CatalogView,
    /// Allocates the plan's column ids and execution parameter slots, and holds the statement's
    /// bound subqueries.
    columns: Columns,
    parameters: Parameters,
    scopes: Scopes,
    ctes: CteScope,
    variables: Variables<'a>,
    statement: StatementContext<'a>,
    origin: TextOrigin,
    nesting: Nesting,
    enclosing: Enclosing,
    privileges: Privileges,
    policies: PolicyExpansion,
    written_row: WrittenRow,
    row_locks: RowLocks,
    /// See [`PlanOptions::names_rows`].
    names_rows: bool,
    /// See [`PlanOptions::ignores_arbiters`].
    ignores_arbiters: bool,
    /// See [`PlanOptions::ignores_collations`].
    ignores_collations: bool,
    /// `None` if calls of SQL functions are kept.
    inlining: Option<Inlining>,
    /// Records what each syntax node resolved to. It is `Some` only while binding a definition,
    /// such as a view, that will be stored in the catalog.
    notes: Option<Box<stored::Notes>>,
    /// The stored text of the view, policy or table expression that is being bound.
    definition: Option<String>,
}

impl<'a> Binder<'a> {
    /// A binder without variables or declared parameters.
    pub(crate) fn new(catalog: &'a dyn CatalogView) -> Binder<'a> {
        Binder {
            catalog,
            columns: Columns::default(),
            parameters: Parameters::new(&[], false),
            scopes: Scopes::default(),
            ctes: CteScope::default(),
            variables: Variables::default(),
            statement: StatementContext::default(),
            origin: TextOrigin::Statement,
            nesting: Nesting::default(),
            enclosing: Enclosing::default(),
            privileges: Privileges::default(),
            policies: PolicyExpansion::default(),
            written_row: WrittenRow::default(),
            row_locks: RowLocks::default(),
            names_rows: false,
            ignores_arbiters: false,
            ignores_collations: false,
            inlining: None,
            notes: None,
            definition: None,
        }
    }

    /// Runs `run` one nesting level deeper, growing the stack if necessary.
    fn nested<T>(&mut self, run: impl FnOnce(&mut Self) -> SqlResult<T>) -> SqlResult<T> {
        let sibling_height = self.nesting.enter()?;
        let result = stacker::maybe_grow(STACK_RESERVE_BYTES, STACK_SEGMENT_BYTES, || run(self));
        self.nesting.leave(sibling_height);
        result
    }

    /// Checks the EXECUTE privilege on a built-in function. A definition that is being stored needs
    /// none until it is used.
    fn check_execute(&self, function: &functions::FunctionDef) -> SqlResult<()> {
        if self.notes.is_some() { Ok(()) } else { self.catalog.check_execute(function) }
    }

    /// Runs `run` with `clause` as the current clause.
    pub(crate) fn in_clause<T>(
        &mut self,
        clause: Clause,
        run: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let before = std::mem::replace(&mut self.scopes.current().clause, clause);
        let result = run(self);
        self.scopes.current().clause = before;
        result
    }

    /// Runs the closure, which binds a definition from the catalog rather than a part of the user's
    /// statement.
    pub(crate) fn stored_text<T>(&mut self, run: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.origin;
        if !before.is_stored() {
            self.origin = TextOrigin::Catalog;
        }
        let outer = self.definition.take();
        let result = run(self);
        self.definition = outer;
        self.origin = before;
        result
    }

    /// Like [`Binder::stored_text`], for a definition whose stored `text` is known.
    pub(crate) fn definition<T>(&mut self, text: &str, run: impl FnOnce(&mut Self) -> T) -> T {
        self.stored_text(|binder| {
            binder.definition = Some(text.to_owned());
            run(binder)
        })
    }

    /// Runs `run` under the privileges and policies of `role`. `None` is the current user.
    fn as_role<T>(&mut self, role: Option<Oid>, run: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.privileges.set_role(role);
        let result = run(self);
        self.privileges.set_role(before);
        result
    }

    /// Runs `run` with none of the statement's relations, WITH queries or variables in scope, as a
    /// view or policy requires.
    fn isolated<T>(&mut self, run: impl FnOnce(&mut Self) -> T) -> T {
        let scopes = std::mem::take(&mut self.scopes);
        let ctes = std::mem::take(&mut self.ctes);
        let variables = std::mem::take(&mut self.variables);
        let result = run(self);
        self.variables = variables;
        self.ctes = ctes;
        self.scopes = scopes;
        result
    }

    /// Runs the closure and then undoes its effects on name scopes and parameters. This discards
    /// everything that the closure recorded in the scopes, and every parameter type that it
    /// inferred.
    fn on_trial<T>(&mut self, run: impl FnOnce(&mut Self) -> T) -> T {
        let checkpoint = self.scopes.checkpoint();
        let parameters = self.parameters.clone();
        let result = run(self);
        self.parameters = parameters;
        self.scopes.roll_back(checkpoint);
        result
    }
}

/// Builds an error that points to a location in the statement's text. No position is reported for
/// location 0.
pub(crate) fn error(state: &'static str, message: impl Into<String>, location: u32) -> SqlError {
    let failure = SqlError::new(state, message);
    if location == 0 { failure } else { failure.at(location) }
}

pub(crate) fn unsupported(what: impl Into<String>, location: u32) -> SqlError {
    error(sqlstate::FEATURE_NOT_SUPPORTED, what, location)
}
