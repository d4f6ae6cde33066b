//! Makes the `regclass` values in a copy of a database refer to the copy's relations, which have new
//! OIDs.
//!
//! A value of type `oid` may be anything, so it is neither changed nor left to point elsewhere: if it
//! equals an OID that changes, the copy is refused. The objects of the other `reg…` types, and large
//! objects, keep their OIDs.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use catalog::partitions::{Bound, End};
use catalog::user_values::composite_fields;
use catalog::{Catalog, Descriptor, DescriptorChange, Relation};
use executor::Environment;
use executor::bulk::RowCopier;
use functions::type_catalog::{base_type, element_type};
use planner::plan::Target;
use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use crate::execution::ddl::conversion::Conversion;
use crate::execution::ddl::row_work::each_row;
use crate::execution::environment::StatementEnvironment;
use crate::execution::large_objects::store::Store;
use crate::execution::privileges::table_owner::as_owner;

/// Replaces the copied rows that refer to a relation of `template`, with their index entries.
/// `copies` are the descriptors of the new database, and `new` has the new OID for each old one.
/// `large_objects` has the template's large objects.
pub fn renumber(
    environment: &Arc<StatementEnvironment>,
    template: &Arc<Catalog>,
    copies: Vec<Descriptor>,
    new: &HashMap<Oid, Oid>,
    large_objects: &Store<'_>,
) -> SqlResult<()> {
    let own = || template.relations().filter(|relation| !relation.is_virtual());
    own().try_for_each(|table| check_bound(table, new))?;
    let has_values = |table: &&Arc<Relation>| {
        let mut columns = table.columns.iter().filter(|column| !column.dropped);
        catalog::is_stored(table.kind)
            && columns.any(|column| holds_oids(template, column.type_oid))
    };
    let tables: Vec<_> = own().filter(has_values).collect();
    if tables.is_empty() {
        return Ok(());
    }
    let large_objects: HashSet<Oid> =
        large_objects.objects(None)?.into_iter().map(|object| object.oid).collect();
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
        let mut columns = vec![OidColumn::default(); table.columns.len()];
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
                    let values = after.1.iter_mut().zip(&table.columns);
                    for ((value, column), seen) in values.zip(&mut columns) {
                        each_oid(template, column.type_oid, value, &mut |ty, object| {
                            if ty != oid::REGCLASS {
                                seen.add(*object, new, &large_objects);
                            } else if let Some(copy) = new.get(object) {
                                (*object, has_changed) = (*copy, true);
                            }
                        });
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
        for (column, seen) in table.columns.iter().zip(columns).filter(|one| !one.0.dropped) {
            seen.check(table, &column.name)?;
        }
    }
    Ok(())
}

/// Whether `ty` is `regclass` or `oid`, or contains one through domains, arrays and fields.
fn holds_oids(catalog: &Catalog, ty: Oid) -> bool {
    limits::check();
    let ty = base_type(catalog, ty);
    if ty < oid::FIRST_USER_OID {
        let is_oid = |ty| matches!(ty, oid::REGCLASS | oid::OID | oid::OIDVECTOR);
        return is_oid(ty) || is_oid(element_type(catalog, ty));
    }
    match composite_fields(catalog, ty) {
        Some(fields) => fields.into_iter().any(|(_, field, _)| holds_oids(catalog, field)),
        None => holds_oids(catalog, element_type(catalog, ty)),
    }
}

/// Visits the `regclass` and `oid` values within `value`, each with its type.
fn each_oid(catalog: &Catalog, ty: Oid, value: &mut Datum, visit: &mut dyn FnMut(Oid, &mut Oid)) {
    if !holds_oids(catalog, ty) {
        return;
    }
    let ty = base_type(catalog, ty);
    if let Datum::Array(array) = value {
        let element = if ty == oid::OIDVECTOR { oid::OID } else { element_type(catalog, ty) };
        for item in &mut Arc::make_mut(array).elements {
            each_oid(catalog, element, item, visit);
        }
    } else if let Datum::Record(fields) = value {
        let definitions = composite_fields(catalog, ty).into_iter().flatten();
        for ((_, field), (_, field_type, _)) in Arc::make_mut(fields).iter_mut().zip(definitions) {
            each_oid(catalog, field_type, field, visit);
        }
    } else if let Datum::Oid(object) = value {
        visit(ty, object);
    }
}

/// What the `oid` values of one column may refer to.
#[derive(Clone, Default)]
struct OidColumn {
    /// A value that can only be an object with a new OID.
    renumbered: Option<Oid>,
    /// A value that is both such an object and a large object.
    ambiguous: Option<Oid>,
    /// Whether a value can only be a large object. The ambiguous ones are then taken to be so too.
    has_large_object: bool,
}

impl OidColumn {
    fn add(&mut self, value: Oid, new: &HashMap<Oid, Oid>, large_objects: &HashSet<Oid>) {
        match (new.contains_key(&value), large_objects.contains(&value)) {
            (true, false) => self.renumbered = Some(value),
            (true, true) => self.ambiguous = Some(value),
            (false, true) => self.has_large_object = true,
            (false, false) => {}
        }
    }

    fn check(&self, table: &Relation, column: &str) -> SqlResult<()> {
        let stale = self.renumbered.or(self.ambiguous.filter(|_| !self.has_large_object));
        let Some(value) = stale else { return Ok(()) };
        let place = format!("Column \"{column}\" of \"{}\"", table.name);
        Err(stale_oid(&place, value).hint(
            "Change the column's type to regclass if it refers to relations, or to bigint if its \
             values must stay as they are.",
        ))
    }
}

/// Fails if the bound of a partition names an object that gets a new OID.
fn check_bound(table: &Relation, new: &HashMap<Oid, Oid>) -> SqlResult<()> {
    let Some(partition) = &table.partition else { return Ok(()) };
    let values: Vec<Datum> = match Bound::read(&partition.bound)? {
        Bound::List(values) => values,
        Bound::Range { from, to } => {
            let value = |end| match end {
                End::Value(value) => Some(value),
                End::Minimum | End::Maximum => None,
            };
            from.into_iter().chain(to).filter_map(value).collect()
        }
        Bound::Default | Bound::Hash { .. } => Vec::new(),
    };
    for value in values {
        if let Datum::Oid(object) = value
            && new.contains_key(&object)
        {
            return Err(stale_oid(&format!("The bound of \"{}\"", table.name), object)
                .hint("Copy the database with pg_dump."));
        }
    }
    Ok(())
}

fn stale_oid(place: &str, value: Oid) -> SqlError {
    let message = "cannot copy a database that stores the OIDs of its own objects";
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).detail(format!(
        "{place} holds {value}. The relation or constraint with that OID gets another in the copy."
    ))
}
