//! Compares the operations on stored `jsonb` with plain definitions on the tree, for random
//! documents.

use std::hash::{BuildHasher, RandomState};

use super::binary::{ARRAY, INDEXED_BYTES, NULL, OBJECT, TRUE};
use super::*;
use crate::random::Random;

fn type_name(tree: &Json) -> &'static str {
    match tree {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}

fn key(random: &mut Random) -> String {
    random.text(&["a", "b", "é", "\"", "\n", "0", "-1", "sixteen  letters"], 4)
}

/// JSON text with unsorted and repeated keys. Some containers are large enough for an index.
fn text(random: &mut Random, depth: usize) -> String {
    let quoted = |random: &mut Random| Json::String(key(random)).to_string();
    let count = if random.below(12) == 0 && depth > 1 { 200 } else { random.below(4) };
    let inner = if count > 4 && random.below(8) > 0 { 1 } else { depth.saturating_sub(1) };
    match random.below(if depth == 0 { 2 } else { 6 }) {
        0 => quoted(random),
        1 => {
            let long = "123456789012345678901234567.5";
            random.pick(&["null", "true", "false", "0", "1", "1.00", "-129", long, "1e300"]).into()
        }
        2 | 3 => {
            let elements: Vec<String> = (0..count).map(|_| text(random, inner)).collect();
            format!("[{}]", elements.join(","))
        }
        _ => {
            let member = |_| format!("{}:{}", quoted(random), text(random, inner));
            format!("{{{}}}", (0..count).map(member).collect::<Vec<_>>().join(","))
        }
    }
}

fn document(random: &mut Random, depth: usize) -> (Json, Jsonb) {
    let text = text(random, depth);
    (Json::parse(&text).expect("JSON"), Jsonb::parse(&text).expect("JSON"))
}

fn step<'a>(tree: &'a Json, step: &str) -> Option<&'a Json> {
    let Json::Array(elements) = tree else { return tree.get(step) };
    let index: i64 = step.trim().parse::<i32>().ok()?.into();
    elements.get(usize::try_from(index + i64::from(index < 0) * elements.len() as i64).ok()?)
}

fn order(left: &Json, right: &Json) -> Ordering {
    let rank = |value: &Json| {
        let names = ["null", "string", "number", "boolean", "array", "object"];
        names.iter().position(|name| *name == type_name(value))
    };
    match (left, right) {
        (Json::String(left), Json::String(right)) => left.cmp(right),
        (Json::Number(left), Json::Number(right)) => left.cmp(right),
        (Json::Bool(left), Json::Bool(right)) => left.cmp(right),
        (Json::Array(left), Json::Array(right)) => {
            let orders = left.iter().zip(right).map(|(left, right)| order(left, right));
            orders.fold(left.len().cmp(&right.len()), Ordering::then)
        }
        (Json::Object(left), Json::Object(right)) => {
            let pairs = left.iter().zip(right);
            let orders = pairs.map(|(a, b)| a.0.cmp(&b.0).then(order(&a.1, &b.1)));
            orders.fold(left.len().cmp(&right.len()), Ordering::then)
        }
        _ => rank(left).cmp(&rank(right)),
    }
}

fn contains(whole: &Json, part: &Json, is_top: bool) -> bool {
    match (whole, part) {
        (Json::Object(_), Json::Object(pairs)) => pairs
            .iter()
            .all(|(key, value)| whole.get(key).is_some_and(|own| contains(own, value, false))),
        (Json::Array(own), Json::Array(wanted)) => {
            wanted.iter().all(|value| own.iter().any(|own| contains(own, value, false)))
        }
        (_, Json::Array(_) | Json::Object(_)) => false,
        (Json::Array(own), _) if is_top => own.iter().any(|own| order(own, part).is_eq()),
        _ => order(whole, part).is_eq(),
    }
}

/// `tree` without some of its members, and now and then with another scalar.
fn thinned(tree: &Json, random: &mut Random) -> Json {
    let mut kept = |value: &Json| (random.below(3) > 0).then(|| thinned(value, random));
    match tree {
        Json::Array(elements) => Json::Array(elements.iter().rev().filter_map(kept).collect()),
        Json::Object(pairs) => Json::Object(
            pairs.iter().filter_map(|(key, value)| Some((key.clone(), kept(value)?))).collect(),
        ),
        _ if random.below(10) == 0 => document(random, 0).0,
        scalar => scalar.clone(),
    }
}

