//! Descriptors: the stored records of catalog objects.

use functions::collations::KeyFormat;
use protocol::TableId;
use serde::{Deserialize, Serialize};
use types::Oid;

use crate::sort_keys::StoredIndexColumn;

/// An attribute number as PostgreSQL counts: 1 is the first column; dropped columns keep theirs.
pub type AttributeNumber = i16;

/// A stored catalog object. Each is one row, whose key is the object's OID. The row's value is a
/// version byte followed by the `postcard` encoding of this enum. New fields may be added at the
/// end of a struct if their defaults encode as zeros (`false`, `None`, an empty list); see
/// [`Descriptor::decode`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Descriptor {
    Database(Database),
    Schema(Schema),
    Relation(Box<Relation>),
    Role(Role),
    Type(UserType),
    Extension(Extension),
    Routine(Box<Routine>),
    Statistics(crate::statistics::ExtendedStatistics),
    RowSecurity(crate::row_security::RowSecurity),
    Operator(crate::operators::Operator),
    Cast(crate::operators::Cast),
    TextSearch(crate::pg_catalog::text_search::TextSearchObject),
    Collation(crate::collations::Collation),
    Publication(crate::publications::Publication),
    PublicationMember(crate::publications::Member),
    Subscription(crate::subscriptions::Subscription),
}

/// The privileges that one role has granted to another: PostgreSQL's `aclitem`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The role that receives the privileges; 0 is PUBLIC.
    pub grantee: Oid,
    pub grantor: Oid,
    /// One letter per privilege, as in PostgreSQL (`arwdDxtXUCTc`). `grantable` lists the
    /// privileges that were granted WITH GRANT OPTION.
    pub privileges: String,
    pub grantable: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
    pub oid: Oid,
    pub name: String,
    pub owner: Oid,
    pub grants: Option<Vec<Grant>>,
    pub comment: Option<String>,
    /// `ALTER DATABASE … SET`.
    pub settings: Vec<(String, String)>,
    /// The maximum number of concurrent sessions on one node.
    pub connection_limit: Option<u32>,
    pub is_template: bool,
    pub refuses_connections: bool,
    /// `ALTER ROLE … IN DATABASE … SET`, by role.
    pub role_settings: Vec<(Oid, Vec<(String, String)>)>,
    /// LC_COLLATE and LC_CTYPE; `None` is C.UTF-8.
    pub collate: Option<String>,
    pub ctype: Option<String>,
    /// The BCP 47 tag of the default sort order; `None` sorts by bytes.
    pub locale: Option<String>,
    /// Whether the locale provider is `icu`. Otherwise `locale` follows from LC_COLLATE.
    pub is_icu: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    pub oid: Oid,
    pub name: String,
    pub owner: Oid,
    pub grants: Option<Vec<Grant>>,
    pub comment: Option<String>,
    /// Empty except in `pg_catalog`.
    pub built_ins: crate::built_in_functions::Changes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extension {
    pub oid: Oid,
    pub name: String,
    pub schema: Oid,
    pub version: String,
    pub comment: Option<String>,
    /// `None` for a built-in extension.
    pub sql: Option<crate::extensions::SqlExtension>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    pub oid: Oid,
    pub name: String,
    pub superuser: bool,
    pub inherit: bool,
    pub create_role: bool,
    pub create_database: bool,
    pub login: bool,
    pub replication: bool,
    pub bypass_row_security: bool,
    pub connection_limit: i32,
    /// `SCRAM-SHA-256$iterations:salt$stored:server`, as PostgreSQL stores it; never the password.
    pub verifier: Option<String>,
    /// When the password expires, in microseconds since 2000-01-01 UTC.
    pub valid_until: Option<i64>,
    pub member_of: Vec<Membership>,
    /// `ALTER ROLE … SET`.
    pub settings: Vec<(String, String)>,
    /// The role's `ALTER DEFAULT PRIVILEGES` entries for the current database.
    pub default_privileges: Vec<DefaultPrivileges>,
    pub comment: Option<String>,
    /// The role's `ALTER DEFAULT PRIVILEGES` entries for all other databases, by database OID.
    pub default_privileges_elsewhere: Vec<(Oid, Vec<DefaultPrivileges>)>,
    /// Whether administering this role requires the ADMIN option on it. False for a role whose
    /// creator is not recorded: any role with CREATEROLE may administer it.
    pub requires_admin_option: bool,
}

