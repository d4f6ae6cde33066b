//! The context from which the rows of system catalogs and views are built: the catalog, the session
//! and the query's conditions. The module also has helpers that build datums for those
//! rows.

use std::sync::Arc;
use std::vec::IntoIter;

use functions::TypeCatalog;
use types::{Array, Datum, Oid, Row, oid};

use crate::descriptor::{
    AttributeNumber, Database, Grant, Relation, Role, Routine, Schema, UserType,
};
use crate::facts::{self, text};
use crate::keys::{self, Search, Test};
use crate::row_security::RowSecurity;
use crate::snapshot::{Catalog, INFORMATION_SCHEMA, PG_CATALOG, SYS, TEMPORARY_SCHEMA};
use crate::statistics::ExtendedStatistics;
use crate::system::SystemContext;

pub struct Scope<'a> {
    pub catalog: &'a Catalog,
    pub context: &'a dyn SystemContext,
    /// The system relation that the query reads.
    pub relation: &'a Relation,
    search: Search<'a>,
    /// The only descriptors that can give a wanted row, in OID order, if they are known.
    descriptors: Option<Vec<Oid>>,
}

impl<'a> Scope<'a> {
    pub fn new(
        catalog: &'a Catalog,
        context: &'a dyn SystemContext,
        relation: &'a Relation,
    ) -> Scope<'a> {
        Scope { catalog, context, relation, search: Search::default(), descriptors: None }
    }

    pub(crate) fn searching(self, search: Search<'a>) -> Scope<'a> {
        let descriptors = keys::descriptors(self.catalog, self.relation, search.conditions);
        Scope { search, descriptors, ..self }
    }

    /// This scope, limited to the given descriptors.
    pub(crate) fn within(&self, descriptors: Vec<Oid>) -> Scope<'a> {
        Scope { descriptors: Some(descriptors), ..*self }
    }

    /// The descriptors that can give a wanted row; `None` if all can.
    pub(crate) fn descriptors(&self) -> Option<&[Oid]> {
        self.descriptors.as_deref()
    }

    /// Whether the query reads this column.
    pub(crate) fn reads(&self, column: &str) -> bool {
        let is_named =
            |at: &usize| self.relation.columns.get(*at).is_some_and(|one| one.name == column);
        self.search.columns.is_none_or(|columns| columns.iter().any(is_named))
    }

    /// Returns `value` if the query has a condition `column = value` on the relation that is being
    /// read.
    pub fn equal(&self, column: &str) -> Option<&'a Datum> {
        self.search.conditions.iter().find_map(|(key, datum)| {
            let is_named = self.relation.columns.get(key.column)?.name == column;
            (is_named && key.test == Test::Equal).then_some(datum)
        })
    }

    /// As [`Scope::equal`], for an OID column.
    pub fn equal_oid(&self, column: &str) -> Option<Oid> {
        match self.equal(column)? {
            Datum::Oid(value) => Some(*value),
            Datum::Int4(value) => Some(*value as Oid),
            Datum::Int8(value) => Oid::try_from(*value).ok(),
            _ => None,
        }
    }

    pub fn equal_integer(&self, column: &str) -> Option<i64> {
        match self.equal(column)? {
            Datum::Int2(value) => Some((*value).into()),
            Datum::Int4(value) => Some((*value).into()),
            Datum::Int8(value) => Some(*value),
            _ => None,
        }
    }

    pub fn equal_text(&self, column: &str) -> Option<&'a str> {
        match self.equal(column)? {
            Datum::Text(value) => Some(value),
            _ => None,
        }
    }

    /// The constant rows of the relation that the query may want.
    pub(crate) fn fixed_rows(&self) -> Vec<Row> {
        let equalities = keys::equalities(self.relation, self.search.conditions);
        let rows = facts::rows(&self.relation.name).iter();
        rows.filter(|row| keys::may_match(row, &equalities)).cloned().collect()
    }

    /// Those of `all` objects that can give a wanted row. `one` finds such an object by its OID.
    fn select<T>(
        &self,
        all: impl Iterator<Item = &'a Arc<T>>,
        one: impl Fn(&'a Catalog, Oid) -> Option<&'a Arc<T>>,
    ) -> IntoIter<&'a Arc<T>> {
        let found: Vec<_> = match &self.descriptors {
            Some(oids) => oids.iter().filter_map(|oid| one(self.catalog, *oid)).collect(),
            None => all.collect(),
        };
        found.into_iter()
    }

    /// The relations that can give a wanted row. The following methods do the same for other
    /// objects.
    pub fn relations(&self) -> IntoIter<&'a Arc<Relation>> {
        self.select(self.catalog.relations(), Catalog::relation)
    }

    /// As [`Scope::relations`], without the system catalogs.
    pub fn user_relations(&self) -> impl Iterator<Item = &'a Arc<Relation>> + use<'a> {
        self.relations().filter(|relation| !relation.is_virtual())
    }

    pub(crate) fn user_types(&self) -> IntoIter<&'a Arc<UserType>> {
        self.select(self.catalog.user_types(), Catalog::user_type)
    }

    pub(crate) fn routines(&self) -> IntoIter<&'a Arc<Routine>> {
        self.select(self.catalog.routines(), Catalog::routine)
    }

    pub(crate) fn row_security(&self) -> IntoIter<&'a Arc<RowSecurity>> {
        self.select(self.catalog.all_row_security(), Catalog::row_security_by_oid)
    }

    pub(crate) fn extended_statistics(&self) -> IntoIter<&'a Arc<ExtendedStatistics>> {
        self.select(self.catalog.extended_statistics(), Catalog::statistics)
    }

    pub(crate) fn schemas(&self) -> IntoIter<&'a Arc<Schema>> {
        self.select(self.catalog.schemas(), |catalog, oid| {
            catalog
                .schema(oid)
                .filter(|_| oid != TEMPORARY_SCHEMA || catalog.has_temporary_objects())
        })
    }

    /// The roles that can give a wanted row of a catalog that has the columns `oid` and `rolname`.
    pub(crate) fn roles(&self) -> IntoIter<&'a Arc<Role>> {
        let by_name = self.equal_text("rolname").map(|name| self.catalog.role_by_name(name));
        let one = by_name.or_else(|| Some(self.catalog.role(self.equal_oid("oid")?)));
        one.map_or_else(|| self.catalog.roles().collect(), Vec::from_iter).into_iter()
    }

    /// The databases that can give a wanted row of `pg_database`.
    pub(crate) fn databases(&self) -> IntoIter<&'a Arc<Database>> {
        let by_name = self.equal_text("datname").map(|name| self.catalog.database_by_name(name));
        let one = by_name.or_else(|| Some(self.catalog.database_by_oid(self.equal_oid("oid")?)));
        one.map_or_else(|| self.catalog.databases().collect(), Vec::from_iter).into_iter()
    }

    pub fn role_name(&self, role: Oid) -> String {
        role_name(self.catalog, role)
    }

    pub fn schema_name(&self, schema: Oid) -> String {
        self.catalog.schema(schema).map_or_else(String::new, |schema| schema.name.clone())
    }
}

