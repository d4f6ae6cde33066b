//! A snapshot of the catalog as of one timestamp. It is immutable and shared, and a changed copy is
//! cheap to make.

mod bootstrap;
mod encoding;
mod history;
mod lookups;
pub mod own_changes;
mod relation_parts;
mod shared;
mod stored;
mod type_numbers;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use functions::static_tables::StaticTable;
use functions::{BuiltinTypes, CastDef, TypeCatalog, TypeFacts, TypeKind};
use protocol::{TableId, Timestamp};
use rpds::{HashTrieMapSync, RedBlackTreeMapSync, RedBlackTreeSetSync};
use types::{Oid, oid};

pub use self::bootstrap::bootstrap_descriptors;
pub use self::encoding::{descriptor_key, membership_key};
pub use self::stored::needs;
use crate::collations::Collation;
use crate::databases::{DATABASE_OWNER, key_in};
use crate::descriptor::{
    Database, Descriptor, Extension, Relation, RelationKind, Role, Routine, Schema, UserType,
    UserTypeKind,
};
use crate::operators::{Cast, Operator};
use crate::pg_catalog::text_search::TextSearchObject;
use crate::present_access::PresentAccess;
use crate::publications::{Publication, Publications};
use crate::row_security::RowSecurity;
use crate::statistics::ExtendedStatistics;
use crate::subscriptions::Subscription;

/// PostgreSQL's OID of `pg_catalog`.
pub const PG_CATALOG: Oid = 11;
/// The OID of the schema `public`.
pub const PUBLIC: Oid = 2_200;
/// The OID of the schema `information_schema`.
pub const INFORMATION_SCHEMA: Oid = 13_000;
/// The OID of the schema `pg_toast`, which exists only because clients refer to it.
pub const PG_TOAST: Oid = 99;
/// The OID of the schema `sys`, which holds Quorate's own views and functions.
pub const SYS: Oid = 13_001;
/// The schema of the session's temporary objects, which every session names `pg_temp`. Sessions do
/// not see each other's objects, so all use the same OID and name.
pub const TEMPORARY_SCHEMA: Oid = 13_002;
/// The name of the temporary schema in the system catalogs.
const TEMPORARY_SCHEMA_NAME: &str = "pg_temp_1";
/// The initial superuser, `admin`.
pub const BOOTSTRAP_ROLE: Oid = 10;
/// The OID of the initial database, `postgres`.
pub const BOOTSTRAP_DATABASE: Oid = 5;

/// A change to one descriptor.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "most changes are puts")]
pub enum DescriptorChange {
    Put(Descriptor),
    Remove(Oid),
}

impl DescriptorChange {
    pub fn oid(&self) -> Oid {
        match self {
            DescriptorChange::Put(descriptor) => descriptor.oid(),
            DescriptorChange::Remove(oid) => *oid,
        }
    }
}

/// A snapshot of the catalog: all descriptors as of one timestamp, together with the built-in
/// system relations. The maps that grow with the number of tables, types, routines, schemas and
/// roles are persistent data structures, so a clone shares their memory. All catalogs share the
/// built-in relations.
#[derive(Clone, Default)]
pub struct Catalog {
    /// The commit timestamp of the newest descriptor. The running transaction's own changes do not
    /// advance it.
    pub version: Timestamp,
    /// The database that these definitions belong to. Roles and databases are shared by the
    /// cluster.
    pub database: Oid,
    shared: shared::SharedObjects,
    schemas: RedBlackTreeMapSync<Oid, Arc<Schema>>,
    relations: RedBlackTreeMapSync<Oid, Arc<Relation>>,
    types: RedBlackTreeMapSync<Oid, Arc<UserType>>,
    extensions: BTreeMap<Oid, Arc<Extension>>,
    routines: RedBlackTreeMapSync<Oid, Arc<Routine>>,
    routine_names: HashTrieMapSync<String, Vec<Oid>>,
    operators: BTreeMap<Oid, Arc<Operator>>,
    casts: BTreeMap<Oid, Arc<Cast>>,
    /// Maps (source type, target type) to the OID of the user-defined cast between them.
    cast_types: HashMap<(Oid, Oid), Oid>,
    statistics: RedBlackTreeMapSync<Oid, Arc<ExtendedStatistics>>,
    subscriptions: BTreeMap<Oid, Arc<Subscription>>,
    collations: BTreeMap<Oid, Arc<Collation>>,
    text_search: BTreeMap<Oid, Arc<TextSearchObject>>,
    row_security: RedBlackTreeMapSync<Oid, Arc<RowSecurity>>,
    /// Maps a table's OID to the OID of its row-level security descriptor.
    secured_tables: HashTrieMapSync<Oid, Oid>,
    schema_names: HashTrieMapSync<String, Oid>,
    relation_names: HashTrieMapSync<(Oid, String), Oid>,
    parts: relation_parts::RelationParts,
    type_names: HashTrieMapSync<(Oid, String), Oid>,
    /// Maps the OID of an array type to the OID of its element type, for arrays of user-defined
    /// types and of row types.
    array_elements: HashTrieMapSync<Oid, Oid>,
    /// Maps the OID of a row type to the OID of its relation.
    row_types: HashTrieMapSync<Oid, Oid>,
    table_ids: HashTrieMapSync<TableId, Oid>,
    /// Parent and child of each `INHERITS` link.
    inheritance_links: RedBlackTreeSetSync<(Oid, Oid)>,
    /// The objects in the temporary schema.
    temporary: RedBlackTreeSetSync<Oid>,
    lookups: lookups::Lookups,
    history: history::History,
    /// In a changed copy, the history of the committed catalog that its definitions are from.
    base_history: history::History,
    own_changes: own_changes::OwnChanges,
    /// See [`Catalog::definitions_stamp`].
    definitions_stamp: u64,
    pub(crate) publications: Publications,
    pub(crate) present_access: PresentAccess,
    gaps: Arc<stored::Gaps>,
}

