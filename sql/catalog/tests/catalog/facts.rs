//! The files that define the system catalogs and their built-in rows parse completely.

use catalog::facts::{function_name, relations, rows, type_functions};
use types::Oid;

const PG_CATALOG_COLUMNS: &str = include_str!("../../src/facts/pg_catalog.txt");
const INFORMATION_SCHEMA_COLUMNS: &str = include_str!("../../src/facts/information_schema.txt");
const SYS_COLUMNS: &str = include_str!("../../src/facts/sys.txt");
const ROWS: &str = include_str!("../../src/facts/rows.txt");
const TYPE_FUNCTIONS: &str = include_str!("../../src/facts/type_functions.txt");

#[test]
fn system_catalog_definition_files_parse_completely() {
    let lines = |text: &str| text.lines().count();
    let expected =
        lines(PG_CATALOG_COLUMNS) + lines(INFORMATION_SCHEMA_COLUMNS) + lines(SYS_COLUMNS);
    assert_eq!(relations().len(), expected);
    let class = relations().iter().find(|r| r.name == "pg_class").expect("pg_class");
    assert_eq!((class.oid, class.type_oid, class.columns.len()), (1_259, 83, 33));
    let mut oids: Vec<Oid> = relations().iter().map(|relation| relation.oid).collect();
    oids.sort_unstable();
    assert!(oids.windows(2).all(|pair| pair[0] != pair[1]));
}

#[test]
fn built_in_catalog_rows_parse_with_all_columns() {
    for line in ROWS.lines().filter(|line| line.starts_with('@')) {
        let name = &line[1..];
        let relation = relations().iter().find(|r| r.name == name).expect("a relation");
        assert!(!rows(name).is_empty(), "{name}");
        for row in rows(name) {
            assert_eq!(row.len(), relation.columns.len(), "{name}");
            for (datum, column) in row.iter().zip(&relation.columns) {
                assert!(!(column.not_null && datum.is_null()), "{name}.{} {row:?}", column.name);
            }
        }
    }
    assert_eq!(function_name(750), Some("array_in"));
    assert_eq!(type_functions().len(), TYPE_FUNCTIONS.lines().count());
    let array_in = type_functions().iter().find(|f| f.oid == 750).expect("array_in");
    assert_eq!(array_in.arguments, [2_275, 26, 23]);
}
