//! Tests that tokens and lexemes match PostgreSQL 16's.

use functions::FunctionBody;
use functions::bodies::text_search::{LANGUAGES, SIMPLE_CONFIGURATION, TOKEN_TYPES};
use functions::context::NoSession;
use types::{Datum, oid};

use crate::support::{self, builtin, call};

#[test]
fn text_search_parser_tokenizes_like_postgresql() {
    let FunctionBody::Set(parse) = builtin("ts_parse", &[oid::TEXT; 2]).body else {
        panic!("ts_parse returns a set")
    };
    let text = "foo-bar http://a.example.com/p me@x.org 1.5 -3 1.2.3 and/or a1b";
    let mut rows = Vec::new();
    parse(&NoSession::default(), &["default", text].map(Datum::text), &mut |row| {
        rows.push(row);
        Ok(true)
    })
    .expect("it parses");
    let found: Vec<(&str, &str)> = rows
        .iter()
        .map(|row| match &row[..] {
            [Datum::Int4(kind), Datum::Text(token)] => {
                (TOKEN_TYPES[*kind as usize - 1].0, &**token)
            }
            other => panic!("{other:?}"),
        })
        .filter(|(kind, _)| *kind != "blank")
        .collect();
    assert_eq!(
        found,
        [
            ("asciihword", "foo-bar"),
            ("hword_asciipart", "foo"),
            ("hword_asciipart", "bar"),
            ("protocol", "http://"),
            ("url", "a.example.com/p"),
            ("host", "a.example.com"),
            ("url_path", "/p"),
            ("email", "me@x.org"),
            ("float", "1.5"),
            ("int", "-3"),
            ("version", "1.2.3"),
            ("file", "and/or"),
            ("numword", "a1b"),
        ]
    );
}

#[test]
fn english_configuration_stems_and_drops_stop_words() {
    let vector = |configuration, text: &str| {
        let arguments = [Datum::Oid(configuration), Datum::text(text)];
        support::text(call("to_tsvector", &[oid::REGCONFIG, oid::TEXT], &arguments))
    };
    let text = "The quick brown foxes jumped over the lazy dogs";
    assert_eq!(
        vector(LANGUAGES[0].configuration(), text),
        "'brown':3 'dog':9 'fox':4 'jump':5 'lazi':8 'quick':2"
    );
    assert_eq!(vector(SIMPLE_CONFIGURATION, "The Rats"), "'rats':2 'the':1");
}
