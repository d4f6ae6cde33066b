//! Lists the stored definitions that call a built-in function although the database has its own
//! function of that name.
//!
//! A stored definition keeps the function that it was bound to, although the user's function would
//! take precedence if it were defined again.

use std::collections::{BTreeMap, BTreeSet};

use catalog::bound::{self, Site, Stored};
use catalog::{Catalog, quote_identifier};
use functions::extensions::is_addition;
use types::SqlResult;

use crate::{Reporter, qualified};

pub fn check(catalog: &Catalog, reporter: &mut Reporter) -> SqlResult<()> {
    let mut hidden = BTreeMap::new();
    for routine in catalog.routines() {
        if functions::tables::functions_named(&routine.name).iter().any(|one| is_addition(one.oid))
        {
            hidden.insert(routine.name.as_str(), qualified(catalog, routine.schema, &routine.name));
        }
    }
    if hidden.is_empty() {
        return Ok(());
    }
    let mut warnings = BTreeSet::new();
    let called = |sql: &str| {
        let sql = sql.to_ascii_lowercase();
        hidden.iter().filter(|(name, _)| calls_built_in(&sql, name)).collect::<Vec<_>>()
    };
    for stored in bound::all_stored(catalog) {
        for (name, own) in called(bound::sql(stored.text)) {
            let reason =
                format!("it calls the built-in {name}, not {own}; define it again to change that");
            warnings.extend(describe(catalog, stored).map(|object| (object, reason)));
        }
    }
    // The names in a body that was given as a string are resolved at each call.
    for routine in catalog.routines().filter(|routine| routine.standard_body.is_none()) {
        for (name, own) in called(&routine.body) {
            let reason = format!(
                "up to release 0.3.0, it may have called the built-in {name} instead of {own}"
            );
            warnings.insert((
                format!("function {}", qualified(catalog, routine.schema, &routine.name)),
                reason,
            ));
        }
    }
    warnings.into_iter().try_for_each(|(object, reason)| reporter.warning(object, reason))
}

/// Whether the SQL has a call of `name` without a schema, or in `pg_catalog`.
fn calls_built_in(sql: &str, name: &str) -> bool {
    sql.match_indices(name).any(|(start, _)| {
        let before = sql[..start].strip_suffix("pg_catalog.").unwrap_or(&sql[..start]);
        !before.ends_with(|last: char| last.is_alphanumeric() || last == '_' || last == '.')
            && sql[start + name.len()..].trim_start().starts_with('(')
    })
}

fn describe(catalog: &Catalog, stored: Stored<'_>) -> Option<String> {
    let table = stored.owner.relation().or(catalog.relation(stored.descriptor).map(|one| &**one));
    let owner = || table.map(|table| qualified(catalog, table.schema, &table.name));
    let part =
        |kind: &str, name: &str| Some(format!("{kind} {} on {}", quote_identifier(name), owner()?));
    match stored.site {
        Site::Default(number) | Site::Generated(number) => {
            let column = quote_identifier(&table?.column_by_number(number)?.name);
            Some(format!("column {}.{column}", owner()?))
        }
        Site::Check(oid) => {
            part("constraint", &table?.constraints.iter().find(|one| one.oid == oid)?.name)
        }
        Site::Index(oid) => part("index", &table?.index_by_oid(oid)?.name),
        Site::Trigger(oid) => {
            part("trigger", &table?.triggers.iter().find(|one| one.oid == oid)?.name)
        }
        Site::Policy(oid) => {
            let policies = &catalog.row_security(table?.oid)?.policies;
            part("policy", &policies.iter().find(|one| one.oid == oid)?.name)
        }
        Site::PartitionKey => Some(format!("partition key of {}", owner()?)),
        Site::RowFilter => Some(format!("row filter of {}", owner()?)),
        Site::View => Some(format!("view {}", owner()?)),
        Site::Statistics => Some(format!("statistics on {}", owner()?)),
        Site::DomainDefault | Site::DomainCheck(_) => {
            let domain = catalog.user_type(stored.descriptor)?;
            Some(format!("domain {}", qualified(catalog, domain.schema, &domain.name)))
        }
        Site::Routine => {
            let routine = catalog.routine(stored.descriptor)?;
            Some(format!("function {}", qualified(catalog, routine.schema, &routine.name)))
        }
    }
}
