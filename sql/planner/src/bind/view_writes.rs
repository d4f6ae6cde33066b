//! Writes through automatically updatable views.
//!
//! The write targets the base table. The view's columns are bound as expressions over a row of that
//! table: the old row, the new row, or the row proposed for insertion. The views' WHERE conditions
//! select the rows to modify. With CHECK OPTION, new rows must also satisfy these conditions.

use std::sync::Arc;

use catalog::{Relation, RelationKind, triggers};
use syntax::ast;
use types::{SqlError, SqlResult, sqlstate};

use super::column_refs::expose_view;
use super::from::lookup_relation;
use super::insert::target_column;
use super::scope::{Boundary, Clause, Item, Level, ScopeColumn};
use super::select::{bind_condition, bind_targets};
use super::state::Scopes;
use super::target::row_item;
use super::views::{bind_view_query, checked_role};
use super::{Binder, error};
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical};
use crate::plan::{Access, Check};
use crate::walk;

/// The limit on the number of nested views that a write may go through.
const MAXIMUM_LAYERS: usize = 100;

/// The kind of write through a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewWrite {
    Insert,
    Update,
    Delete,
}

impl ViewWrite {
    fn access(self) -> Access {
        match self {
            ViewWrite::Insert => Access::Insert,
            ViewWrite::Update => Access::Update,
            ViewWrite::Delete => Access::Delete,
        }
    }
}

/// One view in the chain of nested views through which a statement writes to a table.
struct Layer {
    view: Arc<Relation>,
    /// The alias under which this view's query refers to the table or view that it selects from.
    below: ast::Alias,
    items: Vec<ast::SelectItem>,
    filter: Option<ast::Expr>,
    /// Whether a CHECK OPTION requires new rows to satisfy this view's WHERE condition.
    checked: bool,
}

impl Layer {
    /// For each of this view's columns, the position of the column of the view `inner` that it
    /// shows. `positions` are their positions in the base table, and `columns` are the columns of
    /// `inner`. If `inner` shows a base column twice, the name in the select list decides.
    fn sources(
        &self,
        positions: &[Option<usize>],
        inner: &BoundLayer,
        columns: &[ScopeColumn],
    ) -> Vec<Option<usize>> {
        let source = |(place, position): (usize, &Option<usize>)| {
            let copies = (0..inner.positions.len())
                .filter(|at| position.is_some() && inner.positions[*at] == *position);
            let is_named = |at: &usize| {
                matches!(self.items.get(place).map(|item| &item.expr),
                    Some(ast::Expr::ColumnRef(name)) if name.fields.last() == Some(&columns[*at].name))
            };
            copies.clone().find(is_named).or(copies.min())
        };
        positions.iter().enumerate().map(source).collect()
    }
}

/// The target of a write through views: the nested views that the write passes through, and the
/// relation that receives it. That relation is a table, or a view with an INSTEAD OF trigger.
pub struct WritableView {
    pub base: Arc<Relation>,
    /// Whether the innermost view selects from its table with `ONLY`, which excludes inheriting
    /// tables.
    pub only: bool,
    /// The views between the statement and the base table, outermost first.
    layers: Vec<Layer>,
}

impl WritableView {
    /// The role whose privileges on the base table are checked. `None` is the current user.
    pub fn owner(&self) -> Option<types::Oid> {
        self.layers.last().and_then(|layer| checked_role(&layer.view))
    }

    /// Returns a pair for each view that the write goes through, outermost view first. The pair
    /// holds the role whose privileges are checked (`None` for the current user), and the relation
    /// that the view selects from.
    fn steps(&self) -> impl Iterator<Item = (Option<types::Oid>, &Arc<Relation>)> {
        let below = self.layers.iter().skip(1).map(|layer| &layer.view).chain([&self.base]);
        self.layers.iter().map(|layer| checked_role(&layer.view)).zip(below)
    }
}

/// The columns and WHERE conditions of an updatable view, bound over one row of its base table.
pub struct ViewRow {
    pub columns: Vec<ScopeColumn>,
    /// The bound form of each view between the statement and the base table, innermost first.
    layers: Vec<BoundLayer>,
}

/// Why a write through a view, or through several nested views, could not be bound.
enum LayerError {
    /// The view at position `layer` of the chain is not updatable, because its rows are computed,
    /// for example by an aggregate. `detail` is the error's DETAIL text.
    NotUpdatable {
        layer: usize,
        detail: &'static str,
    },
    Failed(SqlError),
}