/// Implements `pg_get_userbyid`: returns the name of a role.
pub fn role_name(catalog: &Catalog, role: Oid) -> String {
    catalog.role(role).map_or_else(|| format!("unknown (OID={role})"), |role| role.name.clone())
}

pub fn is_system_schema(schema: Oid) -> bool {
    matches!(schema, PG_CATALOG | INFORMATION_SCHEMA | SYS)
}

pub fn opt_text(value: Option<&str>) -> Datum {
    value.map_or(Datum::Null, text)
}

/// A value of type `"char"`.
pub fn letter(value: char) -> Datum {
    Datum::Char(u8::try_from(value).unwrap_or(b'?'))
}

pub fn no_letter() -> Datum {
    Datum::Char(0)
}

pub fn array(element: Oid, elements: Vec<Datum>) -> Datum {
    Datum::Array(Arc::new(Array::from_elements(element, elements)))
}

pub fn text_array<S: AsRef<str>>(element: Oid, values: impl IntoIterator<Item = S>) -> Datum {
    array(element, values.into_iter().map(|value| text(value.as_ref())).collect())
}

pub fn int2_array(values: &[AttributeNumber]) -> Datum {
    array(oid::INT2, values.iter().map(|value| Datum::Int2(*value)).collect())
}

fn vector(element: Oid, elements: Vec<Datum>) -> Datum {
    let mut array = Array::from_elements(element, elements);
    // `int2vector` and `oidvector` are indexed from 0 in PostgreSQL.
    array.dimensions.iter_mut().for_each(|dimension| dimension.lower = 0);
    Datum::Array(Arc::new(array))
}

