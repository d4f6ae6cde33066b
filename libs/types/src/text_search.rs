//! `tsvector` and `tsquery`: the full text search types, their text forms, and matching.
//!
//! A datum of these types is [`crate::Datum::Text`] in canonical form. Converting documents to
//! lexemes needs dictionaries, and is not part of this crate.

mod matching;
mod order;
mod query;
mod vector;

pub use matching::{Lookup, MatchPositions, holds, matches, places};
pub use order::{sort_key, word_checksum};
pub use query::{Operand, Query, parse_query};
pub use vector::{Lexeme, MAX_POSITION, Position, Vector};

#[cfg(test)]
mod tests {
    use super::*;

    fn vector(text: &str) -> String {
        Vector::parse(text).map_or_else(|error| error.to_string(), |vector| vector.to_string())
    }

    fn query(text: &str) -> String {
        Query::parse(text).map_or_else(|error| error.to_string(), |query| query.to_string())
    }

    #[test]
    fn tsvector_and_tsquery_print_in_canonical_form() {
        assert_eq!(vector("b:3A,1 a 'x y':2C b:1"), "'a' 'b':1,3A 'x y':2C");
        assert_eq!(vector("a:0"), "42601: wrong position info in tsvector: \"a:0\"");
        assert_eq!(query("a & b | !c"), "'a' & 'b' | !'c'");
        assert_eq!(query("(a | b) & c:*AB"), "( 'a' | 'b' ) & 'c':*AB");
        assert_eq!(query("a <-> (b <2> c)"), "'a' <-> ( 'b' <2> 'c' )");
        assert_eq!(query("a &"), "42601: no operand in tsquery: \"a &\"");
    }

    #[test]
    fn tsquery_matches_tsvector() {
        let document = Vector::parse("'cat':3 'fat':2A 'rat':5B").expect("a vector");
        for (text, expected) in [
            ("cat & rat", true),
            ("fat <-> cat", true),
            ("cat <-> fat", false),
            ("cat <2> rat", true),
            ("fat:A", true),
            ("fat:B", false),
            ("ra:*", true),
            ("!dog", true),
            ("fat <-> !dog", true),
            ("!dog <-> cat", true),
            ("fat <-> (cat | dog) <2> rat", true),
        ] {
            let query = Query::parse(text).expect("a query");
            assert_eq!(matches(&document, &query), expected, "{text}");
        }
    }
}
