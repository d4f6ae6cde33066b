//! Records how the binder resolved each node of a definition that will be stored in the catalog,
//! such as a view. Nodes are identified by number. The `note_*` hooks do nothing when any other
//! statement is bound.

use std::collections::{HashMap, HashSet};

use catalog::ConstraintKind;
use catalog::bound::tree::OwnRow;
use functions::ResolvedFunction;
use syntax::ast;
use types::{Oid, SqlType};

use super::numbering::{self, FIRST, Key};
use super::qualify::UnqualifiedName;
use crate::bind::Binder;
use crate::bind::column_refs::find_item;
use crate::bind::from::Source;
use crate::bind::records::fields_of;
use crate::bind::scope::{Item, ScopeColumn};
use crate::expression::Expr;
use crate::logical::ColumnId;
use crate::walk::{self, type_of};

#[derive(Default)]
pub struct Notes {
    exprs: HashMap<Key, Note>,
    calls: HashMap<u32, Vec<ResolvedFunction>>,
    /// The calls that denote special syntax; see [`crate::bind::syntax_calls`].
    pub(super) syntax_calls: HashSet<u32>,
    items: HashMap<u32, ItemNote>,
    stars: HashMap<u32, Vec<ColumnNote>>,
    constraints: Vec<Oid>,
    /// The origin of each column in scope. A column can have several entries, because a subquery
    /// can pass an input column on unchanged. The last entry applies.
    origins: HashMap<Identity, Vec<(Expr, Origin)>>,
    rows: HashMap<Identity, Provider>,
    /// The rows that the current INSERT, UPDATE or DELETE puts in scope: the row of its target
    /// table, the `excluded` row of ON CONFLICT, and OLD and NEW. Each entry has the row's name and
    /// the number of its syntax node.
    targets: Vec<(String, u32)>,
    pub(super) unqualified: Vec<UnqualifiedName>,
}

/// Identifies a column or relation in scope by its name and the id of its first plan column.
type Identity = (String, Option<ColumnId>);

#[derive(Clone)]
pub(super) struct Note {
    pub ty: SqlType,
    /// If the syntax node is a composite value, the names and types of its fields.
    pub fields: Vec<(String, SqlType)>,
    /// If the syntax node is a column reference, the column or row that it resolved to.
    pub origin: Option<Origin>,
}

#[derive(Clone)]
pub(super) struct ItemNote {
    pub columns: Vec<ColumnNote>,
    pub is_cte: bool,
}

#[derive(Clone)]
pub(super) struct ColumnNote {
    pub name: String,
    pub ty: SqlType,
    pub origin: Origin,
}

/// Where a column in a stored definition comes from. `Item` is a FROM item, identified by the
/// number of its syntax node. `Own` is a row of the table that the definition belongs to.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Provider {
    Item(u32),
    Own(OwnRow),
}

/// What a name refers to.
#[derive(Clone)]
pub(super) enum Origin {
    Column(Provider, usize),
    /// A name that looks like a column but is not an ordinary one: a system column, or `t.f`
    /// standing for the call `f(t)`.
    Attribute(Provider, Oid),
    WholeRow(Provider),
    /// A whole-row reference to the alias of `USING (…) AS alias`, with the columns of that row.
    Row(Vec<ColumnNote>),
    Bare,
    Parameter(usize),
    ParameterField(usize, SqlType),
    DomainValue,
}

fn identity(name: &str, column: Option<&ScopeColumn>) -> Identity {
    let mut first = None;
    if let Some(column) = column {
        walk::columns(&column.expr, &mut |id| _ = first.get_or_insert(id));
    }
    (name.to_owned(), first)
}

impl Notes {
    pub(super) fn of(&self, expr: &ast::Expr) -> Option<&Note> {
        self.exprs.get(&numbering::key(expr)?)
    }

    pub(super) fn call(&self, number: u32, name: &str) -> Option<ResolvedFunction> {
        self.calls.get(&number)?.iter().find(|call| call.definition.name == name).cloned()
    }

    pub(super) fn item(&self, item: &ast::FromItem) -> Option<&ItemNote> {
        self.items.get(&numbering::item_number(item))
    }

    /// The columns to which a `*` expanded. `number` identifies its syntax node.
    pub(super) fn star(&self, number: u32) -> Option<&[ColumnNote]> {
        self.stars.get(&number).map(Vec::as_slice)
    }

    /// The primary key constraints that the query depends on. Because the query groups by these
    /// keys, it may use their tables' other columns without grouping by them.
    pub(super) fn constraints(&self) -> &[Oid] {
        &self.constraints
    }

    /// Whether the row with this number was in scope.
    pub(super) fn has_row(&self, number: u32) -> bool {
        self.rows.values().any(|provider| *provider == Provider::Item(number))
    }

    pub(super) fn types(&self) -> impl Iterator<Item = SqlType> {
        self.exprs.values().map(|note| note.ty)
    }

