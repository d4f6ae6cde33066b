//! The ownership and privileges of large objects, and their rows in the system catalogs.
//!
//! A database can have millions of large objects, so they are not descriptors. The query processor
//! stores them as rows, and [`SystemContext`](crate::SystemContext) reads those.

use serde::{Deserialize, Serialize};
use types::{Datum, Oid, Row, SqlError, SqlResult, sqlstate};

use crate::descriptor::Grant;
use crate::facts::text;
use crate::privileges::{granted, has_privileges_of, is_superuser};
use crate::scope::{Scope, opt_acl};
use crate::snapshot::Catalog;

/// The OID of `pg_largeobject`.
pub const LARGE_OBJECT_CATALOG: Oid = 2_613;

/// A large object without its contents. The order of the fields is part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeObject {
    pub oid: Oid,
    pub owner: Oid,
    /// `None` gives the owner all privileges, and other roles none.
    pub grants: Option<Vec<Grant>>,
    pub comment: Option<String>,
}

impl LargeObject {
    /// Fails with 42501 unless the role may read (`r`) or write (`w`) the object.
    pub fn check_privilege(&self, catalog: &Catalog, role: Oid, privilege: char) -> SqlResult<()> {
        let is_allowed = match &self.grants {
            None => has_privileges_of(catalog, role, self.owner),
            Some(grants) => {
                is_superuser(catalog, role) || granted(catalog, role, grants, privilege, false)
            }
        };
        if is_allowed {
            return Ok(());
        }
        let message = format!("permission denied for large object {}", self.oid);
        Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message))
    }

    /// Fails with 42501 unless the role has the privileges of the object's owner.
    pub fn check_owner(&self, catalog: &Catalog, role: Oid) -> SqlResult<()> {
        if has_privileges_of(catalog, role, self.owner) {
            return Ok(());
        }
        let message = format!("must be owner of large object {}", self.oid);
        Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message))
    }

    /// Whether the role is a grantee or a grantor of one of the object's privileges.
    pub fn has_grant_involving(&self, role: Oid) -> bool {
        self.grants.iter().flatten().any(|grant| grant.grantee == role || grant.grantor == role)
    }
}

pub fn undefined_large_object(oid: Oid) -> SqlError {
    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("large object {oid} does not exist"))
}

pub(crate) fn pg_largeobject_metadata(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    let row = |object: &LargeObject| {
        let grants = opt_acl(scope.catalog, object.grants.as_ref());
        vec![Datum::Oid(object.oid), Datum::Oid(object.owner), grants]
    };
    Ok(scope.context.large_object_list(scope.equal_oid("oid"))?.iter().map(row).collect())
}

/// The rows of `pg_description` for large objects.
pub(crate) fn descriptions(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    if scope.equal_oid("classoid").is_some_and(|class| class != LARGE_OBJECT_CATALOG) {
        return Ok(Vec::new());
    }
    let row = |(oid, comment): &(Oid, String)| {
        vec![Datum::Oid(*oid), Datum::Oid(LARGE_OBJECT_CATALOG), Datum::Int4(0), text(comment)]
    };
    Ok(scope.context.large_object_comments(scope.equal_oid("objoid"))?.iter().map(row).collect())
}

/// `obj_description(oid, 'pg_largeobject')`.
pub(crate) fn description(scope: &Scope<'_>, oid: Oid) -> SqlResult<Datum> {
    let comments = scope.context.large_object_comments(Some(oid))?;
    Ok(comments.first().map_or(Datum::Null, |(_, comment)| text(comment)))
}
