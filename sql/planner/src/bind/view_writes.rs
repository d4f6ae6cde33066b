//! Writes through views: rows of a view that are rows of one table.
//!
//! The target of the write is the table. What the statement calls the view's columns are the
//! view's expressions over the table's row, whichever row that is: the old, the new or the proposed
//! one. Conditions of the views select the rows, and with CHECK OPTION are checked of new rows.

use std::sync::Arc;

use catalog::{Relation, RelationKind, triggers};
use syntax::ast;
use types::{SqlError, SqlResult, sqlstate};

use super::scope::{Boundary, Clause, Item, Level, ScopeColumn};
use super::views::checked_role;
use super::{Binder, error};
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical};
use crate::plan::{Access, Check};
use crate::walk;

/// A chain of views that is longer is refused.
const MAXIMUM_LAYERS: usize = 100;

/// What is done through the view, for errors.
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

/// One view of the chain.
struct Layer {
    view: Arc<Relation>,
    /// What its query calls the relation below.
    below: ast::Alias,
    items: Vec<ast::SelectItem>,
    filter: Option<ast::Expr>,
    /// Its condition is checked of new rows.
    checked: bool,
}

/// A view with what is written in its place: a table, or a view with an INSTEAD OF trigger.
pub struct WritableView {
    pub base: Arc<Relation>,
    /// The innermost view selects from ONLY the table.
    pub only: bool,
    /// Outermost first.
    layers: Vec<Layer>,
}

impl WritableView {
    /// Whose privileges on the table count; `None` is the current user.
    pub fn owner(&self) -> Option<types::Oid> {
        self.layers.last().and_then(|layer| checked_role(&layer.view))
    }

    /// From the outside in: the role that each view acts as, and the relation below that view.
    fn steps(&self) -> impl Iterator<Item = (Option<types::Oid>, &Arc<Relation>)> {
        let below = self.layers.iter().skip(1).map(|layer| &layer.view).chain([&self.base]);
        self.layers.iter().map(|layer| checked_role(&layer.view)).zip(below)
    }
}

/// The view's columns and conditions over one row of the table.
pub struct ViewRow {
    pub columns: Vec<ScopeColumn>,
    /// Innermost first.
    layers: Vec<BoundLayer>,
}

struct BoundLayer {
    view: Arc<Relation>,
    checked: bool,
    terms: Vec<Expr>,
    /// For each column of the view its position in the table, if it is a column of the table.
    positions: Vec<Option<usize>>,
}

/// The columns of views whose defaults replace the table's: position in the table, view, position in the view.
pub type ViewDefaults = Vec<(usize, Arc<Relation>, usize)>;

impl ViewRow {
    /// The rows of the table that the view shows.
    pub fn shown_rows(&self, table: Logical) -> Logical {
        self.layers.iter().fold(table, |input, layer| {
            let input = input.filtered(layer.terms.clone());
            let is_barrier = layer.view.view.as_ref().is_some_and(|view| view.security_barrier);
            if is_barrier { Logical::Barrier { input: Box::new(input) } } else { input }
        })
    }

    /// The conditions of CHECK OPTION, for the row of `base` that begins at column `first`.
    pub fn checks(&self, base: &Relation, first: ColumnId) -> Vec<Check> {
        let checked = self.layers.iter().filter(|layer| layer.checked);
        checked
            .filter_map(|layer| {
                let mut condition = walk::conjunction(layer.terms.clone())?;
                super::row_security::of_one_row(&mut condition, base, first);
                Some(Check { name: layer.view.name.clone(), condition })
            })
            .collect()
    }