    fn origin(&self, column: &ScopeColumn) -> Option<Origin> {
        let known = self.origins.get(&identity(&column.name, Some(column)))?;
        known.iter().rfind(|known| walk::same(&known.0, &column.expr)).map(|known| known.1.clone())
    }

    fn columns(&self, columns: &[ScopeColumn]) -> Vec<ColumnNote> {
        let note = |column: &ScopeColumn| ColumnNote {
            name: column.name.clone(),
            ty: type_of(&column.expr),
            origin: self.origin(column).unwrap_or(Origin::Bare),
        };
        columns.iter().map(note).collect()
    }

    fn provide(&mut self, provider: Provider, position: usize, column: &ScopeColumn) {
        let known = self.origins.entry(identity(&column.name, Some(column))).or_default();
        known.push((column.expr.clone(), Origin::Column(provider, position)));
    }

    fn provide_row(&mut self, provider: Provider, item: &Item) {
        for (position, column) in item.columns.iter().enumerate() {
            self.provide(provider, position, column);
        }
        self.rows.insert(identity(&item.name, item.columns.first()), provider);
    }

    fn provider(&self, item: &Item) -> Option<Provider> {
        self.rows.get(&identity(&item.name, item.columns.first())).copied()
    }

    fn whole_row(&self, item: &Item) -> Origin {
        match self.provider(item) {
            Some(provider) if item.scalar => Origin::Column(provider, 0),
            Some(provider) => Origin::WholeRow(provider),
            None => Origin::Row(self.columns(&item.columns)),
        }
    }
}

pub(in crate::bind) fn note_expr(binder: &mut Binder<'_>, expr: &ast::Expr, bound: &Expr) {
    let Some(key) = binder.notes.as_ref().and_then(|_| numbering::key(expr)) else { return };
    note_targets(binder);
    let ty = type_of(bound);
    let fields = fields_of(binder.catalog, bound);
    let origin = match expr {
        ast::Expr::ColumnRef(reference) => origin_of(binder, reference, bound),
        _ => None,
    };
    if let Some(notes) = &mut binder.notes {
        notes.exprs.insert(key, Note { ty, fields: fields.unwrap_or_default(), origin });
    }
}

pub(in crate::bind) fn note_call(
    binder: &mut Binder<'_>,
    location: u32,
    resolved: &ResolvedFunction,
) {
    if let Some(notes) = binder.notes.as_mut().filter(|_| location >= FIRST) {
        notes.calls.entry(location).or_default().push(resolved.clone());
    }
}

pub(in crate::bind) fn note_syntax_call(binder: &mut Binder<'_>, location: u32) {
    if let Some(notes) = binder.notes.as_mut().filter(|_| location >= FIRST) {
        notes.syntax_calls.insert(location);
    }
}

pub(in crate::bind) fn note_star(binder: &mut Binder<'_>, location: u32, columns: &[ScopeColumn]) {
    if location >= FIRST {
        note_targets(binder);
    }
    if let Some(notes) = binder.notes.as_mut().filter(|_| location >= FIRST) {
        let columns = notes.columns(columns);
        notes.stars.insert(location, columns);
    }
}

pub(in crate::bind) fn note_item(binder: &mut Binder<'_>, item: &ast::FromItem, source: &Source) {
    let number = numbering::item_number(item);
    let Some(notes) = binder.notes.as_mut().filter(|_| number >= FIRST) else { return };
    let provider = Provider::Item(number);
    // Record where each column comes from. A join without an alias counts as the source only of the
    // columns that it computes itself. Its other columns keep the source that they have in the
    // join's inputs.
    let is_transparent = matches!(item, ast::FromItem::Join(join) if join.alias.is_none());
    let mut columns = notes.columns(&source.columns);
    for (position, (column, note)) in source.columns.iter().zip(&mut columns).enumerate() {
        if !is_transparent || matches!(note.origin, Origin::Bare) {
            notes.provide(provider, position, column);
            note.origin = Origin::Column(provider, position);
        }
    }
    if let Some(row) = source.items.last().filter(|_| !is_transparent) {
        notes.rows.insert(identity(&row.name, row.columns.first()), provider);
    }
    let is_cte = matches!(item, ast::FromItem::Table(table)
        if table.relation.name.schema().is_none()
            && binder.ctes.find(table.relation.name.name()).is_some());
    notes.items.insert(number, ItemNote { columns, is_cte });
}

/// Runs `bind`, which binds `statement`. If that writes a table, its rows replace those of the
/// enclosing statement meanwhile.
pub(in crate::bind) fn with_targets<'b, T>(
    binder: &mut Binder<'b>,
    statement: &ast::Statement,
    bind: impl FnOnce(&mut Binder<'b>) -> T,
) -> T {
    let shape = super::modifications::shape(statement).filter(|shape| shape.number >= FIRST);
    let (Some(notes), Some(shape)) = (&mut binder.notes, shape) else { return bind(binder) };
    let name = shape.alias.map_or(shape.table.name(), String::as_str);
    let [old, new] = shape.row_versions();
    let own = [name, "excluded", old, new].map(str::to_owned).into_iter().zip(shape.number..);
    let outer = std::mem::replace(&mut notes.targets, own.collect());
    let bound = bind(binder);
    if let Some(notes) = &mut binder.notes {
        notes.targets = outer;
    }
    bound
}

