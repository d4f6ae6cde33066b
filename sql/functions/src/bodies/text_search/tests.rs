//! Tests that tokens and lexemes match PostgreSQL 16's.

use super::configuration::Configuration;
use super::tokens::{KINDS, tokens};

#[test]
fn text_search_parser_tokenizes_like_postgresql() {
    let found: Vec<(&str, &str)> =
        tokens("foo-bar http://a.example.com/p me@x.org 1.5 -3 1.2.3 and/or a1b")
            .map(|(kind, token)| (KINDS[kind.number() as usize - 1].0, token))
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
    let configuration = |oid| {
        Configuration::of(&crate::context::NoSession::default(), &types::Datum::Oid(oid))
            .expect("built in")
    };
    let text = "The quick brown foxes jumped over the lazy dogs";
    assert_eq!(
        configuration(super::LANGUAGES[0].configuration()).vector(text).to_string(),
        "'brown':3 'dog':9 'fox':4 'jump':5 'lazi':8 'quick':2"
    );
    assert_eq!(
        configuration(super::SIMPLE_CONFIGURATION).vector("The Rats").to_string(),
        "'rats':2 'the':1"
    );
}