impl Descriptor {
    /// The schema that the object is in.
    pub fn schema(&self) -> Option<Oid> {
        match self {
            Descriptor::Relation(relation) => Some(relation.schema),
            Descriptor::Type(user_type) => Some(user_type.schema),
            Descriptor::Extension(extension) => Some(extension.schema),
            Descriptor::Routine(routine) => Some(routine.schema),
            Descriptor::Statistics(statistics) => Some(statistics.schema),
            Descriptor::Collation(collation) => Some(collation.schema),
            Descriptor::TextSearch(object) => Some(object.schema),
            Descriptor::Operator(operator) => Some(operator.schema),
            Descriptor::Database(_)
            | Descriptor::Schema(_)
            | Descriptor::Role(_)
            | Descriptor::Subscription(_)
            | Descriptor::RowSecurity(_)
            | Descriptor::Publication(_)
            | Descriptor::PublicationMember(_)
            | Descriptor::Cast(_) => None,
        }
    }

    /// Whether the object belongs to one session. Such a descriptor is never stored.
    pub fn is_temporary(&self) -> bool {
        self.schema() == Some(TEMPORARY_SCHEMA) || self.oid() == TEMPORARY_SCHEMA
    }

    pub fn oid(&self) -> Oid {
        match self {
            Descriptor::Database(database) => database.oid,
            Descriptor::Schema(schema) => schema.oid,
            Descriptor::Relation(relation) => relation.oid,
            Descriptor::Role(role) => role.oid,
            Descriptor::Subscription(subscription) => subscription.oid,
            Descriptor::Type(user_type) => user_type.oid,
            Descriptor::Extension(extension) => extension.oid,
            Descriptor::Routine(routine) => routine.oid,
            Descriptor::Statistics(statistics) => statistics.oid,
            Descriptor::Collation(collation) => collation.oid,
            Descriptor::TextSearch(object) => object.oid,
            Descriptor::RowSecurity(security) => security.oid,
            Descriptor::Operator(operator) => operator.oid,
            Descriptor::Cast(cast) => cast.oid,
            Descriptor::Publication(publication) => publication.oid,
            Descriptor::PublicationMember(member) => member.oid,
        }
    }
}

fn take<T>(map: &mut RedBlackTreeMapSync<Oid, Arc<T>>, oid: Oid) -> Option<Arc<T>> {
    map.get(&oid).cloned().filter(|_| map.remove_mut(&oid))
}

/// The catalog from which all others are made, so that they share the built-in relations.
static BUILT_IN: StaticTable<Catalog> = StaticTable::new(|| {
    let mut catalog = Catalog { database: BOOTSTRAP_DATABASE, ..Catalog::default() };
    for relation in crate::system_relations() {
        catalog.put(Descriptor::Relation(Box::new(relation)));
    }
    catalog.put(Descriptor::Schema(Schema {
        oid: TEMPORARY_SCHEMA,
        name: TEMPORARY_SCHEMA_NAME.to_owned(),
        owner: BOOTSTRAP_ROLE,
        grants: None,
        comment: None,
        built_ins: Default::default(),
    }));
    catalog.schema_names.insert_mut("pg_temp".to_owned(), TEMPORARY_SCHEMA);
    catalog
});