/// Records the target table of an INSERT, UPDATE or DELETE as the origin of that table's columns in
/// scope. The target needs its own function because it is not a FROM item, and because the binder
/// adds it to the scope again for each clause.
fn note_targets(binder: &mut Binder<'_>) {
    let Some(notes) = binder.notes.as_mut().filter(|notes| !notes.targets.is_empty()) else {
        return;
    };
    for item in binder.scopes.levels().iter().flat_map(|level| &level.items) {
        let number =
            notes.targets.iter().find(|target| target.0 == item.name).map(|target| target.1);
        if let Some(number) = number.filter(|_| notes.provider(item).is_none()) {
            notes.provide_row(Provider::Item(number), item);
        }
    }
}

pub(super) fn note_own_row(binder: &mut Binder<'_>, item: &Item, row: OwnRow) {
    let Some(notes) = &mut binder.notes else { return };
    notes.provide_row(Provider::Own(row), item);
}

/// Records that the definition being stored depends on a table's primary key. The query uses
/// `column` without grouping by it, which is valid only because it groups by that key.
pub(in crate::bind) fn note_functional_dependency(binder: &mut Binder<'_>, column: ColumnId) {
    let (Some(notes), Some(level)) = (&mut binder.notes, binder.scopes.levels().last()) else {
        return;
    };
    let is_own_query = level.items.iter().any(|item| notes.provider(item).is_some());
    let table = binder.catalog.relation_by_oid(binder.columns.facts[column].table);
    for constraint in table.iter().filter(|_| is_own_query).flat_map(|table| &table.constraints) {
        if matches!(constraint.kind, ConstraintKind::PrimaryKey { .. }) {
            notes.constraints.push(constraint.oid);
        }
    }
}

/// Determines what a column reference resolved to, such as a column of a FROM item or a parameter.
/// `bound` is the result of binding the reference.
fn origin_of(binder: &Binder<'_>, reference: &ast::ColumnRef, bound: &Expr) -> Option<Origin> {
    let notes = binder.notes.as_ref()?;
    if let Expr::Parameter { number, .. } = bound {
        return Some(Origin::Parameter(*number));
    } else if let Expr::Field { operand, .. } = bound
        && let Expr::Parameter { number, ty } = &**operand
    {
        return Some(Origin::ParameterField(*number, *ty));
    }
    let item = |names: &[String]| {
        let (name, schema) = names.split_last()?;
        let (level, item) =
            find_item(binder.catalog, &binder.scopes, schema.last().map(String::as_str), name)?;
        Some(&binder.scopes.levels()[level].items[item])
    };
    let (name, qualifier) = reference.fields.split_last()?;
    let column = |columns: &[ScopeColumn]| {
        let position = columns.iter().position(|column| column.name == *name)?;
        Some(notes.origin(&columns[position]).unwrap_or(Origin::Bare))
    };
    let attribute = |item: &Item| {
        // Unbound definitions may refer to the result of a function in FROM as
        // `alias.alias`. Treat that as a reference to the whole result.
        if item.name == *name && item.stored.is_none() && (item.scalar || item.row_type != 0) {
            return Some(notes.whole_row(item));
        }
        Some(Origin::Attribute(notes.provider(item)?, item.row_type))
    };
    let whole_row = || item(&reference.fields).map(|item| notes.whole_row(item));
    if reference.star {
        return whole_row();
    } else if !qualifier.is_empty() {
        // In INSERT, UPDATE and DELETE, accept only a relation whose source has been recorded.
        let is_known = |item: &&Item| notes.targets.is_empty() || notes.provider(item).is_some();
        return item(qualifier)
            .filter(is_known)
            .and_then(|item| column(&item.columns).or_else(|| attribute(item)));
    } else if name == "value" && binder.variables.domain_value().is_some() {
        return Some(Origin::DomainValue);
    }
    let is_system = crate::logical::SYSTEM_COLUMNS.iter().any(|column| column.0 == name);
    let found =
        binder.scopes.levels().iter().rev().filter(|level| !level.hidden).find_map(|level| {
            let table = || level.items.iter().find(|item| is_system && item.stored.is_some());
            let unlisted = || {
                let (of, _) = level.unlisted.iter().find(|one| one.1.name == *name)?;
                attribute(level.items.iter().find(|item| item.name == *of)?)
            };
            column(&level.columns).or_else(unlisted).or_else(|| attribute(table()?))
        });
    found.or_else(whole_row)
}