    /// Outermost first, which is the order of precedence. A view's column without a default has that of its domain.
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

fn refusal(view: &Relation, write: ViewWrite, detail: &str) -> SqlError {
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

/// Why rows of a query are not rows of one relation, as far as its text tells.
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

/// Whether triggers of the view say what becomes of its rows.
pub fn fires_instead(view: &Relation, write: ViewWrite) -> bool {
    let event = match write {
        ViewWrite::Insert => triggers::INSERT,
        ViewWrite::Update => triggers::UPDATE,
        ViewWrite::Delete => triggers::DELETE,
    };
    view.kind == RelationKind::View && view.triggers.iter().any(|trigger| trigger.is_instead(event))
}

impl Binder<'_> {
    /// The rows of a view as if they were stored, for triggers in place of the write; their keys are empty.
    pub fn rows_of_view(
        &mut self,
        view: &Arc<Relation>,
        alias: Option<&ast::Alias>,
    ) -> SqlResult<(Logical, Item)> {
        let Some(definition) = &view.view else {
            return Err(error(sqlstate::INTERNAL_ERROR, "view has no query", 0));
        };
        let query = self.view_query(view, definition, None)?;
        let first = self.columns.add_table(view);
        let mut rows: Vec<(ColumnId, Expr)> = query
            .outputs
            .iter()
            .enumerate()
            .map(|(position, output)| (first + position, self.columns.column(output.id)))
            .collect();
        let key = types::Datum::Bytea(Arc::from([].as_slice()));
        let ty = types::SqlType::new(types::oid::TID);
        rows.push((first + view.columns.len(), Expr::Constant { value: key, ty }));
        let name = alias.map_or(&view.name, |alias| &alias.name).clone();
        let mut item = self.row_item(view, first, name)?;
        item.stored = Some((first, view.columns.len()));
        if alias.is_some() {
            item.schema = None;
            item.hidden_name = Some(view.name.clone());
        }
        Ok((query.input.projected(rows), item))
    }

    /// The table under a view, if its rows can be written through it.
    pub fn writable_view(
        &mut self,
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
            let mut query = catalog::bound::query(self.catalog.catalog_snapshot(), text)?;
            if let Some(detail) = not_updatable(&query) {
                return Err(refusal(&current, write, detail));
            }
            while let ast::QueryBody::Nested(inner) = query.body {
                query = inner;
            }
            let single = "Views that do not select from a single table or view are not \
                          automatically updatable.";
            let ast::QueryBody::Select(select) = query.body else {
                return Err(refusal(&current, write, single));
            };
            let Some(ast::FromItem::Table(table)) = select.from.into_iter().next() else {
                return Err(refusal(&current, write, single));
            };
            let below = self.stored_text(|binder| binder.relation(&table.relation.name))?;
            if !matches!(below.kind, RelationKind::Table | RelationKind::View) {
                return Err(refusal(&current, write, single));
            }
            let option = current.view.as_ref().and_then(|view| view.check_option.as_deref());
            let checked = cascaded || option.is_some();
            cascaded = cascaded || option == Some("cascaded");
            let role = checked_role(&current);
            layers.push(Layer {
                below: table.alias.unwrap_or_else(|| ast::Alias {
                    name: below.name.clone(),
                    columns: Vec::new(),
                }),
                view: current,
                items: select.items,
                filter: select.filter,
                checked,
            });
            let before = std::mem::replace(&mut self.check_as, role);
            self.uses(&below, write.access());
            self.check_as = before;
            if below.kind == RelationKind::Table || fires_instead(&below, write) {
                let through = WritableView { base: below, only: table.relation.only, layers };
                self.refuse_computed_rows(&through, write)?;
                return Ok(through);
            }
            current = below;
        }
    }

    /// Requires, of each view's role, the privilege to write these columns of the table in the relation below the view.
    pub(super) fn writes_through(
        &mut self,
        through: &WritableView,
        row: &ViewRow,
        access: Access,
        positions: &[usize],
    ) {
        let before = self.check_as;
        for (role, below) in through.steps() {
            let columns: Vec<usize> =
                match row.layers.iter().find(|layer| layer.view.oid == below.oid) {
                    Some(layer) => positions
                        .iter()
                        .filter_map(|position| {
                            layer.positions.iter().position(|known| *known == Some(*position))
                        })
                        .collect(),
                    None => positions.to_vec(),
                };
            self.check_as = role;
            self.uses(below, access);
            self.writes_columns(below.oid, access, &columns);
        }
        self.check_as = before;
    }

    /// Whether the statement reads its target. If so, each view's role needs SELECT on the columns that the view uses.
    pub(super) fn reads_target(
        &mut self,
        through: Option<&WritableView>,
        first: ColumnId,
    ) -> SqlResult<bool> {
        let reads = std::mem::take(&mut self.written_row).is_read;
        if let Some(through) = through.filter(|_| reads) {
            let before = self.check_as;
            for (role, below) in through.steps() {
                self.check_as = role;
                self.reads_rows(below);
            }
            self.check_as = before;
            // Binding the views' queries records the columns.
            self.view_row(through, first)?;
        }
        Ok(reads)
    }

    /// Runs with the rights that count for the table under a view, or with those of now.
    pub fn acting_for<T>(
        &mut self,
        through: Option<&WritableView>,
        run: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let before = self.check_as;
        self.check_as = through.map_or(before, WritableView::owner);
        let result = run(self);
        self.check_as = before;
        result
    }