impl From<SqlError> for LayerError {
    fn from(mut failure: SqlError) -> LayerError {
        // Drop the error's location: it is an offset in the view's definition, not in the client's
        // statement.
        failure.fields_mut().location = None;
        LayerError::Failed(failure)
    }
}

struct BoundLayer {
    view: Arc<Relation>,
    checked: bool,
    terms: Vec<Expr>,
    /// For each column of the view, the position of the base table column that it shows, or `None`
    /// if it is computed.
    positions: Vec<Option<usize>>,
    /// Like `positions`, but for the relation directly below the view.
    sources: Vec<Option<usize>>,
}

/// The columns for which a view's default overrides the base table's default. Each entry is a
/// triple: the column's position in the base table, the view that defines the default, and the
/// column's position in that view.
pub type ViewDefaults = Vec<(usize, Arc<Relation>, usize)>;

impl ViewRow {
    /// Filters the table's rows by the views' conditions.
    pub fn shown_rows(&self, table: Logical) -> Logical {
        self.layers.iter().fold(table, |input, layer| {
            let input = input.filtered(layer.terms.clone());
            let is_barrier = layer.view.view.as_ref().is_some_and(|view| view.security_barrier);
            if is_barrier { Logical::Barrier { input: Box::new(input) } } else { input }
        })
    }

    /// Returns the conditions that CHECK OPTION imposes on a row of `base`. `first` is the id of
    /// that row's first column.
    pub fn checks(&self, base: &Relation, first: ColumnId) -> SqlResult<Vec<Check>> {
        let checked = self.layers.iter().filter(|layer| layer.checked);
        checked
            .filter_map(|layer| {
                let condition = walk::conjunction(layer.terms.clone())?;
                let condition = super::row_security::over_new_row(condition, base, first);
                Some(condition.map(|condition| Check { name: layer.view.name.clone(), condition }))
            })
            .collect()
    }

    /// Collects the column defaults of the views that an INSERT goes through, outermost view first,
    /// which is their order of precedence. If a view column has no default but its type is a domain
    /// with one, the domain's default applies.
    pub fn defaults(&self, catalog: &dyn crate::CatalogView) -> SqlResult<ViewDefaults> {
        let mut defaults = Vec::new();
        for layer in self.layers.iter().rev() {
            for (place, (column, position)) in
                layer.view.columns.iter().zip(&layer.positions).enumerate()
            {
                let domain = catalog.user_type_by_oid(column.type_oid);
                let has_domain_default = domain.is_some_and(|ty| {
                    matches!(ty.kind, catalog::UserTypeKind::Domain { default: Some(_), .. })
                });
                if column.default.is_some() || (has_domain_default && position.is_some()) {
                    let position = position.ok_or_else(|| {
                        computed_column(&layer.view, &column.name, ViewWrite::Insert)
                    })?;
                    defaults.push((position, Arc::clone(&layer.view), place));
                }
            }
        }
        Ok(defaults)
    }
}

fn computed_column(view: &Relation, column: &str, write: ViewWrite) -> SqlError {
    let verb = if write == ViewWrite::Insert { "insert into" } else { "update" };
    SqlError::new(
        sqlstate::FEATURE_NOT_SUPPORTED,
        format!("cannot {verb} column \"{column}\" of view \"{}\"", view.name),
    )
    .detail("View columns that are not columns of their base relation are not updatable.")
}

fn not_updatable_error(view: &Relation, write: ViewWrite, detail: &str) -> SqlError {
    let (verb, doing, event) = match write {
        ViewWrite::Insert => ("insert into", "inserting into", "INSERT"),
        ViewWrite::Update => ("update", "updating", "UPDATE"),
        ViewWrite::Delete => ("delete from", "deleting from", "DELETE"),
    };
    SqlError::new(
        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("cannot {verb} view \"{}\"", view.name),
    )
    .detail(detail)
    .hint(format!(
        "To enable {doing} the view, provide an INSTEAD OF {event} trigger or an unconditional ON \
         {event} DO INSTEAD rule."
    ))
}