impl Catalog {
    /// Builds a catalog from `descriptors` and the built-in virtual relations.
    pub fn new(version: Timestamp, descriptors: impl IntoIterator<Item = Descriptor>) -> Catalog {
        let mut catalog = Catalog { version, ..Catalog::clone(&BUILT_IN) };
        for descriptor in descriptors {
            catalog.put(descriptor);
        }
        catalog
    }

    /// This catalog after some changes, as the transaction that makes them sees it.
    pub fn with_changes(&self, changes: &[DescriptorChange]) -> Catalog {
        let mut catalog = Catalog { history: history::History::default(), ..self.clone() };
        catalog.base_history = self.history.or(&self.base_history).clone();
        for change in changes {
            match change {
                DescriptorChange::Put(descriptor) => catalog.put(descriptor.clone()),
                DescriptorChange::Remove(oid) => catalog.remove(*oid),
            }
        }
        catalog
    }

    /// The stored descriptor of `oid`; the system's virtual relations have none.
    pub fn descriptor(&self, oid: Oid) -> Option<Descriptor> {
        if let Some(relation) = self.relations.get(&oid) {
            return (!relation.is_virtual())
                .then(|| Descriptor::Relation(Box::new((**relation).clone())));
        }
        if let Some(schema) = self.schemas.get(&oid) {
            return Some(Descriptor::Schema((**schema).clone()));
        }
        if let Some(role) = self.role(oid) {
            return Some(Descriptor::Role((**role).clone()));
        }
        if let Some(user_type) = self.types.get(&oid) {
            return Some(Descriptor::Type((**user_type).clone()));
        }
        if let Some(extension) = self.extensions.get(&oid) {
            return Some(Descriptor::Extension((**extension).clone()));
        }
        if let Some(routine) = self.routines.get(&oid) {
            return Some(Descriptor::Routine(Box::new((**routine).clone())));
        }
        if let Some(statistics) = self.statistics.get(&oid) {
            return Some(Descriptor::Statistics((**statistics).clone()));
        }
        if let Some(subscription) = self.subscriptions.get(&oid) {
            return Some(Descriptor::Subscription((**subscription).clone()));
        }
        if let Some(operator) = self.operators.get(&oid) {
            return Some(Descriptor::Operator((**operator).clone()));
        }
        if let Some(collation) = self.collations.get(&oid) {
            return Some(Descriptor::Collation((**collation).clone()));
        }
        if let Some(object) = self.text_search.get(&oid) {
            return Some(Descriptor::TextSearch((**object).clone()));
        }
        if let Some(cast) = self.casts.get(&oid) {
            return Some(Descriptor::Cast((**cast).clone()));
        }
        if let Some(security) = self.row_security.get(&oid) {
            return Some(Descriptor::RowSecurity((**security).clone()));
        }
        if let Some(publication) = self.publication(oid) {
            return Some(Descriptor::Publication((**publication).clone()));
        }
        if let Some(member) = self.publications.members.get(&oid) {
            return Some(Descriptor::PublicationMember((**member).clone()));
        }
        self.database_by_oid(oid).map(|database| Descriptor::Database((**database).clone()))
    }

    /// Whether `oid` has a stored descriptor.
    pub fn has_descriptor(&self, oid: Oid) -> bool {
        self.contains(oid) && self.relations.get(&oid).is_none_or(|one| !one.is_virtual())
    }

    /// The key under which the descriptor of `oid` is stored, if it has one.
    pub fn key_of(&self, oid: Oid) -> Option<Bytes> {
        let is_shared = self.shared.lookups.contains(oid);
        let database = if is_shared { BOOTSTRAP_DATABASE } else { self.database };
        self.has_descriptor(oid).then(|| key_in(database, descriptor_key(oid)))
    }

    /// Whether `oid` has a descriptor that belongs to one session.
    pub fn is_temporary(&self, oid: Oid) -> bool {
        oid == TEMPORARY_SCHEMA || self.temporary.contains(&oid)
    }

    /// Two catalogs with the same stamp differ only in roles, databases, relations and their row
    /// security.
    pub fn definitions_stamp(&self) -> u64 {
        self.definitions_stamp
    }

