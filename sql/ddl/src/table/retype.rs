//! What a new column type means beyond its table: for foreign keys, and for values of the table's row type.

use catalog::{Column, ConstraintKind, Relation};

use syntax::ast::{AlterColumnAction, AlterTableAction, ColumnSelector, Expr};
use types::{Oid, SqlResult, oid};

use crate::Work;
use crate::inheritance::invalid_table;
use crate::run::{Run, unsupported};

impl Run<'_> {
    /// Checks the foreign keys and statistics of a column that `action` has retyped. It runs after all actions of the
    /// statement, so that every table of a hierarchy has been rewritten by the time its rows are read.
    pub fn recheck_foreign_keys(&mut self, root: Oid, action: &AlterTableAction) -> SqlResult<()> {
        let AlterTableAction::AlterColumn {
            column: ColumnSelector::Name(name),
            action: AlterColumnAction::SetType { using, .. },
        } = action
        else {
            return Ok(());
        };
        for oid in self.catalog.with_descendants(root) {
            let table = self.known_relation(oid)?;
            let Some(column) = table.column(&name.name) else { continue };
            self.rebind_statistics(&table)?;
            let old = self.before_rewrite(oid).and_then(|old| old.column_by_number(column.number));
            let is_rewritten = old.is_some();
            let changes_values =
                old.is_some_and(|old| !self.keeps_values(old, column, using.as_ref()));
            let mut keys = self.catalog.foreign_keys_into(oid);
            keys.retain(|(referencing, _)| referencing.oid != oid);
            keys.extend(table.constraints.iter().map(|own| (table.clone(), own.clone())));
            for (referencing, constraint) in keys {
                let ConstraintKind::ForeignKey(key) = &constraint.kind else { continue };
                let is_from = referencing.oid == oid && key.columns.contains(&column.number);
                let is_to = key.parent == oid && key.parent_columns.contains(&column.number);
                if !(is_from || is_to) || !referencing.is_local_constraint(constraint.oid) {
                    continue;
                }
                let (name, parent) = (&constraint.name, self.known_relation(key.parent)?);
                self.require_comparable(
                    name,
                    &referencing,
                    &key.columns,
                    &parent,
                    &key.parent_columns,
                )?;
                if constraint.validated && (changes_values || is_from && is_rewritten) {
                    self.changes_definition(referencing.oid, true);
                    self.changes_definition(parent.oid, true);
                    let (table, constraint) = (referencing.oid, constraint.oid);
                    self.work(Work::ValidateForeignKey { table, constraint });
                }
            }
        }
        Ok(())
    }

    /// The definition under which this statement's rewrite reads the table's old rows.
    pub fn before_rewrite(&self, oid: Oid) -> Option<&Relation> {
        self.done.work.iter().find_map(|work| match work {
            Work::Rewrite { old, table, .. } if *table == oid => Some(&**old),
            Work::RewriteComposites { old, .. } if old.oid == oid => Some(&**old),
            _ => None,
        })
    }

    /// A plain cast between integer types keeps every key, so the rewrite can run as a background job.
    fn keeps_values(&self, old: &Column, new: &Column, using: Option<&Expr>) -> bool {
        let is_integer = |ty: Oid| matches!(ty, oid::INT2 | oid::INT4 | oid::INT8);
        let is_column = |expr: &Expr| matches!(expr, Expr::ColumnRef(name) if name.fields.last() == Some(&new.name));
        let is_plain = using.is_none_or(|using| match using {
            Expr::TypeCast(cast) => {
                let target = self.resolve_type(&mut cast.type_name.clone());
                is_column(&cast.expr) && target.is_ok_and(|ty| is_integer(ty.oid))
            }
            other => is_column(other),
        });
        is_plain && is_integer(old.type_oid) && is_integer(new.type_oid)
    }

    /// Whether values of `outer` are or contain values of `inner`.
    pub fn contains_type(&self, outer: Oid, inner: Oid) -> bool {
        let parts = |ty: Oid| {
            let fields = self.composite_fields(ty).into_iter().flatten().map(|field| field.1.oid);
            let below = functions::TypeCatalog::facts(&self.catalog, ty)
                .map_or([0; 2], |facts| [facts.base, facts.element]);
            let bounds = functions::TypeCatalog::range_row(&self.catalog, ty).map(|range| range.1);
            fields.chain(below).chain(bounds).filter(|ty| *ty >= oid::FIRST_USER_OID).collect()
        };
        outer >= oid::FIRST_USER_OID && catalog::inheritance::closure(outer, parts).contains(&inner)
    }

    pub fn require_not_member_of_itself(
        &self,
        table: &Relation,
        column_type: Oid,
    ) -> SqlResult<()> {
        if !self.contains_type(column_type, table.type_oid) {
            return Ok(());
        }
        let name = self.type_name(table.type_oid);
        invalid_table(format!("composite type {name} cannot be made a member of itself"))
    }

    /// Values of the table's row type that other tables store would keep the old field type.
    pub fn require_row_type_unstored(&self, table: &Relation) -> SqlResult<()> {
        for other in self.catalog.relations().filter(|other| catalog::is_stored(other.kind)) {
            let mut columns = other.live_columns();
            if let Some(column) =
                columns.find(|one| self.contains_type(one.type_oid, table.type_oid))
            {
                return Err(unsupported(format!(
                    "cannot alter table \"{}\" because column \"{}.{}\" uses its row type",
                    table.name, other.name, column.name
                )));
            }
        }
        Ok(())
    }
}
