//! Tests of patterns, and of the literals that parameters may replace.

use syntax::parameterize::{Kind, parameterize, without_comments};

/// The statement with a parameter for each replaceable literal.
fn replaced(sql: &str) -> String {
    let pattern = parameterize(sql).unwrap_or_else(|| panic!("{sql}"));
    let all: Vec<bool> = pattern.replaceable().iter().map(Option::is_some).collect();
    pattern.text(&all).split_whitespace().collect::<Vec<_>>().join(" ")
}

fn key(sql: &str) -> String {
    parameterize(sql).unwrap_or_else(|| panic!("{sql}")).key
}

#[test]
fn constants_have_the_types_that_the_parser_gives_them() {
    let sql = "select (1, -2147483648, 2147483648, 1.5, 0x1f, -1_0, 'it''s', e'a\\n', $$x$$, b'1')";
    let constants = parameterize(sql).expect("a pattern").constants;
    let found: Vec<_> = constants.iter().map(|one| (one.kind, &*one.value)).collect();
    let expected = [
        (Kind::Int4, "1"),
        (Kind::Int4, "-2147483648"),
        (Kind::Int8, "2147483648"),
        (Kind::Numeric, "1.5"),
        (Kind::Int4, "31"),
        (Kind::Int4, "-10"),
        (Kind::String, "it's"),
        (Kind::String, "a\n"),
        (Kind::String, "x"),
    ];
    assert_eq!(found, expected);
}

#[test]
fn key_ignores_constants_comments_and_white_space() {
    assert_eq!(key("/* a */ select\n 1 -- 'b\n, 'x';"), key("select 22 /* /* c */ */ , ''"));
    assert_ne!(key("select 1"), key("select 1.0"));
    assert_eq!(key("select a<=-1"), key("select a<=1"));
    assert_ne!(key("select a@>-1"), key("select a@>1"));
    assert_ne!(key("select (-1 ::text)"), key("select (1 ::text)"));
    assert_ne!(key("select \"a  b\""), key("select \"a b\""));
    assert_ne!(key("select $1, $2"), key("select $1, $1"));
    assert_eq!(without_comments("select '--', $2 -- x").as_deref(), Some("select '--', $2"));
    for text in ["begin", "select 1; select 2", "select 'open", "select 1x", "select $0"] {
        assert!(parameterize(text).is_none(), "{text}");
    }
}

#[test]
fn in_lists_of_similar_length_have_one_key() {
    let list = |items: usize| {
        let items: Vec<String> = (1..=items).map(|number| format!("${number}::int")).collect();
        key(&format!("select from t where a in ({}) offset $200", items.join(", ")))
    };
    assert_eq!(list(33), list(48));
    assert_ne!(list(48), list(49));
    let padded = "select where a in ( $1 , $2 , $3 , $4 , $5 ::int, $6 ::int)";
    assert_eq!(replaced("select where a in (1, 2, 3, 4, 5::int)"), padded);
    for text in [
        "select 1 in (1, 2, 3, 4, 5::int), 6",
        "select 1 in (select 1, 2, 3, 4, 5)",
        "select s.in(1, 2, 3, 4, 5), 6",
    ] {
        assert_eq!(replaced(text), text);
    }
}

#[test]
fn inserted_rows_have_one_key_whichever_has_a_whole_number_or_null() {
    let insert = |rows: &str| key(&format!("insert into t (a, b, c) values {rows} returning 1"));
    let mixed = insert("(0, null, true), (1.5, 'x', null)");
    assert_eq!(mixed, insert("(2.5, 'y', false), (NULL, null, true)"));
    assert_ne!(mixed, insert("(0, null, true), (1, 'x', null)"));
    assert_ne!(insert("(1 / 2), (1.5 / 2)"), insert("(1.5 / 2), (1.5 / 2)"));
    assert_ne!(insert("(array[1, 2, 3]), (0, 1.5)"), insert("(array[1, 2.5, 3]), (0, 1.5)"));
}

#[test]
fn repeated_list_of_parameters_is_not_padded() {
    let list = "a in ( $1 , $2 , $3 , $4 , $5 )";
    let text = format!("select {list} from t group by {list}");
    assert_eq!(replaced(&text), text);
}

#[test]
fn only_compared_and_stored_literals_are_replaced() {
    for (sql, expected) in [
        (
            "select 1, 'a' from t where a = -2 and 3 = 3 group by 1 having b > 4 order by 2 limit 5",
            "select 1, 'a' from t where a = $1 and 3 = 3 group by 1 having b > 4 order by 2 limit 5",
        ),
        (
            "delete from t where a > date '2020-01-01' and b = 'x'::uuid and c = '1'::interval day",
            "delete from t where a > date '2020-01-01' and b = $1 ::uuid and c = '1'::interval day",
        ),
        (
            "update t set a = 1, b = b + 2, c = 3 + 4 where d = $1 or '5' between a and $1",
            "update t set a = $1 , b = b + $2 , c = 3 + 4 where d = $3 or '5' between a and $3",
        ),
        (
            "insert into t values (1) on conflict (a) where b = 2 do nothing returning 3",
            "insert into t values ( $1 ) on conflict (a) where b = 2 do nothing returning 3",
        ),
    ] {
        assert_eq!(replaced(sql), expected);
    }
}