    fn renew_definitions_stamp(&mut self) {
        static LAST: AtomicU64 = AtomicU64::new(0);
        self.definitions_stamp = LAST.fetch_add(1, Ordering::Relaxed) + 1;
    }

    fn remove(&mut self, oid: Oid) {
        self.unlink(oid);
        self.lookups.remove(oid);
    }

    /// Removes a descriptor, but leaves its entries in `lookups`, most of which its next version
    /// keeps.
    fn unlink(&mut self, oid: Oid) {
        if self.shared.lookups.contains(oid) {
            return self.shared.remove(oid);
        }
        if !self.contains(oid) {
            return;
        }
        if !self.relations.contains_key(&oid) && !self.row_security.contains_key(&oid) {
            self.renew_definitions_stamp();
        }
        self.temporary.remove_mut(&oid);
        if let Some(schema) = take(&mut self.schemas, oid) {
            self.schema_names.remove_mut(&schema.name);
        }
        if let Some(user_type) = take(&mut self.types, oid) {
            self.type_names.remove_mut(&(user_type.schema, user_type.name.clone()));
            self.array_elements.remove_mut(&user_type.array_oid);
        }
        if let Some(relation) = take(&mut self.relations, oid) {
            self.relation_names.remove_mut(&(relation.schema, relation.name.clone()));
            self.array_elements.remove_mut(&relation.array_type_oid);
            self.row_types.remove_mut(&relation.type_oid);
            self.table_ids.remove_mut(&relation.table_id);
            for parent in &relation.inheritance.parents {
                self.inheritance_links.remove_mut(&(*parent, oid));
                if let Some(parent) = self.relations.get_mut(parent) {
                    Arc::make_mut(parent).inheritance.children.0.remove(&oid);
                }
            }
            self.parts.unlink(&relation, None);
        }
        self.extensions.remove(&oid);
        take(&mut self.statistics, oid);
        self.subscriptions.remove(&oid);
        self.collations.remove(&oid);
        self.publications.remove(oid);
        self.text_search.remove(&oid);
        self.operators.remove(&oid);
        if let Some(cast) = self.casts.remove(&oid) {
            self.cast_types.remove(&(cast.source, cast.target));
        }
        if let Some(security) = take(&mut self.row_security, oid) {
            self.secured_tables.remove_mut(&security.table);
        }
        if let Some(routine) = take(&mut self.routines, oid)
            && let Some(named) = self.routine_names.get_mut(&routine.name)
        {
            named.retain(|known| *known != oid);
        }
    }

    fn put(&mut self, mut descriptor: Descriptor) {
        let Some(old) = self.relation_with_same_identity(&descriptor) else {
            self.unlink(descriptor.oid());
            return self.link(descriptor);
        };
        self.lookups.put(&mut descriptor);
        if let Descriptor::Relation(new) = descriptor {
            self.replace_relation(&old, *new);
        }
    }

    /// The relation that `descriptor` replaces, if both have the same entries in all maps but those
    /// of their parts.
    fn relation_with_same_identity(&self, descriptor: &Descriptor) -> Option<Arc<Relation>> {
        let Descriptor::Relation(new) = descriptor else { return None };
        let ids = |one: &Relation| {
            (one.schema, one.type_oid, one.array_type_oid, one.table_id, one.is_virtual())
        };
        let old = self.relations.get(&new.oid)?;
        (ids(old) == ids(new)
            && old.name == new.name
            && old.inheritance.parents == new.inheritance.parents)
            .then(|| Arc::clone(old))
    }

    /// Replaces a relation with a version that has the same identity.
    fn replace_relation(&mut self, old: &Relation, mut new: Relation) {
        new.inheritance.children.0.clone_from(&old.inheritance.children.0);
        self.parts.unlink(old, Some(&new));
        self.parts.link(&new, Some(old));
        self.relations.insert_mut(new.oid, Arc::new(new));
    }

