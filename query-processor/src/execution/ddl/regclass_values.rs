//! Makes the `regclass` values in a copy of a database refer to the copy's relations, which have new
//! OIDs.

use std::collections::HashMap;
use std::sync::Arc;

use catalog::user_values::composite_fields;
use catalog::{Catalog, Descriptor, DescriptorChange, Relation};
use executor::Environment;
use executor::bulk::RowCopier;
use functions::type_catalog::{base_type, element_type};
use planner::plan::Target;
use types::{Datum, Oid, SqlResult, oid};

use crate::execution::ddl::conversion::Conversion;
use crate::execution::ddl::row_work::each_row;
use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::table_owner::as_owner;

/// Replaces the copied rows that refer to a relation of `template`, with their index entries.
/// `copies` are the descriptors of the new database, and `new` has the new OID for each old one.
pub fn renumber(
    environment: &Arc<StatementEnvironment>,
    template: &Arc<Catalog>,
    copies: Vec<Descriptor>,
    new: &HashMap<Oid, Oid>,
) -> SqlResult<()> {
    let own = || template.relations().filter(|relation| !relation.is_virtual());
    let has_values = |table: &&Arc<Relation>| {
        let mut columns = table.columns.iter().filter(|column| !column.dropped);
        catalog::is_stored(table.kind)
            && columns.any(|column| holds_regclass(template, column.type_oid))
    };
    let tables: Vec<_> = own().filter(has_values).collect();
    if tables.is_empty() {
        return Ok(());
    }
    let removals = own().map(|relation| DescriptorChange::Remove(relation.oid));
    let changes: Vec<_> = removals.chain(copies.into_iter().map(DescriptorChange::Put)).collect();
    let with_catalog = |catalog| {
        let mut other = environment.again();
        other.catalog = catalog;
        Arc::new(other)
    };
    let in_template = with_catalog(Arc::clone(template));
    let in_copy = with_catalog(Arc::new(template.with_changes(&changes)));
    for table in tables {
        let copy = in_copy.catalog.relation(new[&table.oid]).expect("every table was copied");
        let conversion = Conversion::new(&in_copy, table, copy, &[])?;
        // The copied index entries follow the template's expressions, which may name a relation.
        let copied = as_owner(&in_template, table, |owner| owner.target(table.oid))?;
        let copied = Target { relation: Arc::clone(copy), ..Target::clone(&copied) };
        as_owner(&in_copy, copy, |owner| {
            let remover = RowCopier::new(Arc::clone(owner) as Arc<dyn Environment>, &copied);
            let target = owner.target(copy.oid)?;
            let mut copier = RowCopier::new(Arc::clone(owner) as Arc<dyn Environment>, &target);
            copier.generate_only(&[]);
            copier.skip_checks();
            each_row(environment, table, |stored| {
                let (mut removed, mut inserted) = (Vec::new(), Vec::new());
                for row in stored {
                    let before = conversion.convert(&row.key, &row.value, environment)?;
                    let (mut after, mut has_changed) = (before.clone(), false);
                    for (value, column) in after.1.iter_mut().zip(&table.columns) {
                        has_changed |= renumber_value(template, new, column.type_oid, value);
                    }
                    if has_changed {
                        removed.push(before);
                        inserted.push(after);
                    }
                }
                remover.remove(removed)?;
                copier.insert(inserted)
            })
        })?;
    }
    Ok(())
}

/// Whether `ty` is `regclass`, or contains it through domains, arrays and fields.
fn holds_regclass(catalog: &Catalog, ty: Oid) -> bool {
    limits::check();
    let ty = base_type(catalog, ty);
    if ty < oid::FIRST_USER_OID {
        return matches!(ty, oid::REGCLASS | oid::REGCLASS_ARRAY);
    }
    match composite_fields(catalog, ty) {
        Some(fields) => fields.into_iter().any(|(_, field, _)| holds_regclass(catalog, field)),
        None => holds_regclass(catalog, element_type(catalog, ty)),
    }
}

/// Returns whether `value` has changed.
fn renumber_value(catalog: &Catalog, new: &HashMap<Oid, Oid>, ty: Oid, value: &mut Datum) -> bool {
    if !holds_regclass(catalog, ty) {
        return false;
    }
    let (ty, mut has_changed) = (base_type(catalog, ty), false);
    if let Datum::Array(array) = value {
        let element = element_type(catalog, ty);
        for item in &mut Arc::make_mut(array).elements {
            has_changed |= renumber_value(catalog, new, element, item);
        }
    } else if let Datum::Record(fields) = value {
        let definitions = composite_fields(catalog, ty).into_iter().flatten();
        for ((_, field), (_, field_type, _)) in Arc::make_mut(fields).iter_mut().zip(definitions) {
            has_changed |= renumber_value(catalog, new, field_type, field);
        }
    } else if let Datum::Oid(relation) = value
        && let Some(copy) = new.get(relation)
    {
        (*relation, has_changed) = (*copy, true);
    }
    has_changed
}