/// Returns why a view with this query is not automatically updatable, judging by its syntax alone.
pub fn not_updatable(query: &ast::Query) -> Option<&'static str> {
    let ast::QueryBody::Select(select) = &query.body else {
        return Some(match &query.body {
            ast::QueryBody::Nested(_)
                if query.with.is_some() || query.limit.is_some() || query.offset.is_some() =>
            {
                "Views containing WITH, LIMIT or OFFSET are not automatically updatable."
            }
            ast::QueryBody::Nested(inner) => return not_updatable(inner),
            ast::QueryBody::SetOperation(_) => {
                "Views containing UNION, INTERSECT, or EXCEPT are not automatically updatable."
            }
            _ => {
                "Views that do not select from a single table or view are not automatically \
                 updatable."
            }
        });
    };
    if select.distinct != ast::Distinct::All {
        return Some("Views containing DISTINCT are not automatically updatable.");
    }
    if !select.group_by.is_empty() {
        return Some("Views containing GROUP BY are not automatically updatable.");
    }
    if select.having.is_some() {
        return Some("Views containing HAVING are not automatically updatable.");
    }
    if query.with.is_some() {
        return Some("Views containing WITH are not automatically updatable.");
    }
    if query.limit.is_some() || query.offset.is_some() {
        return Some("Views containing LIMIT or OFFSET are not automatically updatable.");
    }
    match select.from.as_slice() {
        [ast::FromItem::Table(table)] => table
            .sample
            .as_ref()
            .map(|_| "Views containing TABLESAMPLE are not automatically updatable."),
        _ => Some(
            "Views that do not select from a single table or view are not automatically updatable.",
        ),
    }
}

/// Whether the relation is a view with an INSTEAD OF trigger for this kind of write.
pub fn has_instead_trigger(view: &Relation, write: ViewWrite) -> bool {
    let event = match write {
        ViewWrite::Insert => triggers::INSERT,
        ViewWrite::Update => triggers::UPDATE,
        ViewWrite::Delete => triggers::DELETE,
    };
    view.kind == RelationKind::View && view.triggers.iter().any(|trigger| trigger.is_instead(event))
}

/// Binds a scan of a view's rows as if the view were a table, for INSTEAD OF triggers. The rows
/// have no storage keys, so their `ctid` column is empty.
pub(super) fn scan_view_as_table(
    binder: &mut Binder<'_>,
    view: &Arc<Relation>,
    alias: Option<&ast::Alias>,
) -> SqlResult<(Logical, Item)> {
    let Some(definition) = &view.view else {
        return Err(error(sqlstate::INTERNAL_ERROR, "view has no query", 0));
    };
    let query = bind_view_query(binder, view, definition, None)?;
    let first = binder.columns.add_table(view);
    let mut rows: Vec<(ColumnId, Expr)> = query
        .outputs
        .iter()
        .enumerate()
        .map(|(position, output)| (first + position, binder.columns.column(output.id)))
        .collect();
    let key = types::Datum::Bytea(Arc::from([].as_slice()));
    let ty = types::SqlType::new(types::oid::TID);
    rows.push((first + view.columns.len(), Expr::Constant { value: key, ty }));
    let name = alias.map_or(&view.name, |alias| &alias.name).clone();
    let mut item = row_item(binder, view, first, name)?;
    item.stored = Some((first, view.columns.len()));
    if alias.is_some() {
        item.schema = None;
        item.hidden_name = Some(view.name.clone());
    }
    Ok((query.input.projected(rows), item))
}