    /// Adds a descriptor that is new, or whose earlier version has been unlinked.
    fn link(&mut self, mut descriptor: Descriptor) {
        if !descriptor.is_shared() {
            self.lookups.put(&mut descriptor);
            if !matches!(descriptor, Descriptor::Relation(_) | Descriptor::RowSecurity(_)) {
                self.renew_definitions_stamp();
            }
        }
        if descriptor.schema() == Some(TEMPORARY_SCHEMA) {
            self.temporary.insert_mut(descriptor.oid());
        }
        match descriptor {
            Descriptor::Database(database) => self.shared.add_database(database),
            Descriptor::Schema(schema) => {
                self.schema_names.insert_mut(schema.name.clone(), schema.oid);
                self.schemas.insert_mut(schema.oid, Arc::new(schema));
            }
            Descriptor::Role(role) => self.shared.add_role(role, self.database),
            Descriptor::Type(user_type) => {
                self.type_names
                    .insert_mut((user_type.schema, user_type.name.clone()), user_type.oid);
                self.array_elements.insert_mut(user_type.array_oid, user_type.oid);
                self.types.insert_mut(user_type.oid, Arc::new(user_type));
            }
            Descriptor::Extension(extension) => {
                self.extensions.insert(extension.oid, Arc::new(extension));
            }
            Descriptor::Statistics(statistics) => {
                self.statistics.insert_mut(statistics.oid, Arc::new(statistics));
            }
            Descriptor::Subscription(subscription) => {
                self.subscriptions.insert(subscription.oid, Arc::new(subscription));
            }
            Descriptor::Operator(operator) => {
                self.operators.insert(operator.oid, Arc::new(operator));
            }
            Descriptor::Collation(collation) => {
                self.collations.insert(collation.oid, Arc::new(collation));
            }
            Descriptor::Publication(publication) => {
                self.publications.by_oid.insert(publication.oid, Arc::new(publication));
            }
            Descriptor::PublicationMember(member) => self.publications.put_member(member),
            Descriptor::TextSearch(object) => {
                self.text_search.insert(object.oid, Arc::new(object));
            }
            Descriptor::Cast(cast) => {
                self.cast_types.insert((cast.source, cast.target), cast.oid);
                self.casts.insert(cast.oid, Arc::new(cast));
            }
            Descriptor::RowSecurity(security) => {
                self.secured_tables.insert_mut(security.table, security.oid);
                self.row_security.insert_mut(security.oid, Arc::new(security));
            }
            Descriptor::Routine(routine) => {
                let mut named = self.routine_names.get(&routine.name).cloned().unwrap_or_default();
                named.insert(named.partition_point(|oid| *oid < routine.oid), routine.oid);
                self.routine_names.insert_mut(routine.name.clone(), named);
                self.routines.insert_mut(routine.oid, Arc::from(routine));
            }
            Descriptor::Relation(mut relation) => {
                self.link_inheritance(&mut relation);
                let name = (relation.schema, relation.name.clone());
                self.relation_names.insert_mut(name, relation.oid);
                if relation.type_oid != 0 {
                    self.row_types.insert_mut(relation.type_oid, relation.oid);
                    self.array_elements.insert_mut(relation.array_type_oid, relation.type_oid);
                }
                if !relation.is_virtual() {
                    self.table_ids.insert_mut(relation.table_id, relation.oid);
                }
                self.parts.link(&relation, None);
                self.relations.insert_mut(relation.oid, Arc::from(relation));
            }
        }
    }

    /// Whether any relation in the schema has a constraint with this name.
    pub fn has_constraint_named(&self, schema: Oid, name: &str) -> bool {
        self.parts.constraint_names.contains_key(&(schema, name.to_owned()))
    }

    /// Fills in the relation's list of inheritance children, and adds the relation to the list of
    /// each of its parents.
    fn link_inheritance(&mut self, relation: &mut Relation) {
        let oid = relation.oid;
        let links = self.inheritance_links.range((oid, 0)..=(oid, Oid::MAX));
        relation.inheritance.children.0 = links.map(|link| link.1).collect();
        for parent in &relation.inheritance.parents {
            self.inheritance_links.insert_mut((*parent, oid));
            if let Some(parent) = self.relations.get_mut(parent) {
                Arc::make_mut(parent).inheritance.children.0.insert(oid);
            }
        }
    }

    /// The row-level security descriptor of a table; `None` if row-level security was never
    /// configured for it.
    pub fn row_security(&self, table: Oid) -> Option<&Arc<RowSecurity>> {
        self.row_security.get(self.secured_tables.get(&table)?)
    }

    /// A row-level security descriptor, by its own OID.
    pub fn row_security_by_oid(&self, oid: Oid) -> Option<&Arc<RowSecurity>> {
        self.row_security.get(&oid)
    }

    pub fn all_row_security(&self) -> impl Iterator<Item = &Arc<RowSecurity>> {
        self.row_security.values()
    }

