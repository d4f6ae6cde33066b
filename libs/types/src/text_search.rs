//! `tsvector` and `tsquery`: the full text search types, their text forms, and matching.
//!
//! A datum of these types is [`crate::Datum::Text`] in canonical form. Converting documents to
//! lexemes needs dictionaries, and is not part of this crate.

mod matching;
mod order;
mod query;
mod search;
mod vector;

pub use matching::{Lookup, MatchPositions, holds, matches, places};
pub use order::{sort_key, word_checksum};
pub use query::{Operand, Query, parse_query};
pub use search::{LexemeText, VectorText};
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
    fn search_in_the_text_finds_the_lexemes_of_the_parsed_vector() {
        let (random, mut found) = (&mut crate::random::Random(1), 0);
        let parts = ["a", "b", "'", " ", "\\", ":", "1", "é", "!", "a rather long part of a word"];
        for round in 0..1_000 {
            let mut lexemes = Vec::new();
            for _ in 0..round % 100 {
                let word = format!("{}{}", random.pick(&parts), random.text(&parts, 3));
                let count = [0, 1, 2, 30][random.below(4)];
                let position = |_| Position {
                    at: 1 + random.below(999) as u16,
                    weight: random.below(4) as u8,
                };
                lexemes.push(Lexeme { word, positions: (0..count).map(position).collect() });
            }
            let vector = Vector::new(lexemes);
            let text = vector.to_string();
            assert_eq!(VectorText::new(&text).to_vector(), vector);
            for prefix in [false, true].repeat(15) {
                let word = random.text(&parts, 4);
                let words = vector.lexemes.iter().map(|lexeme| lexeme.word.as_str());
                let fits = |own: &&str| *own == word || prefix && own.starts_with(&word);
                let expected: Vec<&[u8]> = words.filter(fits).map(str::as_bytes).collect();
                let lexemes = VectorText::new(&text).find_all(&word, prefix);
                let words: Vec<Vec<u8>> = lexemes.map(|lexeme| lexeme.word().collect()).collect();
                assert_eq!(words, expected, "{word} in {text}");
                found += usize::from(!prefix) * words.len();
            }
            // Damaged text has no right answer, but the search must end without a panic.
            let damaged = random.text(&parts, 40);
            let vector = VectorText::new(&damaged);
            assert!(vector.find_all("a", true).count() <= damaged.len());
            assert!(vector.to_vector().lexemes.len() <= damaged.len());
        }
        assert!(found > 1_000, "{found}");
    }

    #[test]
    fn tsquery_matches_tsvector() {
        let document = VectorText::new("'cat':3 'fat':2A 'rat':5B");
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
            assert_eq!(matches(document, &query), expected, "{text}");
        }
    }
}
