//! The objects that `pg_describe_object` and `pg_identify_object` know by a kind and a name alone, and
//! the system catalogs that these functions support.

use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use crate::collations::COLLATION_CATALOG;
use crate::pg_catalog::constraints::{
    ACCESS_METHOD_CATALOG, ATTRDEF_CATALOG, AUTHID_CATALOG, CAST_CATALOG, CLASS_CATALOG,
    CONSTRAINT_CATALOG, DATABASE_CATALOG, EXTENSION_CATALOG, NAMESPACE_CATALOG, OPERATOR_CATALOG,
    POLICY_CATALOG, PROC_CATALOG, REWRITE_CATALOG, STATISTICS_CATALOG, TRIGGER_CATALOG,
    TYPE_CATALOG,
};
use crate::pg_catalog::publications::{
    PUBLICATION_CATALOG, PUBLICATION_NAMESPACE_CATALOG, PUBLICATION_REL_CATALOG,
};
use crate::pg_catalog::text_search::{self, Class};
use crate::scope::Scope;
use crate::subscriptions::SUBSCRIPTION_CATALOG;
use crate::{facts, objects};

const LANGUAGE_CATALOG: Oid = 2_612;
const TABLESPACE_CATALOG: Oid = 1_213;

const SUPPORTED: [Oid; 27] = [
    ACCESS_METHOD_CATALOG,
    ATTRDEF_CATALOG,
    AUTHID_CATALOG,
    CAST_CATALOG,
    CLASS_CATALOG,
    COLLATION_CATALOG,
    CONSTRAINT_CATALOG,
    DATABASE_CATALOG,
    EXTENSION_CATALOG,
    LANGUAGE_CATALOG,
    NAMESPACE_CATALOG,
    OPERATOR_CATALOG,
    POLICY_CATALOG,
    PROC_CATALOG,
    PUBLICATION_CATALOG,
    PUBLICATION_NAMESPACE_CATALOG,
    PUBLICATION_REL_CATALOG,
    REWRITE_CATALOG,
    STATISTICS_CATALOG,
    SUBSCRIPTION_CATALOG,
    TABLESPACE_CATALOG,
    TRIGGER_CATALOG,
    TYPE_CATALOG,
    Class::Configuration as Oid,
    Class::Dictionary as Oid,
    Class::Parser as Oid,
    Class::Template as Oid,
];

/// Refuses an object of another catalog, for which NULL would wrongly say that it does not exist.
pub(super) fn check_class(function: &str, class: Oid, object: Oid) -> SqlResult<()> {
    if object == 0 || SUPPORTED.contains(&class) {
        return Ok(());
    }
    let message = format!("{function} does not support the object class {class}");
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message))
}

pub(super) struct Named {
    pub kind: &'static str,
    pub schema: Option<Oid>,
    pub name: String,
    /// The name as a description shows it.
    pub shown: String,
}

pub(super) fn find(scope: &Scope<'_>, class: Oid, object: Oid) -> Option<Named> {
    let catalog = scope.catalog;
    let global =
        |kind, name: &str| Named { kind, schema: None, name: name.into(), shown: name.into() };
    let built_in = |kind, relation| {
        facts::rows(relation).iter().find_map(|row| match row.as_slice() {
            [Datum::Oid(known), Datum::Text(name), ..] if *known == object => {
                Some(global(kind, name))
            }
            _ => None,
        })
    };
    let in_schema = |kind, (schema, name): (Oid, &str), reg_type| {
        let shown = objects::object_name(catalog, scope.context, reg_type, object)?;
        Some(Named { kind, schema: Some(schema), name: name.into(), shown })
    };
    match class {
        _ if object == 0 => None,
        ACCESS_METHOD_CATALOG => built_in("access method", "pg_am"),
        LANGUAGE_CATALOG => built_in("language", "pg_language"),
        TABLESPACE_CATALOG => built_in("tablespace", "pg_tablespace"),
        SUBSCRIPTION_CATALOG => Some(global("subscription", &catalog.subscription(object)?.name)),
        COLLATION_CATALOG => {
            in_schema("collation", catalog.collation_parts(object), oid::REGCOLLATION)
        }
        _ => {
            let found = text_search::by_oid(catalog, object)?;
            let kind = Some(found.class()).filter(|own| *own as Oid == class)?.word();
            in_schema(kind, (found.schema, &found.name), oid::REGCONFIG)
        }
    }
}
