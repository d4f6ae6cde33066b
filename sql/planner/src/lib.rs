//! From syntax tree to physical plan: name and type resolution, rewriting, costs.
//!
//! The result is a [`plan::Plan`]: a tree of operators over typed expressions that the executor
//! runs without asking the catalog again. Plans are immutable and shared between executions and
//! sessions.
//!
//! ```text
//! syntax tree ── bind ──▶ logical tree ── optimize ──▶ plan
//! ```

pub mod bind;
pub mod catalog_view;
mod cloning;
pub mod explain;
pub mod expression;
pub mod families;
pub mod intrinsics;
pub mod logical;
pub mod lookahead;
pub mod optimize;
pub mod parameters;
pub mod partitions;
pub mod plan;
pub mod scanned_slots;
mod sort_keys;
pub mod string_settings;
pub mod syntax_walk;
mod tree;
pub mod trigger_columns;
pub mod walk;

use std::sync::Arc;

use catalog::Relation;
use types::{Datum, Oid, SqlError, SqlResult, SqlType, sqlstate};

use bind::Binder;
use bind::coerce::{
    coerce_for_assignment, display_type, explicit_cast, try_coerce, unknown_to_text,
};
use bind::expressions::bind_expr;
pub use bind::expressions::location_of;
pub use bind::key_formats::stored_key_format;
pub use bind::type_names::{resolve_type, with_collate_clause, with_input_collation};
pub use catalog_view::{CatalogView, ColumnStatistics, Statistics};
pub use explain::{ExplainFormat, ExplainOptions, NodeActuals, applied_rules, explain};

/// The context in which a statement is planned.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlanOptions<'a> {
    /// The declared types of the parameters `$1` …; 0 means that the type is to be inferred.
    pub parameter_types: &'a [Oid],
    /// Whether the statement fills a materialized view. Only such a statement may write to one.
    pub fills: bool,
    /// The stored text of the query with which the statement fills a relation.
    pub definition: Option<&'a str>,
    /// The statement is internal and bypasses row-level security.
    pub ignores_policies: bool,
    /// Whether the statement was generated from a definition in the catalog. Privileges on the
    /// schemas that it names were checked when the definition was stored.
    pub is_stored: bool,
    /// SQL functions are not inlined, so the plan lists exactly the functions and relations that
    /// the statement uses itself.
    pub keeps_calls: bool,
    /// The plan is never run, so ON CONFLICT needs no matching index. A dump creates functions
    /// before indexes.
    pub ignores_arbiters: bool,
    /// The statement belongs to a function that an [older expression](bind::old_collations) calls.
    pub ignores_collations: bool,
    /// The type of a row constructor in the result identifies its field names. A function needs that
    /// to tell it from a `record` result whose names are unknown.
    pub names_rows: bool,
    /// The variables of the function that contains the statement.
    pub variables: &'a [bind::Variable],
    /// Whether a function's variable takes precedence over a column with the same name.
    pub prefers_variables: bool,
    /// If set, the statement takes no parameters. A reference `$n` is then an error, instead of
    /// implicitly declaring a parameter.
    pub without_parameters: bool,
    /// Only the first rows may be read, as from a cursor, so the planner favors a low start-up cost.
    pub is_cursor: bool,
    /// With `is_cursor`: a FOR loop reads the query, and PostgreSQL would plan it for all its rows.
    pub is_loop: bool,
    /// Other statements may run between two rows, and change settings. `is_cursor` implies this.
    pub is_interleaved: bool,
    /// The values of the parameters `$1`, `$2` and so on, if a custom plan is requested. The plan
    /// is then valid only for these values.
    pub parameter_values: &'a [Datum],
    /// Makes the custom plan valid for similar values too: see [`plan::Statement::assumptions`].
    pub is_reusable: bool,
    /// The rules that are off in addition to those of `quorate.disabled_rules`.
    pub without_rules: optimize::Rules,
}

/// Analyzes and plans a statement that reads or writes rows.
pub fn plan_statement(
    statement: &syntax::ast::Statement,
    catalog: &dyn CatalogView,
    options: &PlanOptions<'_>,
) -> SqlResult<plan::Statement> {
    limits::catch(|| {
        let mut bound = bind::bind(statement, catalog, options)?;
        if !options.parameter_values.is_empty() && !options.is_reusable {
            parameters::substitute(&mut bound.root, &mut bound.columns, options.parameter_values);
        }
        let reusable_for = options.is_reusable.then_some(options.parameter_values);
        let mut planned = optimize::modify::plan_statement(bound, catalog, options, reusable_for)?;
        if matches!(statement, syntax::ast::Statement::Call(_)) {
            planned.kind = plan::StatementKind::Call;
            (planned.is_trivial, planned.is_self_contained) = (false, false);
        }
        Ok(planned)
    })
}

/// Binds a table as the target of a write, with its constraints and indexes. The executor uses the
/// result for foreign key cascades.
pub fn bind_target(relation: Oid, catalog: &dyn CatalogView) -> SqlResult<plan::Target> {
    let relation = catalog.relation_by_oid(relation).ok_or_else(|| {
        SqlError::new(
            sqlstate::UNDEFINED_TABLE,
            format!("relation with OID {relation} does not exist"),
        )
    })?;
    bind::target::bind_write_target(&mut Binder::new(catalog), &relation)
}

/// Binds a stored expression (a check, a default, an index key) over the full row of a relation.
/// With `target`, the result is coerced as for an assignment. Errors carry no position.
pub fn bind_expression_for_relation(
    relation: &Arc<Relation>,
    sql: &str,
    target: Option<SqlType>,
    catalog: &dyn CatalogView,
) -> SqlResult<expression::Expr> {
    Ok(folded(bind_text(relation, sql, target, catalog)?, catalog))
}

