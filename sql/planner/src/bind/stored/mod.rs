//! Binds a definition, such as a view or a constraint, to the form in which the catalog stores it.
//!
//! The ordinary binder analyzes the definition, and records in [`Notes`] what each syntax node
//! resolved to. A `Builder` then combines the syntax tree and these notes into a [`Tree`]. Plans
//! cannot be stored instead: they lose the shape of the query, and change with every release.

mod calls;
mod casts;
mod constants;
mod expressions;
mod from;
mod json_query;
mod modifications;
pub(super) mod notes;
mod numbering;
mod operators;
pub(super) mod qualify;
mod queries;
mod target_columns;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use catalog::Catalog;
use catalog::bound::tree::{Details, Field, Node, OwnRow, Range, Root};
use catalog::bound::{Owner, Reference, Tree, Usage};
use catalog::row_security::ROW;
use functions::collations::ascii;
use functions::{CastContext, FunctionRef, Volatility};
use syntax::ast;
use types::{Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use super::coerce::{coerce_to_boolean, try_coerce, unknown_to_text};
use super::column_names::figure_name;
use super::expressions::bind_expr;
use super::scope::Clause;
use super::state::{Parameters, PolicyExpansion, TextOrigin, Variables};
use super::statements::bind_statement;
use super::target::row_item;
use super::{Binder, Variable, location_of};
use crate::CatalogView;
use crate::expression::Expr;
use crate::walk::type_of;
use casts::{assign_to, name_fields};
use expressions::build_expr;
use modifications::build_statement;
use notes::{note_own_row, with_targets};

pub use casts::is_mutable_cast;
pub(super) use notes::Notes;
pub use qualify::qualify_relations;

/// The origin of the syntax tree being bound.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// The user's statement.
    Statement,
    /// The SQL text of an existing definition that the catalog keeps as text rather than in bound
    /// form. Constants that depend on session settings are not evaluated, and stay as written.
    Stored,
    /// The SQL text of an existing definition that is being converted to the catalog's bound form.
    /// Unlike with `Stored`, constants that depend on session settings are evaluated, using the
    /// current settings.
    Migration,
}

/// Whether the results of such an expression are stored, or decide where a row is stored.
pub fn has_stored_results(usage: Usage) -> bool {
    matches!(
        usage,
        Usage::Generated(_) | Usage::IndexKey | Usage::IndexPredicate | Usage::PartitionKey
    )
}

/// The environment in which a definition is bound. `view` and `catalog` must contain the same
/// objects.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub view: &'a dyn CatalogView,
    pub catalog: &'a Catalog,
    pub owner: Owner<'a>,
    pub usage: Usage,
    pub input: Input,
}

/// A definition in the bound form that the catalog stores, with the properties that DDL statements
/// must check.
#[derive(Clone)]
pub struct BoundDefinition {
    pub tree: Tree,
    /// The output columns. If the definition consists of queries, these are the columns of the last
    /// query. If it is an expression, there is one column, for its value.
    pub outputs: Vec<(String, SqlType)>,
    pub properties: Properties,
}

#[derive(Clone, Default)]
pub struct Properties {
    /// The functions that the definition uses through calls, operators and user-defined casts.
    pub functions: Vec<FunctionRef>,
    /// Whether the definition depends on the session through a built-in construct, such as a cast
    /// that uses a setting, or CURRENT_DATE.
    pub reads_session: bool,
    /// Whether the definition has a constant whose value depends on DateStyle, IntervalStyle or
    /// TimeZone.
    pub has_ambiguous_constant: bool,
    /// Whether the definition has a non-strict construct: one that may return a non-NULL value for
    /// a NULL argument.
    pub is_lax: bool,
    pub has_subqueries: bool,
    /// Whether the select list of the outermost query calls an aggregate, window or set-returning
    /// function.
    pub selects_across_rows: bool,
    /// Whether the definition uses AT TIME ZONE with any zone other than the constant UTC.
    pub converts_time_zone: bool,
    /// Whether the definition contains both a value with the collation `C` and a function whose
    /// result depends on the locale.
    pub uses_ascii_locale: bool,
    pub parameters: BTreeSet<usize>,
    /// The columns that the definition reads from a trigger's NEW row. A `None` entry stands for
    /// the whole row.
    pub new_columns: Vec<Option<String>>,
    /// Whether no assignment cast exists from the expression's type to the required type. For a
    /// column default, for example, the required type is the column's type.
    pub is_unassignable: bool,
    /// Whether the definition calls or names a function that replays lost commits.
    pub calls_replay: bool,
    /// Whether the definition has a write that nodes can read from its tree only from cluster
    /// version 7.
    pub has_newer_write: bool,
}