/// ALTER DEFAULT PRIVILEGES: the grants that new objects receive, for one creating role and one
/// kind of object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultPrivileges {
    pub oid: Oid,
    /// The kind of object that the defaults apply to: `r` table or view, `S` sequence, `f`
    /// function, `n` schema.
    pub kind: char,
    /// The schema that these defaults apply to, or 0 for all schemas. Defaults for all schemas
    /// replace the built-in default privileges. Defaults for one schema are added to those for all
    /// schemas.
    pub schema: Oid,
    pub grants: Vec<Grant>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub role: Oid,
    pub grantor: Oid,
    pub admin: bool,
    pub inherit: bool,
    pub set: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserType {
    pub oid: Oid,
    pub array_oid: Oid,
    pub name: String,
    pub schema: Oid,
    pub owner: Oid,
    pub kind: UserTypeKind,
    pub comment: Option<String>,
    pub grants: Option<Vec<Grant>>,
    /// The `COLLATE` clauses of a composite type's fields, by field name. A domain's collation is
    /// stored under the empty name. For a range type, see [`crate::ranges::COLLATION_PART`].
    pub collations: Vec<(String, String)>,
    /// The names of a domain's NOT VALID constraints.
    pub unvalidated: Vec<String>,
    /// Comments on a domain's constraints or a composite type's fields, by name.
    pub part_comments: Vec<(String, String)>,
}

impl UserType {
    /// Renames a constraint or field in `unvalidated` and `part_comments`. If `new` is `None`,
    /// removes its entries instead.
    pub fn rename_part(&mut self, old: &str, new: Option<&str>) {
        let keep = |name: &mut String| name != old || new.map(|new| new.clone_into(name)).is_some();
        self.unvalidated.retain_mut(keep);
        self.part_comments.retain_mut(|(name, _)| keep(name));
    }

    /// The declared collation of a composite type's field. For a domain, pass the empty name to get
    /// the domain's collation.
    pub fn collation_of(&self, field: &str) -> Option<&str> {
        self.collations.iter().find(|(of, _)| of == field).map(|(_, name)| name.as_str())
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum UserTypeKind {
    /// Labels with their sort position.
    Enum(Vec<(String, f32)>),
    Domain {
        base: Oid,
        modifier: i32,
        not_null: bool,
        default: Option<String>,
        checks: Vec<(String, String)>,
    },
    Composite(Vec<(String, Oid, i32)>),
    Range(RangeParts),
    /// The multirange type that was created with a range type.
    Multirange {
        range: Oid,
    },
}

/// The options of CREATE TYPE … AS RANGE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeParts {
    pub subtype: Oid,
    pub multirange: Oid,
    /// This and `difference` are only stored for `pg_range`; they have no effect.
    pub operator_class: Oid,
    pub collation: Oid,
    pub difference: Oid,
}

/// The kind of a relation, as in `pg_class.relkind`. Indexes are part of their table's descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RelationKind {
    Table,
    View,
    MaterializedView,
    Sequence,
    /// A relation whose rows are computed on demand and never stored, such as those of
    /// `pg_catalog`.
    Virtual,
    /// A system relation whose rows are computed on demand, and that is shown to clients as a view.
    VirtualView,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Relation {
    pub oid: Oid,
    /// The relation's row type.
    pub type_oid: Oid,
    pub array_type_oid: Oid,
    pub name: String,
    pub schema: Oid,
    pub owner: Oid,
    pub kind: RelationKind,
    /// The key prefix of the relation's rows. TRUNCATE and table rewrites assign a new one.
    pub table_id: TableId,
    /// In order of attribute number, dropped ones included: `columns[n - 1]` has number n.
    pub columns: Vec<Column>,
    /// The primary key's index comes first if there is one.
    pub indexes: Vec<Index>,
    /// The number for the next index.
    pub next_index: u16,
    pub constraints: Vec<Constraint>,
    pub view: Option<View>,
    pub sequence: Option<Sequence>,
    pub grants: Option<Vec<Grant>>,
    pub comment: Option<String>,
    /// `WITH (…)` options.
    pub options: Vec<(String, String)>,
    /// The relations with a foreign key that references this one.
    pub referenced_by: Vec<Oid>,
    /// The relation's triggers, sorted by name.
    pub triggers: Vec<crate::triggers::Trigger>,
    /// The ON COMMIT action of a temporary table.
    pub on_commit: OnCommit,
    /// Set for a partitioned table, which has no rows of its own.
    pub partitioning: Option<crate::partitions::Partitioning>,
    pub partition: Option<crate::partitions::Partition>,
    /// The table's partitions, in the order in which they were attached.
    pub partitions: Vec<Oid>,
    /// While a table rewrite replaces the rows, writers wait until this time or until the table's
    /// definition changes. The time is in microseconds since 2000-01-01 UTC, and 0 means no wait.
    /// Correctness does not depend on the wait.
    pub writers_wait_until: i64,
    pub marks: Marks,
    pub inheritance: crate::inheritance::Inheritance,
    /// The composite type of a typed table, or 0.
    pub of_type: Oid,
    /// `ALTER INDEX … SET STATISTICS`: index, column number and target.
    pub index_statistics: Vec<(Oid, AttributeNumber, i32)>,
    /// `DISABLE TRIGGER ALL`: writes to this table neither check foreign keys nor run their
    /// actions.
    pub foreign_keys_disabled: bool,
    pub index_builds: Vec<crate::bound::IndexBuild>,
    pub not_null_names: Vec<NotNullName>,
}

/// The name that was given to a column's NOT NULL constraint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotNullName {
    pub column: AttributeNumber,
    pub name: String,
    /// Whether it was declared as a table constraint, which PostgreSQL 16 does not accept.
    pub is_table_constraint: bool,
}