    /// Aggregates and the like are only known once names are.
    fn refuse_computed_rows(&mut self, through: &WritableView, write: ViewWrite) -> SqlResult<()> {
        let first = self.columns.add_table(&through.base);
        match self.bind_layers(through, first) {
            Ok(_) => Ok(()),
            Err((layer, Some(detail), _)) => {
                Err(refusal(&through.layers[layer].view, write, detail))
            }
            Err((_, None, failure)) => Err(failure),
        }
    }

    /// What the view shows of the table's row that begins at column `first`.
    pub fn view_row(&mut self, through: &WritableView, first: ColumnId) -> SqlResult<ViewRow> {
        self.bind_layers(through, first).map_err(|failure| failure.2)
    }

    fn bind_layers(
        &mut self,
        through: &WritableView,
        first: ColumnId,
    ) -> Result<ViewRow, (usize, Option<&'static str>, SqlError)> {
        let levels = std::mem::take(&mut self.levels);
        let ctes = std::mem::take(&mut self.ctes);
        let check_as = self.check_as;
        // What the view's text reads is not read by the statement.
        let written_row = std::mem::take(&mut self.written_row);
        let variables = std::mem::take(&mut self.variables);
        let bound = self.stored_text(|binder| binder.bind_layers_inner(through, first));
        self.variables = variables;
        self.written_row = written_row;
        self.levels = levels;
        self.ctes = ctes;
        self.check_as = check_as;
        bound.map_err(|(layer, detail, mut failure)| {
            // Its positions are in another text.
            failure.fields_mut().location = None;
            (layer, detail, failure)
        })
    }

    fn bind_layers_inner(
        &mut self,
        through: &WritableView,
        first: ColumnId,
    ) -> Result<ViewRow, (usize, Option<&'static str>, SqlError)> {
        let base = &through.base;
        let mut below = base.clone();
        let row = self.row_item(base, first, base.name.clone());
        let mut columns = row.map_err(|failure| (0, None, failure))?.columns;
        let mut layers = Vec::new();
        for (number, layer) in through.layers.iter().enumerate().rev() {
            self.check_as = checked_role(&layer.view);
            super::from::rename(&mut columns, Some(&layer.below), &layer.below.name)
                .map_err(|failure| (number, None, failure))?;
            self.levels = vec![Level::new(Boundary::Open)];
            if !layers.is_empty() {
                self.expose_view(&below, &columns);
            }
            let level = self.level();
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

            let targets =
                self.targets(&layer.items, false).map_err(|failure| (number, None, failure))?;
            let level = self.level();
            let computed = if !level.aggregates.is_empty() {
                Some("Views that return aggregate functions are not automatically updatable.")
            } else if !level.windows.is_empty() {
                Some("Views that return window functions are not automatically updatable.")
            } else if !level.sets.is_empty() {
                Some("Views that return set-returning functions are not automatically updatable.")
            } else {
                None
            };
            if computed.is_some() {
                let failure = error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, "a view", 0);
                return Err((number, computed, failure));
            }
            let terms = match &layer.filter {
                Some(filter) => self
                    .condition(filter, Clause::Where, "WHERE")
                    .map_err(|failure| (number, None, failure))?,
                None => Vec::new(),
            };
            let positions = targets.iter().map(|target| {
                let Expr::Column { index, .. } = &target.expr else { return None };
                index.checked_sub(first).filter(|position| *position < base.columns.len())
            });
            layers.push(BoundLayer {
                view: Arc::clone(&layer.view),
                checked: layer.checked,
                terms,
                positions: positions.collect(),
            });
            columns = layer
                .view
                .live_columns()
                .zip(targets)
                .map(|(column, target)| ScopeColumn {
                    name: column.name.clone(),
                    expr: target.expr,
                })
                .collect();
            below = layer.view.clone();
        }
        Ok(ViewRow { columns, layers })
    }

    /// The row of a view as an item of scope.
    pub fn view_item(&self, view: &Relation, row: &ViewRow, name: String) -> Item {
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

    /// The position in the table of a column that is written to, by its name in `named`, which may be a view.
    pub(super) fn written_position(
        &self,
        named: &Relation,
        row: Option<&ViewRow>,
        target: &ast::TargetColumn,
        write: ViewWrite,
    ) -> SqlResult<usize> {
        let place = self.target_column(named, target)?;
        let Some(layer) = row.and_then(|row| row.layers.last()) else { return Ok(place) };
        layer
            .positions
            .get(place)
            .copied()
            .flatten()
            .ok_or_else(|| computed_column(named, &target.name, write))
    }
}
