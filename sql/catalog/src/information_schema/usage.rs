//! The `*_usage` views, which list the objects that stored definitions refer to. A referenced
//! object is listed only if the current role has the privileges of its owner.

use types::{Datum, Oid};

use super::Builder;
use crate::bound::{self, Reference, Site, Stored};
use crate::facts::text;
use crate::{Catalog, RelationKind, Routine, UserTypeKind, definitions, privileges};

/// The schema and the name of an object. Each `Name` fills three columns of a `*_usage` view:
/// database, schema and name.
type Name = (Oid, String);

fn specific_name(routine: &Routine) -> Name {
    (routine.schema, format!("{}_{}", routine.name, routine.oid))
}

/// Returns the names that identify the object whose definition is `stored`. These names form the
/// leading columns of a row in `view`, which is one of the `information_schema.*_usage` views.
/// Returns `None` if `view` does not list this kind of definition.
fn user(catalog: &Catalog, view: &str, stored: &Stored<'_>) -> Option<Vec<Name>> {
    let table = stored.owner.relation();
    Some(match (view.split('_').next()?, stored.site) {
        ("view", Site::View) if table?.kind == RelationKind::View => {
            vec![(table?.schema, table?.name.clone())]
        }
        ("column", Site::Generated(_)) => Vec::new(),
        ("check", Site::Check(oid)) => {
            vec![(
                table?.schema,
                table?.constraints.iter().find(|one| one.oid == oid)?.name.clone(),
            )]
        }
        ("check", Site::DomainCheck(position)) => {
            let domain = catalog.user_type(stored.descriptor)?;
            let UserTypeKind::Domain { checks, .. } = &domain.kind else { return None };
            vec![(domain.schema, checks.get(position)?.0.clone())]
        }
        ("routine", Site::Routine) => {
            let routine = catalog.routine(stored.descriptor)?;
            let plain =
                (view != "routine_routine_usage").then(|| (routine.schema, routine.name.clone()));
            std::iter::once(specific_name(routine)).chain(plain).collect()
        }
        _ => return None,
    })
}

/// Resolves a reference for one of the `*_usage` views. Returns the referenced object's name, its
/// owner and the referenced column, or `None` if `view` does not list this kind of object.
fn used<'c>(
    catalog: &'c Catalog,
    view: &str,
    reference: Reference,
) -> Option<(Name, Oid, Option<&'c str>)> {
    let kind = view.rsplit('_').nth(1)?;
    let (relation, column) = match (kind, reference) {
        ("routine", Reference::Routine(oid)) => {
            return catalog
                .routine(oid)
                .map(|routine| (specific_name(routine), routine.owner, None));
        }
        ("column", Reference::Column(oid, number)) => (oid, number),
        ("table" | "sequence", Reference::Relation(oid)) => (oid, 0),
        _ => return None,
    };
    let relation = catalog
        .relation(relation)
        .filter(|one| !one.is_virtual() && one.sequence.is_some() == (kind == "sequence"))?;
    let column = relation.column_by_number(column).map(|column| column.name.as_str());
    Some(((relation.schema, relation.name.clone()), relation.owner, column))
}

pub(super) fn rows(builder: &mut Builder<'_>) {
    let scope = builder.scope;
    let (catalog, view) = (scope.catalog, scope.relation.name.as_str());
    for stored in bound::all_stored(catalog) {
        let Some(user) = user(catalog, view, &stored) else { continue };
        let references = definitions::dependencies(scope, &stored).into_iter();
        for (name, owner, column) in
            references.filter_map(|reference| used(catalog, view, reference))
        {
            if !privileges::has_privileges_of(catalog, scope.context.current_role(), owner) {
                continue;
            }
            let names = user.iter().chain([&name]);
            let names = names.flat_map(|(schema, name)| {
                [builder.database(), builder.schema(*schema), text(name)]
            });
            let mut row: Vec<Datum> = names.chain(column.map(text)).collect();
            if let (Site::Generated(number), Some(table)) = (stored.site, stored.owner.relation()) {
                row.extend(table.column_by_number(number).map(|generated| text(&generated.name)));
            }
            builder.rows.push(row);
        }
    }
}