/// Properties of a relation that do not affect how its rows are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks {
    /// A materialized view that was created or refreshed WITH NO DATA, and cannot be read.
    pub unpopulated: bool,
    /// The table was declared UNLOGGED. Its rows are durable all the same.
    pub unlogged: bool,
    /// The index that CLUSTER ON named, or 0. Rows stay in the order of the primary key.
    pub clustered_on: Oid,
    pub replica_identity: ReplicaIdentity,
}

/// `REPLICA IDENTITY`; see [`crate::publications::identity`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaIdentity {
    /// The primary key.
    #[default]
    Default,
    Nothing,
    Full,
    Index(Oid),
}

/// `ON COMMIT …` of a temporary table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnCommit {
    #[default]
    PreserveRows,
    DeleteRows,
    Drop,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Column {
    pub number: AttributeNumber,
    pub name: String,
    pub type_oid: Oid,
    pub modifier: i32,
    pub not_null: bool,
    pub dropped: bool,
    /// The default or generation expression. All stored expressions have the format of
    /// [`crate::bound`].
    pub default: Option<String>,
    /// The value for rows that were written before the column was added, encoded by
    /// `encoding::spill`.
    pub missing: Option<Vec<u8>>,
    pub generated: Generated,
    /// The sequence behind `serial` or identity.
    pub owned_sequence: Option<Oid>,
    pub collation: Option<String>,
    pub grants: Option<Vec<Grant>>,
    pub comment: Option<String>,
    pub storage: Option<char>,
    pub statistics_target: Option<i32>,
    /// `attoptions`, in the order in which they were set.
    pub options: Vec<(String, String)>,
}

/// The column option that turns increments into deltas, which do not conflict.
pub const MERGE: (&str, &str) = ("merge", "delta");

impl Column {
    /// `GENERATED ALWAYS AS (…)`, stored or not.
    pub fn is_generated(&self) -> bool {
        matches!(self.generated, Generated::Stored | Generated::Virtual)
    }

