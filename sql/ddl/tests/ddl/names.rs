//! The names that DDL generates for objects.

use ddl::{multirange_name, object_name};

#[test]
fn generated_object_name_truncates_the_longer_part() {
    assert_eq!(object_name("t", "a", "key"), "t_a_key");
    assert_eq!(object_name("t", "", "pkey"), "t_pkey");
    let long = object_name(&"t".repeat(60), "column", "fkey");
    assert_eq!(long.len(), 63);
    assert!(long.ends_with("_column_fkey"));
}

#[test]
fn multirange_name_derives_from_range_name() {
    assert_eq!(multirange_name("floatrange"), "floatmultirange");
    assert_eq!(multirange_name("ranges"), "multiranges");
    assert_eq!(multirange_name("span"), "span_multirange");
}