/// Resolves a view to its base relation, or fails if it is not automatically updatable.
pub(super) fn resolve_writable_view(
    binder: &mut Binder<'_>,
    view: &Arc<Relation>,
    write: ViewWrite,
) -> SqlResult<WritableView> {
    let mut layers: Vec<Layer> = Vec::new();
    let mut current = view.clone();
    let mut cascaded = false;
    loop {
        if layers.len() >= MAXIMUM_LAYERS {
            return Err(error(sqlstate::STATEMENT_TOO_COMPLEX, "too many views", 0));
        }
        let text = current.view.as_ref().map_or("", |view| view.query.as_str());
        let mut query = catalog::bound::query(binder.catalog.catalog_snapshot(), text)?;

        if let Some(detail) = not_updatable(&query) {
            return Err(not_updatable_error(&current, write, detail));
        }
        while let ast::QueryBody::Nested(inner) = query.body {
            query = inner;
        }
        let single = "Views that do not select from a single table or view are not \
                      automatically updatable.";
        let ast::QueryBody::Select(select) = query.body else {
            return Err(not_updatable_error(&current, write, single));
        };
        let Some(ast::FromItem::Table(table)) = select.from.into_iter().next() else {
            return Err(not_updatable_error(&current, write, single));
        };
        let below = binder.stored_text(|binder| lookup_relation(binder, &table.relation.name))?;
        if !matches!(below.kind, RelationKind::Table | RelationKind::View) {
            return Err(not_updatable_error(&current, write, single));
        }
        let option = current.view.as_ref().and_then(|view| view.check_option.as_deref());
        let checked = cascaded || option.is_some();
        cascaded = cascaded || option == Some("cascaded");
        let role = checked_role(&current);
        layers.push(Layer {
            below: table
                .alias
                .unwrap_or_else(|| ast::Alias { name: below.name.clone(), columns: Vec::new() }),
            view: current,
            items: select.items,
            filter: select.filter,
            checked,
        });
        binder.as_role(role, |binder| binder.privileges.require(&below, write.access()));
        if below.kind == RelationKind::Table || has_instead_trigger(&below, write) {
            let through = WritableView { base: below, only: table.relation.only, layers };
            reject_computed_rows(binder, &through, write)?;
            return Ok(through);
        }
        current = below;
    }
}

/// Records the privileges that a write through views needs. For each view, the privilege `access`
/// is needed on the written columns of the relation below that view. The privilege is checked for
/// the view's owner, or for the current user if the view has `security_invoker`. `places` are
/// column positions in the outermost view.
pub(super) fn require_view_writes(
    binder: &mut Binder<'_>,
    through: &WritableView,
    row: &ViewRow,
    access: Access,
    places: &[usize],
) {
    let mut columns = places.to_vec();
    for ((role, below), layer) in through.steps().zip(row.layers.iter().rev()) {
        columns = columns.iter().filter_map(|place| *layer.sources.get(*place)?).collect();
        binder.as_role(role, |binder| {
            binder.privileges.require(below, access);
            binder.privileges.require_written_columns(below.oid, access, &columns);
        });
    }
}

/// Returns whether the statement reads any column of the table or view that it writes to. If such a
/// statement writes through views, also records that SELECT is needed on the columns that each view
/// uses. That privilege is checked for the view's owner, or for the current user if the view has
/// `security_invoker`.
pub(super) fn reads_target(
    binder: &mut Binder<'_>,
    through: Option<&WritableView>,
    first: ColumnId,
) -> SqlResult<bool> {
    let reads = binder.written_row.finish();
    if let Some(through) = through.filter(|_| reads) {
        for (role, below) in through.steps() {
            binder.as_role(role, |binder| binder.privileges.require_rows(below));
        }
        // Bind the views' queries only for the side effect of recording which columns need SELECT.
        bind_view_row(binder, through, first)?;
    }
    Ok(reads)
}