    /// User-defined operators.
    pub fn operators(&self) -> impl Iterator<Item = &Arc<Operator>> {
        self.operators.values()
    }

    pub fn operator(&self, oid: Oid) -> Option<&Arc<Operator>> {
        self.operators.get(&oid)
    }

    /// User-defined casts.
    pub fn casts(&self) -> impl Iterator<Item = &Arc<Cast>> {
        self.casts.values()
    }

    pub fn cast(&self, oid: Oid) -> Option<&Arc<Cast>> {
        self.casts.get(&oid)
    }

    pub fn cast_between(&self, source: Oid, target: Oid) -> Option<&Arc<Cast>> {
        self.casts.get(self.cast_types.get(&(source, target))?)
    }

    /// User-defined collations.
    pub fn collations(&self) -> impl Iterator<Item = &Arc<Collation>> {
        self.collations.values()
    }

    pub fn collation(&self, oid: Oid) -> Option<&Arc<Collation>> {
        self.collations.get(&oid)
    }

    pub fn has_publications(&self) -> bool {
        !self.publications.by_oid.is_empty()
    }

    pub fn publications(&self) -> impl Iterator<Item = &Arc<Publication>> {
        self.publications.by_oid.values()
    }

    pub fn publication(&self, oid: Oid) -> Option<&Arc<Publication>> {
        self.publications.by_oid.get(&oid)
    }

    pub fn publication_by_name(&self, name: &str) -> Option<&Arc<Publication>> {
        self.publications().find(|publication| publication.name == name)
    }

    pub fn subscriptions(&self) -> impl Iterator<Item = &Arc<Subscription>> {
        self.subscriptions.values()
    }

    pub fn subscription(&self, oid: Oid) -> Option<&Arc<Subscription>> {
        self.subscriptions.get(&oid)
    }

    pub fn extended_statistics(&self) -> impl Iterator<Item = &Arc<ExtendedStatistics>> {
        self.statistics.values()
    }

    pub fn statistics(&self, oid: Oid) -> Option<&Arc<ExtendedStatistics>> {
        self.statistics.get(&oid)
    }

    pub fn statistics_by_name(&self, schema: Oid, name: &str) -> Option<&Arc<ExtendedStatistics>> {
        self.statistics.values().find(|known| known.schema == schema && known.name == name)
    }

    /// User-defined text search configurations and dictionaries.
    pub fn text_search_objects(&self) -> impl Iterator<Item = &Arc<TextSearchObject>> {
        self.text_search.values()
    }

    pub fn text_search_object(&self, oid: Oid) -> Option<&Arc<TextSearchObject>> {
        self.text_search.get(&oid)
    }

    pub fn databases(&self) -> impl Iterator<Item = &Arc<Database>> {
        self.shared.databases.values()
    }

    pub fn database_by_oid(&self, oid: Oid) -> Option<&Arc<Database>> {
        self.shared.databases.get(&oid)
    }

    /// The database that this catalog describes.
    pub fn own_database(&self) -> Option<&Arc<Database>> {
        self.database_by_oid(self.database)
    }

    /// Resolves `pg_database_owner` to the owner of the database. Other roles are returned
    /// unchanged.
    pub fn resolve_database_owner(&self, role: Oid) -> Oid {
        match (role, self.own_database()) {
            (DATABASE_OWNER, Some(database)) => database.owner,
            _ => role,
        }
    }

    pub fn database_by_name(&self, name: &str) -> Option<&Arc<Database>> {
        self.database_by_oid(*self.shared.database_names.get(name)?)
    }

    /// All schemas. The temporary schema is included only if it has objects.
    pub fn schemas(&self) -> impl Iterator<Item = &Arc<Schema>> {
        let is_shown =
            |schema: &&Arc<Schema>| schema.oid != TEMPORARY_SCHEMA || !self.temporary.is_empty();
        self.schemas.values().filter(is_shown)
    }

    /// The session's temporary objects.
    pub fn temporary_objects(&self) -> impl Iterator<Item = Descriptor> {
        self.temporary.iter().filter_map(|oid| self.descriptor(*oid))
    }

    pub fn has_temporary_objects(&self) -> bool {
        !self.temporary.is_empty()
    }