impl BoundDefinition {
    pub fn ty(&self) -> SqlType {
        self.outputs.first().map_or(SqlType::new(oid::VOID), |output| output.1)
    }

    pub fn is_volatile(&self) -> bool {
        self.properties.functions.iter().any(|one| one.volatility == Volatility::Volatile)
    }
}

/// A node of a stored definition, with its type. An untyped literal is a constant of type
/// `unknown`.
#[derive(Clone)]
struct Typed {
    node: Node,
    ty: SqlType,
}

/// Builds the [`Tree`] that the catalog stores for a definition. Its inputs are the syntax tree,
/// whose nodes have been numbered, and the binder's record of what each node resolved to.
struct Builder<'a> {
    binder: Binder<'a>,
    notes: Notes,
    context: Context<'a>,
    ranges: Vec<Range>,
    /// The FROM items built so far, keyed by the number of their syntax node.
    items: HashMap<u32, from::BuiltItem>,
    /// One entry for each column that the definition has referred to so far. For a column of a FROM
    /// item, the entry is that item's position in `ranges`. For a column of the table that owns the
    /// definition, the entry is `None`.
    reads: Vec<Option<usize>>,
    fields: Vec<Field>,
    references: BTreeSet<Reference>,
    /// The kind (scalar, aggregate and so on) of each function call in the query that is being
    /// built. Calls in that query's subqueries and FROM clause are not included.
    called: Vec<functions::FunctionKind>,
    /// The details so far of the INSERT, UPDATE or MERGE that is being built.
    details: Details,
    properties: Properties,
}

fn unstorable(what: &str) -> SqlError {
    let message = format!("{what} is not supported in a stored definition");
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
}

fn without_location(mut failure: SqlError) -> SqlError {
    failure.fields_mut().location = None;
    failure
}

impl<'a> Context<'a> {
    pub fn expression(self, expr: &ast::Expr) -> SqlResult<BoundDefinition> {
        let numbered = numbering::expression(expr);
        let mut binder = self.binder(&[]);
        let (ty, is_assignable) = self.analyze(&mut binder, &numbered).map_err(|failure| {
            // In `numbered`, node numbers have replaced the text locations, so this error has no
            // usable location. Bind the original expression to get the same error with its real
            // location.
            self.analyze(&mut self.binder(&[]), expr).err().unwrap_or(without_location(failure))
        })?;
        let mut builder = Builder::new(binder, self);
        let value = build_expr(&mut builder, &numbered).map_err(without_location)?;
        let node = match self.usage {
            _ if !is_assignable => value.node,
            Usage::Default(to) | Usage::Generated(to) | Usage::Transform(to) => {
                let node = assign_to(&mut builder, value, to)?;
                name_fields(&mut builder, node, to.oid)
            }
            _ => assign_to(&mut builder, value, ty)?,
        };
        builder.properties.is_unassignable = !is_assignable;
        let name = figure_name(expr).0;
        Ok(builder.finish(Root::Expression(node), vec![(name, ty)]))
    }

    pub fn statements(self, statements: &[ast::Statement]) -> SqlResult<BoundDefinition> {
        let variables = self.variables();
        let numbered = numbering::statements(statements);
        let mut binder = self.binder(&variables);
        let mut outputs = Vec::new();
        for (statement, original) in numbered.iter().zip(statements) {
            let bound =
                with_targets(&mut binder, statement, |binder| output_columns(binder, statement));
            outputs = bound.map_err(|failure| {
                self.columns(original).err().unwrap_or(without_location(failure))
            })?;
            binder.scopes.truncate(0);
        }
        let mut builder = Builder::new(binder, self);
        let built = builder.each(&numbered, build_statement).map_err(without_location)?;
        Ok(builder.finish(Root::Queries(built), outputs))
    }

    /// The names and types of a query's columns.
    pub fn columns(self, query: &ast::Statement) -> SqlResult<Vec<(String, SqlType)>> {
        output_columns(&mut self.binder(&self.variables()), query)
    }

