//! Loading a catalog from stored descriptors, including newer and unreadable ones.

use bytes::Bytes;
use catalog::databases::{key_in, rows_of, templates};
use catalog::row_security::RowSecurity;
use catalog::{BOOTSTRAP_DATABASE, Catalog, Descriptor, Relation};
use protocol::Timestamp;
use protocol::storage::StoredRow;
use types::{Oid, SqlError, sqlstate};

use crate::support::table;

const PLAIN: Oid = 20_000;
const PARENT: Oid = 20_010;
const CHILD: Oid = 20_020;
const POLICIES: Oid = 20_030;

fn relation(oid: Oid, name: &str, partitions: &[Oid]) -> Descriptor {
    let partitions = partitions.to_vec();
    Descriptor::Relation(Box::new(Relation { partitions, ..table(oid, name, Vec::new()) }))
}

/// Loads the catalogs of `postgres` and of another database, after applying `change` to the
/// stored descriptor of the object `changed`.
fn catalogs(changed: Oid, change: fn(&mut Vec<u8>)) -> [Catalog; 2] {
    let [other, _] = templates();
    [BOOTSTRAP_DATABASE, other.oid].map(|database| {
        let security = RowSecurity {
            oid: POLICIES,
            table: PLAIN,
            enabled: true,
            forced: true,
            policies: Vec::new(),
        };
        let descriptors = [
            Descriptor::Database(other.clone()),
            Descriptor::RowSecurity(security),
            relation(PLAIN, "plain", &[]),
            relation(PARENT, "parent", &[CHILD]),
            relation(CHILD, "child", &[]),
        ];
        let scan = |prefix: Vec<u8>| {
            let rows = descriptors.iter().flat_map(|one| rows_of(one, database));
            let rows = rows.filter(|(key, _)| key.starts_with(&prefix)).map(|(key, value)| {
                let mut value = value.to_vec();
                if key == key_in(database, catalog::descriptor_key(changed)) {
                    change(&mut value);
                }
                StoredRow { key, value: value.into() }
            });
            Ok(rows.collect())
        };
        let first = Catalog::load(Timestamp(1), scan).expect("loads");
        match database {
            BOOTSTRAP_DATABASE => first,
            other => first.load_other(other, scan).expect("loads").expect("exists"),
        }
    })
}

fn usable(catalog: &Catalog) -> [bool; 3] {
    let find = |name| {
        catalog.find_relation(&[catalog::PUBLIC], name).map(|found| found.expect("not a miss"))
    };
    ["plain", "parent", "child"].map(|name| find(name).is_ok())
}

#[test]
fn catalog_refresh_sees_renamed_created_and_dropped_tables() {
    let rows = |tables: &[(Oid, &str)]| -> Vec<StoredRow> {
        let row = |(oid, name): &(Oid, &str)| StoredRow {
            key: catalog::descriptor_key(*oid),
            value: relation(*oid, name, &[]).encode(),
        };
        tables.iter().map(row).collect()
    };
    let before = rows(&[(PLAIN, "a"), (PARENT, "b"), (CHILD, "c")]);
    let mut after = rows(&[(PLAIN, "b"), (PARENT, "a"), (POLICIES, "d")]);
    let old = Catalog::load(Timestamp(1), |_| Ok(before.clone())).expect("loads");
    let new = old.refresh(Timestamp(2), &before, &after).expect("nothing is unreadable");
    let named = |name| new.relation_by_name(catalog::PUBLIC, name).map(|found| found.oid);
    assert_eq!(["a", "b", "c", "d"].map(named), [Some(PARENT), Some(PLAIN), None, Some(POLICIES)]);
    // Two refreshes of one catalog are compared without visiting the other descriptors.
    let other = old.refresh(Timestamp(0), &before[..1], &[]).expect("nothing is unreadable");
    assert_eq!(Vec::from_iter(new.changed_since(&other)), [PLAIN, PARENT, CHILD, POLICIES]);
    assert_eq!(Vec::from_iter(old.changed_since(&other)), [PLAIN]);
    after[0].value = Bytes::from_static(b"?");
    assert!(old.refresh(Timestamp(2), &before, &after).is_none());
}

#[test]
fn catalogs_of_different_databases_share_the_built_in_relations() {
    let [first, other] = catalogs(PLAIN, |_| {});
    let [one, two] = [&first, &other].map(|catalog| {
        catalog.relation_by_name(catalog::PG_CATALOG, "pg_class").expect("it is built in")
    });
    assert!(std::sync::Arc::ptr_eq(one, two));
}

#[test]
fn descriptor_with_newer_fields_is_read_only() {
    for catalog in catalogs(CHILD, |bytes| bytes.extend([0, 7])) {
        assert_eq!(usable(&catalog), [true; 3]);
        let message = format!("object {CHILD} was defined by a newer version of Quorate");
        let newer = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .hint("Upgrade this node to change or copy it.");
        assert_eq!(catalog.check_writable(CHILD, None), Err(newer));
        assert!(catalog.check_writable(PLAIN, None).is_ok() && catalog.check_complete().is_err());
    }
    for catalog in catalogs(CHILD, |bytes| bytes.extend([0, 0])) {
        assert!(catalog.check_complete().is_ok(), "fields with default values lose nothing");
    }
}

#[test]
fn unreadable_descriptor_fails_only_its_dependents() {
    for catalog in catalogs(CHILD, |bytes| bytes[0] = 9) {
        assert_eq!(usable(&catalog), [true, false, false]);
        let create =
            |name| catalog.check_writable(30_000, Some(&relation(30_000, name, &[]))).is_ok();
        assert_eq!(["new", "child", "parent"].map(create), [true, false, false]);
        assert!(catalog.check_writable(PLAIN, None).is_err() && catalog.check_complete().is_err());
    }
    for catalog in catalogs(POLICIES, |bytes| bytes[1] = 99) {
        assert_eq!(
            usable(&catalog),
            [false, true, true],
            "rows are not shown without their policies"
        );
    }
}
