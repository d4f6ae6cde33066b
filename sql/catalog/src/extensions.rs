//! Extensions that are written in SQL.
//!
//! CREATE EXTENSION runs a script from the node's extension directory. The objects that the script
//! creates, its *members*, are ordinary objects, and the extension's descriptor lists them. So the
//! files are needed only to create or update an extension.

mod control;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};

pub use self::control::{Control, check_name};
pub use self::versions::Versions;
use crate::collations::COLLATION_CATALOG;
use crate::pg_catalog::constraints::{
    CAST_CATALOG, CLASS_CATALOG, NAMESPACE_CATALOG, OPERATOR_CATALOG, PROC_CATALOG, TYPE_CATALOG,
};
use crate::pg_catalog::routines::AVAILABLE_EXTENSIONS;
use crate::{AttributeNumber, Catalog, Extension, Grant};

/// The stored state of an extension that was created from a script.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlExtension {
    pub is_relocatable: bool,
    /// The extensions that this one requires.
    pub requires: Vec<Oid>,
    /// The required extensions that may not move to another schema.
    pub no_relocate: Vec<Oid>,
    pub members: BTreeSet<Oid>,
    /// The tables and sequences whose contents pg_dump includes, each with a WHERE clause or "".
    pub configuration: BTreeMap<Oid, String>,
    /// The privileges that the scripts gave to members and their columns. pg_dump writes only the
    /// differences from them.
    pub initial_grants: BTreeMap<(Oid, AttributeNumber), Vec<Grant>>,
}

/// The node's extension directory, and the script that the session is running.
pub trait ExtensionHost {
    /// The names of the files in the extension directory, or in the `directory` of a control file.
    fn extension_file_names(&self, directory: Option<&str>) -> SqlResult<Vec<String>>;

    /// The contents of such a file; `None` if it does not exist.
    fn extension_file(&self, directory: Option<&str>, name: &str) -> SqlResult<Option<Vec<u8>>>;

    fn running_script(&self) -> Option<Arc<RunningScript>>;
}

/// A script that is running. Its changes are stored in the extension's descriptor at its end, which
/// saves rewriting the list of members for each statement.
pub struct RunningScript {
    pub extension: Oid,
    changes: Mutex<ScriptChanges>,
}

/// What a script has done so far. It may name objects that were dropped or rolled back since.
#[derive(Default)]
pub struct ScriptChanges {
    pub created: BTreeSet<Oid>,
    /// The objects whose privileges the script has changed.
    pub granted: BTreeSet<Oid>,
    pub configuration: BTreeMap<Oid, String>,
    pub has_ended: bool,
}

impl RunningScript {
    pub fn new(extension: Oid) -> RunningScript {
        RunningScript { extension, changes: Mutex::default() }
    }

    pub fn changes(&self) -> MutexGuard<'_, ScriptChanges> {
        self.changes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn has_member(&self, catalog: &Catalog, object: Oid) -> bool {
        self.changes().created.contains(&object)
            || of_member(catalog, object).is_some_and(|owner| owner.oid == self.extension)
    }
}

/// Whether the extension is built in. Files of the same name are then ignored.
pub fn is_built_in(name: &str) -> bool {
    AVAILABLE_EXTENSIONS.iter().any(|(known, ..)| *known == name)
}

pub fn by_name<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a Arc<Extension>> {
    catalog.extensions().find(|known| known.name == name)
}

pub fn by_oid(catalog: &Catalog, oid: Oid) -> Option<&Arc<Extension>> {
    catalog.extensions().find(|known| known.oid == oid)
}

/// The installed extensions that this one requires.
pub fn required_by(catalog: &Catalog, extension: &Extension) -> Vec<Oid> {
    match &extension.sql {
        Some(sql) => sql.requires.clone(),
        None => {
            let required = functions::extensions::required_by(&extension.name);
            Vec::from_iter(required.and_then(|name| by_name(catalog, name)).map(|found| found.oid))
        }
    }
}

/// The extension whose descriptor lists the object as a member.
pub fn of_member(catalog: &Catalog, object: Oid) -> Option<&Arc<Extension>> {
    let has_member = |sql: &SqlExtension| sql.members.contains(&object);
    catalog.extensions().find(|known| known.sql.as_ref().is_some_and(has_member))
}

/// The system catalog that lists the object. `None` unless it exists and can be a member.
pub fn member_class(catalog: &Catalog, object: Oid) -> Option<Oid> {
    let class = (catalog.routine(object).map(|_| PROC_CATALOG))
        .or_else(|| catalog.relation(object).map(|_| CLASS_CATALOG))
        .or_else(|| catalog.user_type(object).map(|_| TYPE_CATALOG))
        .or_else(|| catalog.schema(object).map(|_| NAMESPACE_CATALOG))
        .or_else(|| catalog.operator(object).map(|_| OPERATOR_CATALOG))
        .or_else(|| catalog.cast(object).map(|_| CAST_CATALOG))
        .or_else(|| catalog.collation(object).map(|_| COLLATION_CATALOG))
        .or_else(|| catalog.text_search_object(object).map(|found| found.class() as Oid));
    class.filter(|_| catalog.has_descriptor(object) && !catalog.is_temporary(object))
}

/// Implements `pg_extension_config_dump`.
pub(crate) fn mark_configuration(
    catalog: &Catalog,
    host: Option<&dyn ExtensionHost>,
    table: Oid,
    condition: &str,
) -> SqlResult<()> {
    let script = host.and_then(|host| host.running_script()).ok_or_else(|| {
        let message = "pg_extension_config_dump() can only be called from an SQL script executed \
                       by CREATE EXTENSION";
        SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
    })?;
    let relation = catalog.relation(table).ok_or_else(|| {
        SqlError::new(sqlstate::UNDEFINED_TABLE, format!("OID {table} does not refer to a table"))
    })?;
    if !script.has_member(catalog, table) {
        let message =
            format!("table \"{}\" is not a member of the extension being created", relation.name);
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    script.changes().configuration.insert(table, condition.to_owned());
    Ok(())
}