    /// Whether `SET n = n + x` adds to the column's value at commit, instead of conflicting with
    /// other writers.
    pub fn merges_deltas(&self) -> bool {
        self.options.iter().any(|(name, value)| (name.as_str(), value.as_str()) == MERGE)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Generated {
    No,
    Stored,
    IdentityAlways,
    IdentityByDefault,
    /// Computed on every read. Stored rows have NULL in its place.
    Virtual,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    pub oid: Oid,
    pub name: String,
    /// The index's number within its table, stored in the two bytes after the table id in each of
    /// its keys. Index number 1 holds the table's rows.
    pub number: u16,
    pub columns: Vec<IndexColumn>,
    /// Attribute numbers of INCLUDE columns.
    pub include: Vec<AttributeNumber>,
    /// Whether duplicate keys are rejected immediately. This is false for a deferrable UNIQUE or
    /// PRIMARY KEY constraint; see [`Relation::is_key`].
    pub unique: bool,
    pub nulls_not_distinct: bool,
    /// The rows are stored in this index's order: its key is the row's key.
    pub primary: bool,
    /// A partial index's condition.
    pub predicate: Option<String>,
    pub state: IndexState,
    pub method: String,
    pub comment: Option<String>,
    pub options: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexState {
    /// Maintained by writes, but not yet used by queries.
    Building,
    Valid,
    /// The build failed. Maintained by writes, but never used by queries.
    Invalid,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredIndexColumn", into = "StoredIndexColumn")]
pub struct IndexColumn {
    pub key: IndexKey,
    pub descending: bool,
    pub nulls_first: bool,
    pub collation: Option<String>,
    pub operator_class: Option<String>,
    /// Set if the sort keys of the values are stored and compared in their place. Only this field
    /// tells the order: a key without it is in byte order under any collation.
    pub sort_key: Option<KeyFormat>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexKey {
    Column(AttributeNumber),
    Expression { sql: String, type_oid: Oid, modifier: i32 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraint {
    pub oid: Oid,
    pub name: String,
    pub kind: ConstraintKind,
    pub validated: bool,
    pub deferrable: bool,
    pub initially_deferred: bool,
    pub comment: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConstraintKind {
    Check { sql: String, columns: Vec<AttributeNumber>, no_inherit: bool },
    PrimaryKey { index: Oid },
    Unique { index: Oid },
    ForeignKey(ForeignKey),
    Exclude(Exclusion),
}

/// An exclusion constraint (`EXCLUDE USING …`). It forbids any two rows for which all of its
/// operators return true.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exclusion {
    /// The index that enforces the constraint. The columns that are compared for equality come
    /// first in it.
    pub index: Oid,
    /// One pair per element of the constraint, in the order of the `EXCLUDE` clause. A pair holds
    /// the element's position among the index's columns, and the element's operator.
    pub elements: Vec<(u16, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    pub columns: Vec<AttributeNumber>,
    pub parent: Oid,
    pub parent_columns: Vec<AttributeNumber>,
    /// The parent's unique index that the key refers to.
    pub parent_index: Oid,
    pub match_full: bool,
    pub on_delete: ReferentialAction,
    pub on_update: ReferentialAction,
    /// The columns in `ON DELETE SET NULL (columns)` or `SET DEFAULT (columns)`. If empty, all
    /// columns of the foreign key are set.
    pub delete_set_columns: Vec<AttributeNumber>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReferentialAction {
    NoAction,
    Restrict,
    Cascade,
    SetNull,
    SetDefault,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The view's query, in the stored format of [`crate::bound`].
    pub query: String,
    pub check_option: Option<String>,
    pub security_barrier: bool,
    pub security_invoker: bool,
    /// The relations that the view reads, for dependencies.
    pub depends_on: Vec<Oid>,
    /// The columns that can be written through the view; empty if it is not updatable.
    pub updatable: Vec<AttributeNumber>,
}

/// The entry in [`Relation::options`] of a sequence with the option ORDER.
const ORDERED: &str = "ordered";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence {
    pub type_oid: Oid,
    pub start: i64,
    pub increment: i64,
    pub minimum: i64,
    pub maximum: i64,
    pub cache: i64,
    pub cycle: bool,
    /// The table and column that own the sequence.
    pub owned_by: Option<(Oid, AttributeNumber)>,
    /// Incremented by ALTER SEQUENCE, so that nodes drop their cached blocks of values.
    pub generation: u64,
}

/// A function, procedure or aggregate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Routine {
    pub oid: Oid,
    pub name: String,
    pub schema: Oid,
    pub owner: Oid,
    pub procedure: bool,
    /// `sql` or `plpgsql`.
    pub language: String,
    pub body: String,
    /// How a SQL-standard body was written: `r` for `RETURN …`, `a` for `BEGIN ATOMIC … END`.
    /// `None` if the body is a string.
    pub standard_body: Option<char>,
    pub arguments: Vec<RoutineArgument>,
    pub result: Oid,
    pub returns_set: bool,
    pub strict: bool,
    /// As in `pg_proc.provolatile`: `i`, `s`, `v`.
    pub volatility: char,
    pub security_definer: bool,
    pub leakproof: bool,
    /// As in `pg_proc.proparallel`: `s`, `r`, `u`.
    pub parallel: char,
    pub cost: f32,
    pub rows: f32,
    /// The relations and functions that a SQL-standard body (`RETURN` or `BEGIN ATOMIC`) uses.
    pub depends_on: Vec<Oid>,
    /// `SET` clauses.
    pub settings: Vec<(String, String)>,
    pub grants: Option<Vec<Grant>>,
    pub comment: Option<String>,
    /// Set for an aggregate, which has no body.
    pub aggregate: Option<Box<AggregateParts>>,
}

/// The definition of an aggregate, as in `pg_aggregate`. Absent functions and operators are 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AggregateParts {
    pub transition: Oid,
    pub state: Oid,
    pub state_bytes: i32,
    /// The initial state as text; `None` is NULL.
    pub initial: Option<String>,
    pub finish: Oid,
    pub finish_extra: bool,
    /// The aggregate's FINALFUNC_MODIFY: `r` read only, `s` shareable, `w` read and write.
    pub finish_modify: char,
    pub combine: Oid,
    pub serialize: Oid,
    pub deserialize: Oid,
    pub sort_operator: Oid,
    /// The aggregate's moving-aggregate options, such as MSFUNC. They are only stored and
    /// displayed. A window aggregate always uses the ordinary transition and final functions.
    pub moving: Option<MovingParts>,
    /// The number of direct arguments of an ordered-set aggregate; `None` for other aggregates.
    pub direct: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovingParts {
    pub transition: Oid,
    pub inverse: Oid,
    pub state: Oid,
    pub state_bytes: i32,
    pub initial: Option<String>,
    pub finish: Oid,
    pub finish_extra: bool,
    pub finish_modify: char,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RoutineArgument {
    /// Empty for an unnamed argument.
    pub name: String,
    /// As in `pg_proc.proargmodes`: `i`, `o`, `b`, `v`, `t`.
    pub mode: char,
    pub type_oid: Oid,
    /// The argument's default expression, in the stored format of [`crate::bound`].
    pub default: Option<String>,
}

impl AggregateParts {
    /// The OIDs of all support functions.
    pub fn functions(&self) -> impl Iterator<Item = Oid> {
        let moving =
            self.moving.iter().flat_map(|parts| [parts.transition, parts.inverse, parts.finish]);
        [self.transition, self.finish, self.combine, self.serialize, self.deserialize]
            .into_iter()
            .chain(moving)
            .filter(|function| *function != 0)
    }
}

impl Routine {
    /// The word for this kind of routine in messages.
    pub fn kind_word(&self) -> &'static str {
        match (self.procedure, &self.aggregate) {
            (true, _) => "procedure",
            (false, Some(_)) => "aggregate",
            (false, None) => "function",
        }
    }

    /// The IN, INOUT and VARIADIC arguments.
    pub fn inputs(&self) -> impl Iterator<Item = &RoutineArgument> {
        self.arguments.iter().filter(|argument| matches!(argument.mode, 'i' | 'b' | 'v'))
    }

    /// The OUT, INOUT and TABLE arguments.
    pub fn outputs(&self) -> impl Iterator<Item = &RoutineArgument> {
        self.arguments.iter().filter(|argument| matches!(argument.mode, 'o' | 'b' | 't'))
    }

    pub fn input_types(&self) -> Vec<Oid> {
        self.inputs().map(|argument| argument.type_oid).collect()
    }
}

/// How a vector index stores its entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VectorLayout {
    /// Entries hold only row keys. Writers maintain such an index, but queries do not use it. The
    /// `migration` crate rebuilds it.
    KeysOnly,
    /// Entries hold quantized vectors, and the lists never change: `ivfflat`.
    Fixed,
    /// Entries hold quantized vectors, and a background job splits the lists: `hnsw`.
    Growing,
}

impl Index {
    /// A `gist`, `spgist` or `brin` index that is stored as an inverted index has this prefix in
    /// its `method`. A `gin` index is always inverted and has no prefix.
    pub const INVERTED: &str = "inverted ";

    /// A vector index whose entries hold quantized vectors has this prefix in its `method`.
    pub const QUANTIZED: &str = "quantized ";

    /// The name of an index that is built to replace the entries of a [`VectorLayout::KeysOnly`]
    /// index is this prefix, followed by the OID of that index.
    pub const REPLACEMENT: &str = "quorate_rebuild_";

    /// The `method` of a `hash` index that stores a digest in place of a long value.
    pub const HASH_OF_DIGESTS: &str = "hash of digests";

    /// The method as SQL names it.
    pub fn access_method(&self) -> &str {
        match self.method.as_str() {
            Index::HASH_OF_DIGESTS => "hash",
            method => {
                method.trim_start_matches(Index::INVERTED).trim_start_matches(Index::QUANTIZED)
            }
        }
    }

    /// Whether this is an inverted index, in which a row has one entry for each element of its
    /// indexed values.
    pub fn is_inverted(&self) -> bool {
        self.method == "gin" || self.method.starts_with(Index::INVERTED)
    }

    /// The operator class of a column of a `gin`, `gist`, `spgist` or `brin` index.
    pub fn listed_class(
        &self,
        column: &IndexColumn,
    ) -> Option<&'static functions::inverted::OperatorClass> {
        functions::inverted::OperatorClass::named(
            self.access_method(),
            column.operator_class.as_ref()?,
        )
    }

    /// Whether the index supports range scans in the order of its columns.
    pub fn is_ordered(&self) -> bool {
        self.access_method() != "hash" && !self.is_inverted() && !self.is_vector()
    }

    /// Whether it is a nearest-neighbour index: `USING ivfflat` or `USING hnsw`.
    pub fn is_vector(&self) -> bool {
        matches!(self.access_method(), "ivfflat" | "hnsw")
    }

    /// How a vector index stores its entries.
    pub fn vector_layout(&self) -> Option<VectorLayout> {
        match (self.method.starts_with(Index::QUANTIZED), self.access_method()) {
            (false, "ivfflat" | "hnsw") => Some(VectorLayout::KeysOnly),
            (true, "ivfflat") => Some(VectorLayout::Fixed),
            (true, "hnsw") => Some(VectorLayout::Growing),
            _ => None,
        }
    }

    /// Gives a vector index that is about to be built a layout with quantized vectors.
    pub fn quantize(&mut self) {
        if self.vector_layout() == Some(VectorLayout::KeysOnly) {
            self.method.insert_str(0, Index::QUANTIZED);
        }
    }

    /// The OID of the index whose [replacement](Index::REPLACEMENT) this is.
    pub fn replaced_oid(&self) -> Option<Oid> {
        let digits = self.name.strip_prefix(Index::REPLACEMENT)?;
        if self.method.starts_with(Index::QUANTIZED) { digits.parse().ok() } else { None }
    }

    /// The operator class of a vector index.
    pub fn vector_class(&self) -> Option<functions::vector_index::VectorClass> {
        use functions::vector_index::VectorClass;
        let column = self.columns.first().filter(|_| self.is_vector())?;
        let name = column.operator_class.as_deref().unwrap_or("vector_l2_ops");
        let name = name.rsplit('.').next().unwrap_or(name);
        Some(VectorClass::named(name).unwrap_or(VectorClass::DEFAULT))
    }

    /// How an inverted index extracts entries from each column; empty for other indexes.
    pub fn inverted_classes(&self) -> Vec<functions::inverted::InvertedClass> {
        if !self.is_inverted() {
            return Vec::new();
        }
        let classes = self.columns.iter().map(|column| {
            self.listed_class(column)
                .map_or(functions::inverted::InvertedClass::Array, |found| found.class)
        });
        classes.collect()
    }
}

impl Relation {
    /// Whether `index` has entries in the layout [`VectorLayout::KeysOnly`].
    pub fn awaits_rebuild(&self, index: &Index) -> bool {
        index.vector_layout() == Some(VectorLayout::KeysOnly) && !self.is_partitioned()
    }

    /// Returns the relation without its annotations, which are the properties that DDL may change
    /// while other transactions use the relation. They are comments, statistics settings, storage
    /// parameters that have no effect, and the `validated` flags of constraints. Use the result
    /// only to compare two definitions.
    pub fn without_annotations(mut self) -> Relation {
        self.comment = None;
        self.marks.clustered_on = 0;
        self.index_statistics.clear();
        // Only these table options have an effect. Removing the others hides no change to a view,
        // because every view option that has an effect is also stored in `self.view`.
        self.options.retain(|(name, _)| ["home_region", "placement", ORDERED].contains(&&name[..]));
        for column in &mut self.columns {
            (column.comment, column.statistics_target) = (None, None);
            column.options.retain(|(name, _)| name == MERGE.0);
        }
        for constraint in &mut self.constraints {
            (constraint.comment, constraint.validated) = (None, false);
        }
        self.indexes.iter_mut().for_each(|index| index.comment = None);
        self.triggers.iter_mut().for_each(|trigger| trigger.comment = None);
        self
    }

    /// The columns that are not dropped.
    pub fn live_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| !column.dropped)
    }

    pub fn column(&self, name: &str) -> Option<&Column> {
        self.live_columns().find(|column| column.name == name)
    }

    pub fn column_by_number(&self, number: AttributeNumber) -> Option<&Column> {
        self.columns.get(usize::try_from(number).ok()?.checked_sub(1)?)
    }

    /// The index that the rows are stored in.
    pub fn primary_key(&self) -> Option<&Index> {
        self.indexes.iter().find(|index| index.primary)
    }

    /// Whether `index` begins with the same column as the index that the rows are stored in.
    pub fn leads_like_primary_key(&self, index: &Index) -> bool {
        let columns =
            self.primary_key().and_then(|key| key.columns.first().zip(index.columns.first()));
        columns.is_some_and(|(of_key, own)| of_key.key == own.key)
    }

    /// The index of the PRIMARY KEY constraint. If the constraint is deferrable, the rows are not
    /// stored in this index.
    pub fn declared_primary_key(&self) -> Option<&Index> {
        self.indexes.iter().find(|index| self.is_primary_key(index))
    }

    pub fn is_primary_key(&self, index: &Index) -> bool {
        let owns_index = |constraint: &Constraint| matches!(constraint.kind, ConstraintKind::PrimaryKey { index: of } if of == index.oid);
        index.primary || self.constraints.iter().any(owns_index)
    }

    /// Whether the index's keys must be unique, either immediately or by the end of the
    /// transaction.
    pub fn is_key(&self, index: &Index) -> bool {
        index.unique || self.deferrable_key(index).is_some()
    }

    /// The deferrable PRIMARY KEY or UNIQUE constraint that owns the index, if any.
    pub fn deferrable_key(&self, index: &Index) -> Option<&Constraint> {
        self.constraints.iter().find(|constraint| match constraint.kind {
            ConstraintKind::PrimaryKey { index: of } | ConstraintKind::Unique { index: of } => {
                of == index.oid && constraint.deferrable
            }
            _ => false,
        })
    }

    pub fn index_by_oid(&self, oid: Oid) -> Option<&Index> {
        self.indexes.iter().find(|index| index.oid == oid)
    }

    /// Whether the table is partitioned. Its rows are then stored in its partitions.
    pub fn is_partitioned(&self) -> bool {
        self.partitioning.is_some()
    }

    /// Whether the relation is a sequence with the option ORDER.
    pub fn is_ordered(&self) -> bool {
        self.options.iter().any(|(name, _)| name == ORDERED)
    }

    pub fn set_ordered(&mut self, is_ordered: bool) {
        self.options.retain(|(name, _)| name != ORDERED);
        self.options.extend(is_ordered.then(|| (ORDERED.to_owned(), "true".to_owned())));
    }

    /// Whether the relation belongs to one session.
    pub fn is_temporary(&self) -> bool {
        self.schema == crate::TEMPORARY_SCHEMA
    }

    pub fn is_virtual(&self) -> bool {
        matches!(self.kind, RelationKind::Virtual | RelationKind::VirtualView)
    }
}
