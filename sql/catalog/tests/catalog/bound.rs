//! Tests of the stored format of bound definitions, and of the Unicode version that is recorded for
//! indexes.

use std::collections::BTreeSet;

use catalog::Catalog;
use catalog::bound::tree::{Node, Root, Type, Value};
use catalog::bound::{
    ICU_VERSION, IndexBuild, Owner, Tree, Usage, expression, split_list, sql, statements,
    unicode_version,
};
use types::oid;

fn stored(text: &str) -> String {
    let constant = Node::Constant { ty: Type::new(oid::TEXT), value: Value::Text(text.to_owned()) };
    let tree = Tree {
        root: Root::Expression(constant),
        ranges: Vec::new(),
        fields: Vec::new(),
        references: BTreeSet::new(),
        uses_unicode: false,
        label: String::new(),
    };
    tree.encode(&Catalog::default(), Owner::None, Usage::Expression).expect("it names nothing")
}

#[test]
fn stored_expression_with_embedded_tree_is_valid_sql() {
    let text = stored("*/ it's");
    assert_eq!(sql(&text), "'*/ it''s'::text");
    assert_eq!(syntax::parse_expression(&text).expect("parses").to_string(), sql(&text));
}

#[test]
fn stored_expression_with_trailing_sql_does_not_decode_as_a_tree() {
    assert!(Tree::decode(&stored("a")).is_some());
    assert!(Tree::decode(&format!("{} || 'b'", stored("a"))).is_none());
}

#[test]
fn stored_expression_list_is_not_split_at_commas_in_constants() {
    let members = [stored(&format!(", {}", stored("a"))), stored("b")];
    assert_eq!(split_list(&members.join(", ")), members);
    assert_eq!(split_list("f(a, b), c"), ["f(a, b)", "c"]);
}

#[test]
fn unicode_version_change_requires_reindex() {
    let built = |version| IndexBuild { index: 1, unicode_version: version, suspicion: None };
    assert_eq!(built(Some(unicode_version())).reindex_reason(false), None);
    assert!(built(Some("Unicode 9.0".to_owned())).reindex_reason(true).is_some());
    let released = built(unicode_version().rsplit_once(", ").map(|(start, _)| start.to_owned()));
    assert!(released.reindex_reason(false).is_some());
    assert_eq!(released.reindex_reason(true), None);
}

#[test]
fn icu_version_matches_cargo_lock() {
    let lock = include_str!("../../../../Cargo.lock");
    for package in ["icu_collator_data", "icu_casemap_data", "icu_properties_data"] {
        let entry = format!("name = \"{package}\"\nversion = \"{ICU_VERSION}.");
        assert!(lock.contains(&entry), "update ICU_VERSION to that of {package}");
    }
}

/// `format-1.txt` is a view as release 0.2.0 stored it, and contains most kinds of tree nodes.
/// Never regenerate the file.
#[test]
fn view_stored_by_release_0_2_deparses_to_the_same_sql() {
    let stored = include_str!("../golden/format-1.txt").trim_end();
    let tree = Tree::decode(stored).expect("it decodes");
    let catalog = Catalog::default();
    let (comment, _) = stored.split_once("*/").expect("it is bound");
    let (_, released_tree) = comment.rsplit_once(':').expect("it is bound");
    // Without the SQL text, the statements can only come from the tree.
    let lowered = statements(&catalog, Owner::None, &format!("/*bound:1:0:{released_tree}*/"));
    let released = statements(&catalog, Owner::None, sql(stored)).expect("it parses");
    assert_eq!(without_locations(&lowered.expect("it lowers")), without_locations(&released));
    let encoded = tree.encode(&catalog, Owner::None, Usage::Query).expect("it lowers");
    let expected = include_str!("../golden/format-1-deparsed.txt").trim_end();
    assert_eq!(encoded, format!("/*bound:1:{}:{released_tree}*/{expected}", expected.len()));
    let deparsed = statements(&catalog, Owner::None, sql(&encoded)).expect("it parses");
    assert_eq!(without_locations(&deparsed), without_locations(&released));
}

fn without_locations(syntax: &impl std::fmt::Debug) -> String {
    let text = format!("{syntax:?}");
    let parts = text.split("location: ");
    parts.map(|part| part.trim_start_matches(|letter: char| letter.is_ascii_digit())).collect()
}

#[test]
fn stored_expression_is_read_from_its_tree_not_its_sql_text() {
    let text = stored("a").replace("'a'::text", "'b'::text");
    let lowered = expression(&Catalog::default(), Owner::None, &text).expect("it lowers");
    assert_eq!(lowered.to_string(), "'a'::text");
}