pub fn int2_vector(values: impl IntoIterator<Item = i16>) -> Datum {
    vector(oid::INT2, values.into_iter().map(Datum::Int2).collect())
}

pub fn oid_vector(values: impl IntoIterator<Item = Oid>) -> Datum {
    vector(oid::OID, values.into_iter().map(Datum::Oid).collect())
}

/// Formats options as a text array of `name=value` strings. Returns NULL if there are none.
pub fn options(options: &[(String, String)]) -> Datum {
    if options.is_empty() {
        return Datum::Null;
    }
    text_array(oid::TEXT, options.iter().map(|(name, value)| format!("{name}={value}")))
}

/// Quotes a role's name, if necessary, for the text of an `aclitem`.
fn acl_name(name: &str) -> String {
    let safe = name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    if safe { name.to_owned() } else { syntax::quote_always(name) }
}

/// Formats one grant as the text of an `aclitem`, such as `reader=r*/owner`.
pub fn acl_item(catalog: &Catalog, grant: &Grant) -> String {
    let mut item = match grant.grantee {
        0 => String::new(),
        grantee => acl_name(&role_name(catalog, grantee)),
    };
    item.push('=');
    for privilege in "arwdDxtXUCTcsAm".chars() {
        if grant.privileges.contains(privilege) {
            item.push(privilege);
            if grant.grantable.contains(privilege) {
                item.push('*');
            }
        }
    }
    item.push('/');
    item.push_str(&acl_name(&role_name(catalog, grant.grantor)));
    item
}

pub fn acl(catalog: &Catalog, grants: &[Grant]) -> Datum {
    text_array(oid::ACLITEM, grants.iter().map(|grant| acl_item(catalog, grant)))
}

pub fn opt_acl(catalog: &Catalog, grants: Option<&Vec<Grant>>) -> Datum {
    grants.map_or(Datum::Null, |grants| acl(catalog, grants))
}

/// Derives an OID for a part of the object `whole`. This is for parts that have no stored OID. The
/// result is stable across snapshots, and above the OIDs of all user-defined objects. It is unique
/// within one system catalog as long as `whole` fits in 20 bits and `part` in 11 bits.
pub fn part_oid(whole: Oid, part: u32) -> Oid {
    0x8000_0000 | ((whole & 0x000F_FFFF) << 11) | (part & 0x7FF)
}

/// Maps all [`part_oid`]s of one object to the first of them, and any other OID to itself.
pub(crate) fn first_part_oid(oid: Oid) -> Oid {
    if oid >= 0x8000_0000 { oid & !0x7FF } else { oid }
}

/// `format_type`, also for user-defined types.
pub fn format_type(catalog: &Catalog, type_oid: Oid, modifier: i32) -> String {
    types::builtin::format_type(type_oid, modifier)
        .or_else(|| catalog.type_name(type_oid))
        .unwrap_or_else(|| "???".to_owned())
}

/// Returns `pg_type.typcollation` for a type. A domain without its own collation has that of its
/// base type.
pub fn type_collation(catalog: &Catalog, type_oid: Oid) -> Oid {
    if let Some(name) = catalog.user_type(type_oid).and_then(|domain| domain.collation_of("")) {
        return collation_oid(name);
    }
    match functions::type_catalog::base_type(catalog, type_oid) {
        oid::NAME | oid::NAME_ARRAY => 950,
        oid::TEXT
        | oid::CITEXT
        | oid::CITEXT_ARRAY
        | oid::VARCHAR
        | oid::BPCHAR
        | oid::TEXT_ARRAY
        | oid::VARCHAR_ARRAY
        | oid::BPCHAR_ARRAY => 100,
        _ => 0,
    }
}

/// The OID of a collation by its stored name; the default collation if the name is unknown.
pub fn collation_oid(name: &str) -> Oid {
    functions::collations::by_name(name).unwrap_or(functions::collations::DEFAULT)
}