    /// The schemas in which an unqualified relation or type is looked up. The temporary schema and
    /// `pg_catalog` come first unless the search path lists them.
    pub fn complete_path(&self, search_path: &[Oid]) -> Vec<Oid> {
        let mut path = Vec::with_capacity(search_path.len() + 2);
        if self.has_temporary_objects() && !search_path.contains(&TEMPORARY_SCHEMA) {
            path.push(TEMPORARY_SCHEMA);
        }
        if !search_path.contains(&PG_CATALOG) {
            path.push(PG_CATALOG);
        }
        path.extend_from_slice(search_path);
        path
    }

    pub fn schema(&self, oid: Oid) -> Option<&Arc<Schema>> {
        self.schemas.get(&oid)
    }

    pub fn schema_by_name(&self, name: &str) -> Option<&Arc<Schema>> {
        self.schemas.get(self.schema_names.get(name)?)
    }

    pub fn relations(&self) -> impl Iterator<Item = &Arc<Relation>> {
        self.relations.values()
    }

    /// The numbers of schemas, relations, types and routines.
    pub(crate) fn counts(&self) -> [usize; 4] {
        [self.schemas.size(), self.relations.size(), self.types.size(), self.routines.size()]
    }

    pub fn relation(&self, oid: Oid) -> Option<&Arc<Relation>> {
        self.relations.get(&oid)
    }

    pub fn relation_by_name(&self, schema: Oid, name: &str) -> Option<&Arc<Relation>> {
        self.relations.get(self.relation_names.get(&(schema, name.to_owned()))?)
    }

    pub fn relation_of_table(&self, table: TableId) -> Option<&Arc<Relation>> {
        self.relations.get(self.table_ids.get(&table)?)
    }

    /// The table that an index belongs to, and the index's oid.
    pub fn index_by_name(&self, schema: Oid, name: &str) -> Option<(&Arc<Relation>, Oid)> {
        let (table, index) = self.parts.index_names.get(&(schema, name.to_owned()))?;
        Some((self.relations.get(table)?, *index))
    }

    /// The table that owns the index.
    pub fn table_of_index(&self, index: Oid) -> Option<&Arc<Relation>> {
        self.relations.get(self.parts.index_owners.get(&index)?)
    }

    /// Whether a relation or an index of that name exists in the schema.
    pub fn relation_name_taken(&self, schema: Oid, name: &str) -> bool {
        let key = (schema, name.to_owned());
        self.relation_names.contains_key(&key) || self.parts.index_names.contains_key(&key)
    }

    pub fn roles(&self) -> impl Iterator<Item = &Arc<Role>> {
        self.shared.roles()
    }

    pub fn role(&self, oid: Oid) -> Option<&Arc<Role>> {
        self.shared.role(oid)
    }

    pub fn role_by_name(&self, name: &str) -> Option<&Arc<Role>> {
        self.role(*self.shared.role_names.get(name)?)
    }

    pub fn user_types(&self) -> impl Iterator<Item = &Arc<UserType>> {
        self.types.values()
    }

    pub fn user_type(&self, oid: Oid) -> Option<&Arc<UserType>> {
        // Check the stack depth and cancellation here, because every recursion over nested types
        // calls this function.
        limits::check();
        self.types.get(&oid)
    }

    pub fn user_type_by_name(&self, schema: Oid, name: &str) -> Option<&Arc<UserType>> {
        self.types.get(self.type_names.get(&(schema, name.to_owned()))?)
    }

    /// The relation whose rows have this type.
    pub fn relation_of_row_type(&self, type_oid: Oid) -> Option<&Arc<Relation>> {
        self.relations.get(self.row_types.get(&type_oid)?)
    }

    pub fn extensions(&self) -> impl Iterator<Item = &Arc<Extension>> {
        self.extensions.values()
    }

    /// Whether the extension was created in this schema.
    pub fn has_extension(&self, schema: &str, extension: &str) -> bool {
        self.extensions().any(|known| {
            known.name == extension
                && self.schema(known.schema).is_some_and(|found| found.name == schema)
        })
    }

    pub fn routines(&self) -> impl Iterator<Item = &Arc<Routine>> {
        self.routines.values()
    }

    pub fn routine(&self, oid: Oid) -> Option<&Arc<Routine>> {
        self.routines.get(&oid)
    }

    /// All overloads of a name in a schema.
    pub fn routines_named(&self, schema: Oid, name: &str) -> Vec<&Arc<Routine>> {
        let named = self.routine_names.get(name).into_iter().flatten();
        named
            .filter_map(|oid| self.routines.get(oid))
            .filter(|routine| routine.schema == schema)
            .collect()
    }

