//! What a database has changed about built-in functions: their privileges, and their declared
//! volatility. These functions have no descriptors, so that of `pg_catalog` holds the changes.

use std::collections::BTreeMap;

use functions::{FunctionDef, tables};
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::privileges::{default_grant, holds};
use crate::{BOOTSTRAP_ROLE, Catalog, Grant, PG_CATALOG};

/// Functions that PUBLIC may not call at first: they show the server's files or change its
/// state.
const RESTRICTED: &[&str] = &[
    "pg_hba_file_rules",
    "pg_config",
    "pg_ls_waldir",
    "pg_reload_conf",
    "pg_stat_reset",
    "pg_stat_statements_reset",
];

/// The predefined role `pg_monitor`.
const MONITOR_ROLE: Oid = 3_373;

/// A built-in function's name and argument types. Unlike its OID, they are the same in all releases.
pub type Signature = (String, Vec<Oid>);

/// The changed functions.
pub type Changes = BTreeMap<Signature, Change>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub grants: Option<Vec<Grant>>,
    /// Set by `ALTER FUNCTION … IMMUTABLE`, which lets indexes and generated columns call it.
    pub is_immutable: bool,
}

pub fn signature(function: &FunctionDef) -> Signature {
    (function.name.to_string(), function.arguments.to_vec())
}

/// The function with this signature, if this release has it.
pub fn find((name, arguments): &Signature) -> Option<&'static FunctionDef> {
    tables::functions_named(name).iter().copied().find(|known| *known.arguments == **arguments)
}

/// All changed functions of the database.
pub fn all_changes(catalog: &Catalog) -> impl Iterator<Item = (&'static FunctionDef, &Change)> {
    let changes = catalog.schema(PG_CATALOG).into_iter().flat_map(|schema| &schema.built_ins);
    changes.filter_map(|(signature, change)| Some((find(signature)?, change)))
}

pub fn change_of<'a>(catalog: &'a Catalog, function: &FunctionDef) -> Option<&'a Change> {
    let changes = &catalog.schema(PG_CATALOG)?.built_ins;
    let may_be_changed = !changes.is_empty() && function.oid < oid::FIRST_USER_OID;
    may_be_changed.then(|| changes.get(&signature(function)))?
}

/// Whether PUBLIC lacks EXECUTE on the functions of this name until it is granted.
pub fn is_restricted(name: &str) -> bool {
    RESTRICTED.contains(&name)
}

/// The grants on the function `name`, given its entry in [`Changes`].
pub fn grants(name: &str, change: Option<&Change>) -> Vec<Grant> {
    change.and_then(|change| change.grants.clone()).unwrap_or_else(|| {
        let grantees = (!is_restricted(name)).then_some(0).into_iter().chain([BOOTSTRAP_ROLE]);
        let grantees = grantees.chain((name == "pg_ls_waldir").then_some(MONITOR_ROLE));
        grantees.map(|grantee| default_grant(grantee, BOOTSTRAP_ROLE, "X")).collect()
    })
}

/// Whether the role may call the function or, with `grant_option`, let others call it.
pub fn has_privilege(
    catalog: &Catalog,
    role: Oid,
    function: &FunctionDef,
    grant_option: bool,
) -> bool {
    let grants = grants(&function.name, change_of(catalog, function));
    holds(catalog, role, BOOTSTRAP_ROLE, &grants, 'X', grant_option)
}

/// Fails with 42501 if GRANT or REVOKE has left the role without EXECUTE on the function.
pub fn check_execute(catalog: &Catalog, role: Oid, function: &FunctionDef) -> SqlResult<()> {
    match change_of(catalog, function).is_none() || has_privilege(catalog, role, function, false) {
        true => Ok(()),
        false => Err(denied(&function.name)),
    }
}

/// Fails with 42501 if the functions of this name are restricted and the role may call none of them.
/// It is checked when the function runs, because system views call some of them.
pub fn check_restricted(catalog: &Catalog, role: Oid, name: &str) -> SqlResult<()> {
    let may_call = |function: &&FunctionDef| has_privilege(catalog, role, function, false);
    match !is_restricted(name) || tables::functions_named(name).iter().any(may_call) {
        true => Ok(()),
        false => Err(denied(name)),
    }
}

fn denied(name: &str) -> SqlError {
    SqlError::new(
        sqlstate::INSUFFICIENT_PRIVILEGE,
        format!("permission denied for function {name}"),
    )
}