/// Like [`bind_expression_for_relation`], for an expression whose results are stored. It keeps
/// [the meaning](bind::old_collations) with which they were computed.
pub fn bind_materialized_expression(
    relation: &Arc<Relation>,
    sql: &str,
    target: Option<SqlType>,
    catalog: &dyn CatalogView,
) -> SqlResult<expression::Expr> {
    let mut bound = bind_text(relation, sql, target, catalog)?;
    bind::old_collations::keep_meaning(catalog, sql, &mut bound);
    Ok(folded(bound, catalog))
}

/// Whether an expression whose results are stored may ignore a collation that it has in a query.
pub fn ignores_collations(relation: &Arc<Relation>, sql: &str, catalog: &dyn CatalogView) -> bool {
    bind_text(relation, sql, None, catalog)
        .is_ok_and(|mut kept| bind::old_collations::keep_meaning(catalog, sql, &mut kept))
}

fn folded(mut expr: expression::Expr, catalog: &dyn CatalogView) -> expression::Expr {
    optimize::fold::fold(&mut expr, catalog.evaluation());
    expr
}

fn bind_text(
    relation: &Arc<Relation>,
    sql: &str,
    target: Option<SqlType>,
    catalog: &dyn CatalogView,
) -> SqlResult<expression::Expr> {
    let owner = catalog::bound::Owner::Relation(relation);
    let parsed = catalog::bound::expression(catalog.catalog_snapshot(), owner, sql)?;
    let clause = bind::scope::Clause::Other;
    let bound = Binder::new(catalog)
        .definition(sql, |binder| bind_over_row(binder, relation, &parsed, target, clause));
    bound.map_err(|mut failure| {
        failure.fields_mut().location = None;
        failure
    })
}

/// Binds an index key, an index predicate or a statistics expression in the form that it has in a
/// statement's conditions, where SQL functions are inlined.
pub(crate) fn bind_key_expression(
    relation: &Arc<Relation>,
    sql: &str,
    catalog: &dyn CatalogView,
) -> SqlResult<expression::Expr> {
    let mut bound = bind_materialized_expression(relation, sql, None, catalog)?;
    if bind::inlining::scalar::inline_calls(&mut bound, catalog) {
        optimize::fold::fold(&mut bound, catalog.evaluation());
    }
    Ok(bound)
}

/// Like [`bind_expression_for_relation`], but takes a syntax tree instead of SQL text. `clause` is
/// the clause that error messages name.
pub fn bind_syntax_for_relation(
    relation: &Arc<Relation>,
    expr: &syntax::ast::Expr,
    target: Option<SqlType>,
    clause: bind::scope::Clause,
    catalog: &dyn CatalogView,
) -> SqlResult<expression::Expr> {
    Ok(folded(bind_over_row(&mut Binder::new(catalog), relation, expr, target, clause)?, catalog))
}

fn bind_over_row(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
    expr: &syntax::ast::Expr,
    target: Option<SqlType>,
    clause: bind::scope::Clause,
) -> SqlResult<expression::Expr> {
    let (first, _) = bind::target::open_row_scope(binder, relation)?;
    let bound = binder.in_clause(clause, |binder| bind_expr(binder, expr))?;
    let mut bound = match target {
        Some(ty) => coerce_for_assignment(binder, bound, ty, &relation.name, 0)?,
        None => unknown_to_text(binder, bound, 0)?,
    };
    bind::target::shift_columns(&mut bound, first);
    Ok(bound)
}

/// Binds argument `number` of EXECUTE and coerces it to the parameter's type.
pub fn bind_argument(
    expr: &syntax::ast::Expr,
    number: usize,
    ty: SqlType,
    catalog: &dyn CatalogView,
) -> SqlResult<expression::Expr> {
    let binder = &mut Binder::new(catalog);
    let bound = binder.in_clause(bind::scope::Clause::Execute, |binder| bind_expr(binder, expr))?;
    let location = bind::expressions::location_of(expr);
    let source = walk::type_of(&bound).oid;
    let context = functions::CastContext::Assignment;
    let mut bound = try_coerce(binder, bound, ty, context, location)?.ok_or_else(|| {
        let message = format!(
            "parameter ${number} of type {} cannot be coerced to the expected type {}",
            display_type(catalog, source),
            display_type(catalog, ty.oid)
        );
        SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
            .hint("You will need to rewrite or cast the expression.")
            .at(location)
    })?;
    optimize::fold::fold(&mut bound, catalog.evaluation());
    Ok(bound)
}

/// Binds a domain's constraints over a row whose only column has the domain's base type.
pub fn bind_domain_check(domain: Oid, catalog: &dyn CatalogView) -> SqlResult<expression::Expr> {
    let base = functions::type_catalog::base_type(catalog.types(), domain);
    let binder = &mut Binder::new(catalog);
    let value = expression::Expr::Column { index: 0, ty: SqlType::new(base) };
    let mut bound = explicit_cast(binder, value, SqlType::new(domain), 0)?;
    optimize::fold::fold(&mut bound, catalog.evaluation());
    Ok(bound)
}

fn parse(text: &str) -> SqlResult<Vec<syntax::ast::Statement>> {
    match syntax::parse(text) {
        Ok(statements) => Ok(statements.into_iter().map(|parsed| parsed.statement).collect()),
        Err(failure) => Err(SqlError::new(failure.sqlstate, failure.message)),
    }
}