/// Runs the closure under the privileges of the role that accesses the view's base table, which is
/// normally the view's owner. If `through` is `None`, the role is unchanged.
pub(super) fn as_view_owner<T>(
    binder: &mut Binder<'_>,
    through: Option<&WritableView>,
    run: impl FnOnce(&mut Binder<'_>) -> SqlResult<T>,
) -> SqlResult<T> {
    binder.as_role(through.map_or(binder.privileges.role(), WritableView::owner), run)
}

/// Rejects a write through a view whose select list has aggregate, window or set-returning calls.
/// The syntax alone does not reveal these, so the view's query is bound here.
fn reject_computed_rows(
    binder: &mut Binder<'_>,
    through: &WritableView,
    write: ViewWrite,
) -> SqlResult<()> {
    let first = binder.columns.add_table(&through.base);
    match bind_layers(binder, through, first) {
        Ok(_) => Ok(()),
        Err(LayerError::NotUpdatable { layer, detail }) => {
            Err(not_updatable_error(&through.layers[layer].view, write, detail))
        }
        Err(LayerError::Failed(failure)) => Err(failure),
    }
}

/// Binds the view's columns and conditions as expressions over a row of the base table. `first` is
/// the id of that row's first column.
pub(super) fn bind_view_row(
    binder: &mut Binder<'_>,
    through: &WritableView,
    first: ColumnId,
) -> SqlResult<ViewRow> {
    bind_layers(binder, through, first).map_err(|failure| match failure {
        LayerError::NotUpdatable { .. } => error(
            sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "view is not automatically updatable",
            0,
        ),
        LayerError::Failed(failure) => failure,
    })
}

fn bind_layers(
    binder: &mut Binder<'_>,
    through: &WritableView,
    first: ColumnId,
) -> Result<ViewRow, LayerError> {
    let role = binder.privileges.role();
    // Suspend the tracking of reads of the written row while the views' queries are bound. When a
    // view reads a column, that must not count as a read of the target by the statement.
    let written_row = std::mem::take(&mut binder.written_row);
    let bound = binder
        .isolated(|binder| binder.stored_text(|binder| bind_each_layer(binder, through, first)));
    binder.written_row = written_row;
    binder.privileges.set_role(role);
    bound
}

fn bind_each_layer(
    binder: &mut Binder<'_>,
    through: &WritableView,
    first: ColumnId,
) -> Result<ViewRow, LayerError> {
    let base = &through.base;
    let mut below = base.clone();
    let mut columns = row_item(binder, base, first, base.name.clone())?.columns;
    let mut layers = Vec::new();
    for (number, layer) in through.layers.iter().enumerate().rev() {
        binder.privileges.set_role(checked_role(&layer.view));
        binder.definition = layer.view.view.as_ref().map(|view| view.query.clone());
        super::from::rename(&mut columns, Some(&layer.below), &layer.below.name)?;
        binder.scopes = Scopes::only(Level::new(Boundary::Open));
        if !layers.is_empty() {
            expose_view(&mut binder.scopes, &below, &columns);
        }
        let level = binder.scopes.current();
        level.columns.clone_from(&columns);
        level.items.push(Item {
            name: layer.below.name.clone(),
            schema: Some(below.schema),
            hidden_name: None,
            columns,
            row_type: below.type_oid,
            stored: layers.is_empty().then_some((first, base.columns.len())),
            scalar: false,
            may_be_missing: false,
        });

        let targets = bind_targets(binder, &layer.items, false)?;
        let level = binder.scopes.current();
        let computed = if !level.aggregates.is_empty() {
            Some("Views that return aggregate functions are not automatically updatable.")
        } else if !level.windows.is_empty() {
            Some("Views that return window functions are not automatically updatable.")
        } else if !level.sets.is_empty() {
            Some("Views that return set-returning functions are not automatically updatable.")
        } else {
            None
        };
        if let Some(detail) = computed {
            return Err(LayerError::NotUpdatable { layer: number, detail });
        }
        let terms = match &layer.filter {
            Some(filter) => bind_condition(binder, filter, Clause::Where, "WHERE")?,
            None => Vec::new(),
        };
        let positions = targets.iter().map(|target| {
            let Expr::Column { index, .. } = &target.expr else { return None };
            index.checked_sub(first).filter(|position| *position < base.columns.len())
        });
        let positions: Vec<_> = positions.collect();
        let sources = match layers.last() {
            Some(inner) => layer.sources(&positions, inner, &binder.scopes.current().columns),
            None => positions.clone(),
        };
        layers.push(BoundLayer {
            view: Arc::clone(&layer.view),
            checked: layer.checked,
            terms,
            positions,
            sources,
        });
        columns = layer
            .view
            .live_columns()
            .zip(targets)
            .map(|(column, target)| ScopeColumn { name: column.name.clone(), expr: target.expr })
            .collect();
        below = layer.view.clone();
    }
    Ok(ViewRow { columns, layers })
}

/// Creates the scope entry through which names refer to a row of a view.
pub(super) fn view_item(view: &Relation, row: &ViewRow, name: String) -> Item {
    Item {
        name,
        schema: Some(view.schema),
        hidden_name: None,
        columns: row.columns.clone(),
        row_type: view.type_oid,
        stored: None,
        scalar: false,
        may_be_missing: false,
    }
}

/// Returns the position in the base table of the column that `target` names. `named` is the
/// relation that the statement names, which may be a view.
pub(super) fn written_position(
    named: &Relation,
    row: Option<&ViewRow>,
    target: &ast::TargetColumn,
    write: ViewWrite,
) -> SqlResult<usize> {
    let place = target_column(named, target)?;
    let Some(layer) = row.and_then(|row| row.layers.last()) else { return Ok(place) };
    layer
        .positions
        .get(place)
        .copied()
        .flatten()
        .ok_or_else(|| computed_column(named, &target.name, write))
}