    /// Binds a definition from the text that the catalog stores for it.
    pub fn text(self, text: &str) -> SqlResult<BoundDefinition> {
        if self.usage != Usage::Query {
            let expr = catalog::bound::expression(self.catalog, self.owner, text)?;
            return self.expression(&self.repaired(expr)).map_err(without_location);
        }
        let statements = catalog::bound::statements(self.catalog, self.owner, text)?;
        self.statements(&statements).map_err(without_location)
    }

    /// Repairs an unbound column default. For a `char(3)` or `bit(3)` column, a literal such as
    /// `'abc'` may be stored with a wrong cast to length 1.
    fn repaired(self, mut expr: ast::Expr) -> ast::Expr {
        if matches!(self.usage, Usage::Default(_))
            && let ast::Expr::TypeCast(cast) = &mut expr
            && matches!(cast.expr, ast::Expr::Literal(_))
            && matches!(cast.type_name.name(), "bpchar" | "bit")
            && let [ast::Expr::Literal(length)] = cast.type_name.modifiers.as_slice()
            && length.value == ast::LiteralValue::Integer(1)
        {
            cast.type_name.modifiers.clear();
        }
        expr
    }

    fn variables(self) -> Vec<Variable> {
        let Owner::Routine(routine) = self.owner else { return Vec::new() };
        let variables = routine.inputs().enumerate().map(|(parameter, argument)| Variable {
            qualifiers: vec![routine.name.clone()],
            bare: !argument.name.is_empty(),
            name: argument.name.clone(),
            parameter,
            positional: true,
            ty: SqlType::new(argument.type_oid),
            conflicts: false,
        });
        variables.collect()
    }

    fn binder(self, variables: &'a [Variable]) -> Binder<'a> {
        let types: Vec<Oid> = variables.iter().map(|variable| variable.ty.oid).collect();

        // A migration converts stored text to bound form. If that text is a trigger condition or a
        // function body, it may have been stored without a check of schema privileges. So treat it
        // like a user's statement, which makes the binder check them.
        let is_unchecked = self.usage == Usage::Trigger || matches!(self.owner, Owner::Routine(_));
        let origin = match self.input {
            Input::Statement => TextOrigin::Statement,
            Input::Migration if is_unchecked => TextOrigin::Statement,
            Input::Stored | Input::Migration => TextOrigin::Catalog,
        };
        Binder {
            parameters: Parameters::new(&types, variables.is_empty()),
            variables: Variables::new(variables, false),
            origin,
            policies: PolicyExpansion::new(true),
            notes: Some(Box::default()),
            ignores_arbiters: true,
            ..Binder::new(self.view)
        }
    }

    /// Binds an expression. Returns its type, and whether it can be assigned where it is used. For
    /// example, the flag is `false` for a column default that has no assignment cast to the
    /// column's type.
    fn analyze(self, binder: &mut Binder<'_>, expr: &ast::Expr) -> SqlResult<(SqlType, bool)> {
        self.open_scope(binder)?;
        let (clause, condition) = match self.usage {
            Usage::Default(_) => (Clause::Default, None),
            Usage::Generated(_) => (Clause::Generated, None),
            Usage::Transform(_) => (Clause::Transform, None),
            Usage::Check | Usage::DomainCheck(_) => (Clause::Check, Some("CHECK")),
            Usage::IndexKey => (Clause::IndexExpression, None),
            Usage::IndexPredicate => (Clause::IndexPredicate, Some("WHERE")),
            Usage::PartitionKey => (Clause::PartitionKey, None),
            Usage::Trigger => (Clause::TriggerWhen, Some("WHEN")),
            Usage::Policy => (Clause::Policy, Some("POLICY")),
            Usage::Expression | Usage::Query => (Clause::Other, None),
        };
        let bound = binder.in_clause(clause, |binder| bind_expr(binder, expr))?;
        let (ty, location) = (type_of(&bound), location_of(expr));
        let bound = match (self.usage, condition) {
            (Usage::Default(to) | Usage::Generated(to) | Usage::Transform(to), _) => {
                let context = CastContext::Assignment;
                let fits = match functions::type_catalog::is_polymorphic(to.oid) {
                    true => {
                        functions::coercion::can_coerce(self.catalog, &[ty.oid], &[to.oid], context)
                    }
                    false => try_coerce(binder, bound, SqlType::new(to.oid), context, location)?
                        .is_some(),
                };
                return Ok((ty, fits));
            }
            (_, Some(what)) => coerce_to_boolean(binder, bound, what, location)?,
            (_, None) => unknown_to_text(binder, bound, location)?,
        };
        Ok((type_of(&bound), true))
    }

    fn open_scope(self, binder: &mut Binder<'_>) -> SqlResult<()> {
        if let Usage::DomainCheck(ty) = self.usage {
            let value = Expr::ExecParameter { id: binder.columns.slot(), ty };
            binder.variables.set_domain_value(Some(value));
        }
        let Some(table) = self.owner.relation() else { return Ok(()) };
        let name = table.name.as_str();
        let rows: &[(&str, OwnRow)] = match self.usage {
            Usage::Default(_) => return Ok(()),
            Usage::Trigger => &[("old", OwnRow::Old), ("new", OwnRow::New)],
            Usage::Policy => &[(name, OwnRow::Policy), (ROW, OwnRow::Policy)],
            Usage::Expression => &[(name, OwnRow::Table), (ROW, OwnRow::Policy)],
            _ => &[(name, OwnRow::Table)],
        };
        let table = Arc::new(table.clone());
        for (name, row) in rows.iter().filter(|row| row.0 != ROW || self.input != Input::Statement)
        {
            let first = binder.columns.add_table(&table);
            let item = row_item(binder, &table, first, (*name).to_owned())?;
            note_own_row(binder, &item, *row);
            let level = binder.scopes.current();
            level.columns.extend(item.columns.iter().filter(|_| *name != ROW).cloned());
            level.items.push(item);
        }
        Ok(())
    }
}

fn output_columns(
    binder: &mut Binder<'_>,
    query: &ast::Statement,
) -> SqlResult<Vec<(String, SqlType)>> {
    let bound = bind_statement(binder, query)?;
    Ok(bound
        .outputs()
        .iter()
        .map(|output| (output.name.clone(), binder.columns.facts[output.id].ty))
        .collect())
}

impl<'a> Builder<'a> {
    fn new(mut binder: Binder<'a>, context: Context<'a>) -> Builder<'a> {
        Builder {
            notes: *binder.notes.take().unwrap_or_default(),
            binder,
            context,
            ranges: Vec::new(),
            items: HashMap::new(),
            reads: Vec::new(),
            called: Vec::new(),
            details: Details::default(),
            fields: Vec::new(),
            references: BTreeSet::new(),
            properties: Properties::default(),
        }
    }