    /// Whether `role` is `member_of` or a member of it, directly or through others.
    pub fn is_member(&self, role: Oid, member_of: Oid) -> bool {
        let member_of = self.resolve_database_owner(member_of);
        role == member_of || self.memberships(role).contains(&member_of)
    }

    /// `role` itself, and all roles that it is a direct or indirect member of.
    pub fn memberships(&self, role: Oid) -> Vec<Oid> {
        let mut seen = vec![role];
        let mut next = 0;
        while let Some(current) = seen.get(next).copied() {
            next += 1;
            if let Some(role) = self.role(current) {
                for membership in &role.member_of {
                    if !seen.contains(&membership.role) {
                        seen.push(membership.role);
                    }
                }
            }
        }
        seen
    }
}

/// The row types of relations count as composite types, so that users can name them.
impl TypeCatalog for Catalog {
    fn facts(&self, type_oid: Oid) -> Option<TypeFacts> {
        if let Some(facts) = BuiltinTypes.facts(type_oid) {
            return Some(facts);
        }
        let facts_of = |kind, category, array, element, base| TypeFacts {
            category,
            preferred: false,
            element,
            array,
            kind,
            base,
        };
        if let Some(user_type) = self.types.get(&type_oid) {
            return Some(match &user_type.kind {
                UserTypeKind::Enum(_) => facts_of(TypeKind::Enum, 'E', user_type.array_oid, 0, 0),
                UserTypeKind::Composite(_) => {
                    facts_of(TypeKind::Composite, 'C', user_type.array_oid, 0, 0)
                }
                UserTypeKind::Range(_) => facts_of(TypeKind::Range, 'R', user_type.array_oid, 0, 0),
                UserTypeKind::Multirange { .. } => {
                    facts_of(TypeKind::Multirange, 'R', user_type.array_oid, 0, 0)
                }
                UserTypeKind::Domain { base, .. } => {
                    let category = self.facts(*base).map_or('U', |facts| facts.category);
                    facts_of(TypeKind::Domain, category, user_type.array_oid, 0, *base)
                }
            });
        }
        if let Some(element) = self.array_elements.get(&type_oid) {
            return Some(facts_of(TypeKind::Base, 'A', 0, *element, 0));
        }
        let relation = self.relations.get(self.row_types.get(&type_oid)?)?;
        Some(facts_of(TypeKind::Composite, 'C', relation.array_type_oid, 0, 0))
    }

    fn range_row(&self, type_oid: Oid) -> Option<(Oid, Oid, Oid)> {
        if type_oid < oid::FIRST_USER_OID {
            return BuiltinTypes.range_row(type_oid);
        }
        let found = crate::ranges::range_type(self, type_oid)?;
        Some((found.range, found.element, found.multirange))
    }

    fn routine_schema(&self, routine: Oid) -> Option<Oid> {
        self.routine(routine).map(|routine| routine.schema)
    }

    fn is_installed(&self, extension: &str) -> bool {
        self.extensions().any(|known| known.name == extension)
    }

    fn user_defined_cast(&self, source: Oid, target: Oid) -> Option<CastDef> {
        if let Some(cast) = crate::ranges::cast(self, source, target) {
            return Some(cast);
        }
        crate::operators::cast_definition(self, self.cast_between(source, target)?)
    }

    fn type_name(&self, type_oid: Oid) -> Option<String> {
        if let Some(name) = BuiltinTypes.type_name(type_oid) {
            return Some(name);
        }
        let qualified = |schema: Oid, name: &str| match self.schemas.get(&schema) {
            Some(schema) if schema.oid != PUBLIC && schema.oid != PG_CATALOG => {
                format!(
                    "{}.{}",
                    crate::quote_identifier(&schema.name),
                    crate::quote_identifier(name)
                )
            }
            _ => crate::quote_identifier(name),
        };
        if let Some(user_type) = self.types.get(&type_oid) {
            return Some(qualified(user_type.schema, &user_type.name));
        }
        if let Some(element) = self.array_elements.get(&type_oid) {
            return Some(format!("{}[]", self.type_name(*element)?));
        }
        let relation = self.relations.get(self.row_types.get(&type_oid)?)?;
        Some(qualified(relation.schema, &relation.name))
    }
}

/// Whether relations of this kind have rows in storage.
pub fn is_stored(kind: RelationKind) -> bool {
    matches!(kind, RelationKind::Table | RelationKind::MaterializedView)
}
