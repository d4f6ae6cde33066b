//! Descriptors for tests.

use catalog::descriptor::*;
use catalog::snapshot::{BOOTSTRAP_ROLE, PUBLIC};
use protocol::TableId;
use types::Oid;

pub fn column(number: AttributeNumber, name: &str, type_oid: Oid) -> Column {
    Column {
        number,
        name: name.to_owned(),
        type_oid,
        modifier: -1,
        not_null: false,
        dropped: false,
        default: None,
        missing: None,
        generated: Generated::No,
        owned_sequence: None,
        collation: None,
        grants: None,
        comment: None,
        storage: None,
        statistics_target: None,
        options: Vec::new(),
    }
}

pub fn table(oid: Oid, name: &str, columns: Vec<Column>) -> Relation {
    Relation {
        oid,
        type_oid: oid + 1_000,
        array_type_oid: oid + 2_000,
        name: name.to_owned(),
        schema: PUBLIC,
        owner: BOOTSTRAP_ROLE,
        kind: RelationKind::Table,
        table_id: TableId(oid),
        columns,
        indexes: Vec::new(),
        next_index: 2,
        constraints: Vec::new(),
        view: None,
        sequence: None,
        grants: None,
        comment: None,
        options: Vec::new(),
        referenced_by: Vec::new(),
        triggers: Vec::new(),
        on_commit: catalog::OnCommit::default(),
        partitioning: None,
        partition: None,
        partitions: Vec::new(),
        writers_wait_until: 0,
        marks: catalog::Marks::default(),
        inheritance: catalog::inheritance::Inheritance::default(),
        of_type: 0,
        index_statistics: Vec::new(),
        index_builds: Vec::new(),
        not_null_names: Vec::new(),
        foreign_keys_disabled: false,
    }
}