    fn finish(mut self, root: Root, outputs: Vec<(String, SqlType)>) -> BoundDefinition {
        self.references.extend(self.notes.constraints().iter().copied().map(Reference::Constraint));
        let uses_unicode = self.notes.types().any(calls::type_uses_unicode)
            || self.properties.functions.iter().any(|function| calls::uses_unicode(function));
        self.properties.uses_ascii_locale =
            self.notes.types().any(|ty| ty.collation.applied().is_some_and(ascii::is_locale_of))
                && self.properties.functions.iter().any(|one| ascii::variant(one).is_some());
        self.properties.calls_replay |= self
            .properties
            .functions
            .iter()
            .any(|one| functions::extensions::replays_lost_commits(one.oid));
        let Builder { ranges, fields, references, properties, .. } = self;
        let tree = Tree { root, ranges, fields, references, uses_unicode, label: String::new() };
        BoundDefinition { tree, outputs, properties }
    }

    fn field(&mut self, composite: Oid, name: &str) -> usize {
        let field = Field { composite, name: name.to_owned() };
        self.fields.iter().position(|known| *known == field).unwrap_or_else(|| {
            self.fields.push(field);
            self.fields.len() - 1
        })
    }

    fn read_field(&mut self, composite: Oid, name: &str) -> usize {
        let field = self.field(composite, name);
        self.references.insert(Reference::Field(field));
        field
    }

    fn depends_on_extension(&mut self, name: Option<&str>) {
        let extension =
            self.context.catalog.extensions().find(|one| Some(one.name.as_str()) == name);
        self.references.extend(extension.map(|extension| Reference::Object(extension.oid)));
    }

    fn depends_on_type(&mut self, ty: Oid) {
        self.depends_on_extension(functions::extensions::of_type(ty));
        if ty >= oid::FIRST_USER_OID {
            self.references.insert(Reference::Type(ty));
        }
    }

    fn each<T, U>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut build: impl FnMut(&mut Self, T) -> SqlResult<U>,
    ) -> SqlResult<Vec<U>> {
        items.into_iter().map(|item| build(self, item)).collect()
    }
}
