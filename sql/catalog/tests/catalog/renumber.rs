//! Replacement of OIDs in descriptors.

use std::collections::HashMap;

use catalog::Descriptor;
use catalog::renumber::renumbered;

#[test]
fn descriptor_renumbering_changes_only_oids() {
    let mut relation = catalog::system_relations().swap_remove(0);
    relation.options = vec![("fillfactor".to_owned(), "20000".to_owned())];
    relation.columns[0].modifier = 20_000;
    relation.columns[0].statistics_target = Some(-20_000);
    relation.referenced_by = vec![20_000, 20_001];
    relation.partition = Some(catalog::partitions::Partition {
        parent: 20_000,
        bound: catalog::partitions::StoredBound::Hash { modulus: 20_000, remainder: 300 },
        indexes: vec![(20_000, 5)],
        inherited: Vec::new(),
    });
    let before = Descriptor::Relation(Box::new(relation.clone()));
    assert_eq!(renumbered(&before, &HashMap::new()), before);
    let after = renumbered(&before, &HashMap::from([(20_000, 30_000)]));
    relation.referenced_by[0] = 30_000;
    let partition = relation.partition.as_mut().expect("it was set above");
    (partition.parent, partition.indexes) = (30_000, vec![(30_000, 5)]);
    assert_eq!(after, Descriptor::Relation(Box::new(relation)));
}

#[test]
fn descriptor_stores_citext_under_its_legacy_oid() {
    let with_type = |type_oid| {
        let mut relation = catalog::system_relations().swap_remove(0);
        relation.columns[0].type_oid = type_oid;
        Descriptor::Relation(Box::new(relation))
    };
    let stored = with_type(types::oid::CITEXT).encode();
    assert_eq!(postcard::from_bytes(&stored[1..]), Ok(with_type(9870)));
    assert_eq!(Descriptor::decode(&stored), Some(with_type(types::oid::CITEXT)));
}