#[test]
fn stored_jsonb_prints_and_is_searched_like_the_tree() {
    let (random, mut indexed) = (&mut Random(1), 0);
    for _ in 0..1_000 {
        let (tree, value) = document(random, 3);
        indexed += usize::from(value.as_bytes().len() >= INDEXED_BYTES);
        assert_eq!(value.view().to_string(), tree.to_string());
        assert_eq!(value.to_tree().to_string(), tree.to_string());
        assert_eq!(Jsonb::from(tree.clone()).as_bytes(), value.as_bytes());
        let read = Jsonb::from_stored(value.as_bytes()).expect("well formed");
        assert_eq!(read.as_bytes(), value.as_bytes());
        for _ in 0..20 {
            let (mut tree, mut view) = (&tree, value.for_search());
            loop {
                let name = match random.below(3) {
                    0 => (random.below(404) as i64 - 202).to_string(),
                    _ => key(random),
                };
                let is_name = |value: &Json| matches!(value, Json::String(text) if *text == name);
                let is_element = matches!(tree, Json::Array(list) if list.iter().any(is_name));
                let has_key = tree.get(&name).is_some() || is_element || is_name(tree);
                assert_eq!(view.has_key(&name), has_key, "{tree} ? {name}");
                match (step(tree, &name), view.get_step(&name)) {
                    (Some(expected), Some(found)) => (tree, view) = (expected, found),
                    (None, None) => break,
                    _ => panic!("{tree} -> {name}"),
                }
                let copy = view.to_jsonb();
                assert_eq!(copy.as_bytes(), Jsonb::from(tree.clone()).as_bytes());
                let last = copy.for_search().get_step("-1").map(|last| last.to_string());
                assert_eq!(last, step(tree, "-1").map(Json::to_string));
                assert_eq!(view.to_text().map(String::from), tree.to_text());
                assert_eq!(view.type_name(), type_name(tree));
            }
        }
    }
    assert!(indexed > 20, "{indexed}");
}

#[test]
fn stored_jsonb_is_compared_and_contained_like_the_tree() {
    let (random, hasher) = (&mut Random(2), RandomState::new());
    let (mut contained, mut equal) = (0, 0);
    for round in 0..4_000 {
        let (tree, value) = document(random, round % 4);
        for other in [thinned(&tree, random), document(random, round % 2).0, tree.clone()] {
            let stored = Jsonb::from(other.clone());
            let expected = contains(&tree, &other, true);
            assert_eq!(value.for_search().contains(stored.view()), expected, "{tree} @> {other}");
            contained += usize::from(expected);
            let is_empty = |tree: &Json| matches!(tree, Json::Array(list) if list.is_empty());
            let expected = is_empty(&other).cmp(&is_empty(&tree)).then(order(&tree, &other));
            assert_eq!(value.cmp(&stored), expected, "{tree} {other}");
            assert_eq!(hasher.hash_one(&value) == hasher.hash_one(&stored), expected.is_eq());
            equal += usize::from(expected.is_eq());
        }
    }
    assert!(equal > 4_000 && contained > equal + 500, "{equal} {contained}");
}

#[test]
fn damaged_jsonb_is_refused_or_is_a_well_formed_value() {
    let (random, mut refused) = (&mut Random(3), 0);
    for _ in 0..5_000 {
        let mut bytes = document(random, 2).1.as_bytes().to_vec();
        let at = random.below(bytes.len());
        assert!(Jsonb::from_stored(&bytes[..at]).is_none());
        assert!(Jsonb::from_stored(&[&bytes[..], &[NULL]].concat()).is_none());
        let bound = [8, 256][random.below(2)];
        bytes[at] = random.below(bound) as u8;
        let Some(value) = Jsonb::from_stored(&bytes) else {
            refused += 1;
            continue;
        };
        assert_eq!(value.view().to_string(), value.to_tree().to_string());
        assert!(value == Jsonb::from(value.to_tree()) && value.view().contains(value.view()));
    }
    assert!(refused > 1_000, "{refused}");
    for length in 1..20 {
        for at in 0..length {
            let mut text = vec![b'x'; length];
            text[at] = 0xff;
            let bytes = [&[ARRAY, 21, 4, length as u8], &text[..], &[NULL; 20]].concat();
            assert!(Jsonb::from_stored(&bytes).is_none(), "{length} {at}");
        }
    }
}

#[test]
fn stored_jsonb_has_sorted_keys_and_a_nesting_limit() {
    let unsorted = [OBJECT, 3, 1, b'b', NULL, 1, b'a', NULL, 1, b'a', TRUE];
    let read = Jsonb::from_stored(&unsorted).expect("well formed");
    assert_eq!(read.view().to_string(), r#"{"a": true, "b": null}"#);
    let nested = |depth: usize| [[ARRAY, 1].repeat(depth), vec![NULL]].concat();
    let deepest = Jsonb::from_stored(&nested(MAX_DEPTH)).expect("within the limit");
    assert!(deepest.nests_within(MAX_DEPTH) && !deepest.nests_within(MAX_DEPTH - 1));
    assert!(Jsonb::from_stored(&nested(MAX_DEPTH + 1)).is_none());
    assert!(Jsonb::from_stored(&nested(1_000_000)).is_none());
}
