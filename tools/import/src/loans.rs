//! Privileges that the owners of the source's tables get while the source follows the target.
//!
//! From version 16 on, PostgreSQL applies a change as its table's owner, and stops if that role has
//! revoked its own privilege, as for an audit table. An owner can grant itself any privilege, and the
//! fence refuses its writes meanwhile, so it gains nothing by the loan.

use serde::{Deserialize, Serialize};
use sql_text::quote_always;

use crate::Import;
use crate::error::Error;
use crate::inventory::{self, RELATIONS, qualified};
use crate::state::State;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Loan {
    /// The table as [`describe`](crate::describe) names it, and the entry that its access gains.
    pub object: String,
    pub entry: String,
    table: String,
    revoke: String,
}

/// Grants the owners what they lack. Each loan is stored before it is made.
pub async fn grant(import: &Import<'_>, state: &mut State) -> Result<(), Error> {
    // REVOKE on a table also takes the privileges on its columns, so those are granted again.
    let query = format!(
        "SELECT n.nspname, c.relname, pg_get_userbyid(c.relowner), privilege,
           (SELECT string_agg(quote_ident(attname), ', ') FROM pg_attribute, aclexplode(attacl) x
            WHERE attrelid = c.oid AND NOT attisdropped AND x.grantee = c.relowner AND x.privilege_type = privilege)
         FROM {RELATIONS}, unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) privilege
         WHERE c.relkind = 'r' AND current_setting('server_version_num')::int >= 160000
           AND c.oid IN (SELECT srrelid FROM pg_subscription_rel JOIN pg_subscription s ON s.oid = srsubid
             WHERE s.subname LIKE 'quorate\\_import\\_%')
           AND NOT has_table_privilege(c.relowner, c.oid, privilege)"
    );
    let mut grants = Vec::new();
    for [schema, name, owner, privilege, columns] in import.source.rows(&query).await? {
        let (table, role) = (qualified(&schema, &name), quote_always(&owner));
        let mut revoke = format!("REVOKE {privilege} ON {table} FROM {role}");
        if !columns.is_empty() {
            revoke = format!("{revoke}; GRANT {privilege} ({columns}) ON {table} TO {role}");
        }
        grants.push(format!("GRANT {privilege} ON {table} TO {role}"));
        let entry = format!("{privilege} for {owner}");
        state.loans.push(Loan { object: format!("table {schema}.{name}"), entry, table, revoke });
    }
    if grants.is_empty() {
        return Ok(());
    }
    state.enter(import, state.stage).await?;
    state.transaction(&import.source, &grants.join("; ")).await
}

pub async fn revoke(import: &Import<'_>, state: &mut State) -> Result<(), Error> {
    if state.loans.is_empty() {
        return Ok(());
    }
    let existing = inventory::tables(&import.source).await?;
    for loan in state.loans.iter().filter(|loan| existing.contains_key(&loan.table)) {
        state.transaction(&import.source, &loan.revoke).await?;
    }
    state.loans.clear();
    state.enter(import, state.stage).await
}
