//! The oversized texts, and the usual and oversized values of each type.
//!
//! A pattern is a text whose parts in `«»` are all repeated equally often, until the text has the
//! wanted size. In such a part, `№` stands for the number of the repetition.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::subject::LARGEST_BYTES;

/// The size of the largest value that takes much more memory than its text, such as an array. A
/// larger one would not fit in a statement's memory, and so would never reach a function.
const LARGEST_STRUCTURE_BYTES: usize = LARGEST_BYTES / 8;
/// A `numeric` has at most 131,072 digits before the point.
const LARGEST_NUMERIC_BYTES: usize = 130_000;
const RANDOM_PATTERNS: usize = 6;

/// Words that some function expects in a text argument.
#[rustfmt::skip]
pub(super) const WORDS: &[&str] = &[
    "select", "usage", "connect", "execute", "hex", "md5", "aes", "bf", "UTF8", "day", "UTC", "g",
    "NFC", "1", "postgres", "table", "a()", "text", "work_mem", "MaxWords=99", "select 1", "",
];

#[rustfmt::skip]
const TEXTS: &[&str] = &[
    "«a»", "«é»", "«9»", "«0»1", "« »a", "«,»", "«.»", "«:»", "«-»1", "«'»", "«\"»", "«\\»", "«%»",
    "«_»", "«\n»", "«a.»a", "«a,»a", "«a »", "«a№ »", "«a-»a", "«a/»a", "«1:»1", "«1 »", "«a=1,»a=1",
    "«a=>a,»a=>a", "«a|»a", "«a&»a", "«!»a", "«\"a\",»a", "«(»a«)»", "«[»1«]»", "«{»1«}»", "«<a>»",
    "a«[] »", "a(«text,»text)", "{«1,»1}", "[«1,»1]", "(«a,»a)", "{«[№,№],»[1,1]}", "«%s»", "«\\1»",
    "«YYYY»", "«FM»", "$«.a»", "a=«r»/a", "1:9:«2,»2", "1e«9»", "«e\u{301}»", "e«\u{301}»",
    "%2000000000s", "(a{250}){250}",
];

#[rustfmt::skip]
const TOKENS: &[&str] = &[
    "a", "A", "1", "№", "é", " ", ",", ".", ":", ";", "-", "+", "=", "*", "?", "/", "\\", "'", "\"",
    "(", ")", "[", "]", "{", "}", "<", ">", "|", "&", "!", "@", "#", "$", "%", "^", "_", "~", "\t",
];
#[rustfmt::skip]
const ENCLOSURES: &[(&str, &str)] = &[
    ("", ""), ("", ""), ("a", ""), ("", "a"), ("{", "}"), ("[", "]"), ("(", ")"), ("\"", "\""),
    ("a(", ")"), ("$", ""),
];

const COUNTS: &[&str] = &["2147483647", "-2147483648", "100000000", "-100000000", "1000000"];

/// The text of `pattern`, at about `bytes` bytes.
pub(super) fn expand(pattern: &str, bytes: usize) -> String {
    let parts: Vec<&str> = pattern.split(['«', '»']).collect();
    let repeated_bytes = parts.iter().skip(1).step_by(2).map(|part| {
        // A number has up to seven digits, and its sign has three bytes.
        part.len() + 4 * part.matches('№').count()
    });
    let count = bytes / repeated_bytes.sum::<usize>().max(1);
    let mut text = String::with_capacity(bytes + pattern.len());
    for (place, part) in parts.iter().enumerate() {
        if place % 2 == 0 {
            text.push_str(part);
        } else if part.contains('№') {
            let pieces: Vec<&str> = part.split('№').collect();
            (1..=count).for_each(|number| text.push_str(&pieces.join(&number.to_string())));
        } else {
            text.push_str(&part.repeat(count));
        }
    }
    text
}

/// The values of one argument.
#[derive(Clone)]
pub(super) struct Values {
    pub usual: String,
    patterns: Vec<String>,
    /// Whether any text may be tried, beside `patterns`.
    pub is_text: bool,
    pub largest_bytes: usize,
}

impl Values {
    pub fn text(usual: &str) -> Values {
        Values { is_text: true, ..Values::listed(usual, &[]) }
    }

    pub fn listed(usual: &str, patterns: &[&str]) -> Values {
        let patterns = patterns.iter().map(|pattern| (*pattern).to_owned()).collect();
        Values { usual: usual.to_owned(), patterns, is_text: false, largest_bytes: LARGEST_BYTES }
    }

    fn structures(usual: &str, patterns: &[&str]) -> Values {
        Values { largest_bytes: LARGEST_STRUCTURE_BYTES, ..Values::listed(usual, patterns) }
    }

    /// The values that the input function of a type is given: its own, and any text.
    pub fn input_of(type_name: &str) -> Values {
        Values { is_text: true, largest_bytes: LARGEST_BYTES, ..Values::of(type_name) }
    }

    /// Valid values of a type, named as `format_type` names it.
    pub fn of(type_name: &str) -> Values {
        if let Some(element) = type_name.strip_suffix("[]") {
            return Values::arrays_of(element);
        }
        match type_name {
            "text" | "character varying" | "bpchar" | "citext" | "cstring" => Values::text("a"),
            "name" | "regclass" | "regrole" | "regnamespace" | "mood" => Values::listed("a", &[]),
            "regconfig" => Values::listed("english", &[]),
            "regdictionary" => Values::listed("simple", &[]),
            "bytea" => Values::listed("a", &["«a»", "«%»", "«é»", r"«\000»", r"\x«c3»", "«a,»"]),
            "smallint" => Values::listed("1", &["32767", "-32768"]),
            "integer" => Values::listed("1", COUNTS),
            "bigint" => Values::listed(
                "1",
                &[COUNTS, &["9223372036854775807", "-9223372036854775808"]].concat(),
            ),
            "real" | "double precision" => Values::listed("1", &["1e38", "-1e38", "1e-37"]),
            "numeric" => Values {
                largest_bytes: LARGEST_NUMERIC_BYTES,
                ..Values::listed("2", &["«9»", "1e131071", "1e-16383", "100000000", "1.000001"])
            },
            "date" | "timestamp without time zone" | "timestamp with time zone" => {
                Values::listed("2000-01-01", &["294276-12-31", "4713-01-01 BC"])
            }
            "time without time zone" | "time with time zone" => Values::listed("01:00", &[]),
            "interval" => Values::listed("1 day", &["178000000 years", "-2147483647 days", "1 us"]),
            "\"bit\"" | "bit varying" => Values::listed("1", &["«1»", "«0»1"]),
            "inet" | "cidr" => Values::listed("127.0.0.1", &[]),
            "a" => Values::listed("(1,a)", &["(1,«a»)", "(1,\"«\"\"»\")"]),
            other => Values::structures_of(other),
        }
    }

    fn structures_of(type_name: &str) -> Values {
        let (usual, patterns): (&str, &[&str]) = match type_name {
            "json" | "jsonb" => (
                r#"{"a":[1]}"#,
                &[
                    "[«1,»1]",
                    "[«№,»0]",
                    r#"{«"a№":1,»"a":1}"#,
                    r#"[«{"a":"a №"},»{}]"#,
                    r#"{"a":"«a »"}"#,
                    "«[»1«]»",
                    "[«1e131071,»1]",
                ],
            ),
            "jsonpath" => (
                "$.a",
                &["$«.a»", "$«.**»", "$[«0,»0]", "$«[*]»", "«1+»1", "$ ? (@ like_regex \"«a*»\")"],
            ),
            "tsvector" => ("a:1", &["«a№ »", "«a№:1,2,3 »", "a:«№,»1"]),
            "tsquery" => ("a", &["«a№|»a", "«a&»a", "«a<->»a", "«a:*|»a", "«a»"]),
            "hstore" => ("a=>a", &["«a№=>a,»a=>a", "a=>«a»"]),
            "ltree" => ("a", &["«a.»a", "«aaaaaaaaaaaaaaaaaaaaaaaa№.»a"]),
            "lquery" => ("a", &["«*.»b", "«a№|»a", "«a{0,}.»b"]),
            "ltxtquery" => ("a", &["«a№|»a", "«(»a«)»"]),
            "query_int" => ("1", &["«№|»1", "«(»1«)»"]),
            "vector" | "halfvec" => ("[1,2]", &["[«1.0000000,»1]"]),
            "sparsevec" => ("{1:1}/2", &["{«№:1,»0:0}/999999999", "{1:1}/«9»"]),
            "int4multirange" => ("{[1,2]}", &["{«[№0,№1],»[1,1]}"]),
            "int4range" | "int8range" | "numrange" => ("[1,2]", &[]),
            "pg_snapshot" | "txid_snapshot" => ("1:9:2", &["1:999999999:«№,»99999999"]),
            _ => ("1", &[]),
        };
        Values::structures(usual, patterns)
    }

    fn arrays_of(element: &str) -> Values {
        let one = format!("\"{}\"", Values::of(element).usual.replace('"', "\\\""));
        let mut values = Values::structures(&format!("{{{one}}}"), &["{«№,»0}", "{«null,»null}"]);
        values.patterns.push(format!("{{«{one},»{one}}}"));
        values.patterns.push(format!("{{«{{{one},{one}}},»{{{one},{one}}}}}"));
        values.patterns.push(format!("[2147483646:2147483646]={{{one}}}"));
        let more: &[&str] = match element {
            "integer" => &["{100000000}", "{10000,10000}", "{2147483647}"],
            "text" => &["{«a»,«a»}"],
            _ => &[],
        };
        values.patterns.extend(more.iter().map(|pattern| (*pattern).to_owned()));
        values
    }

    pub fn patterns(&self, random: &mut StdRng) -> Vec<String> {
        let mut patterns = self.patterns.clone();
        if self.is_text {
            patterns.extend(TEXTS.iter().map(|pattern| (*pattern).to_owned()));
            patterns.push(format!("«{0},»{0}", self.usual));
            patterns.extend((0..RANDOM_PATTERNS).map(|_| random_pattern(random)));
        }
        patterns
    }
}

fn random_pattern(random: &mut StdRng) -> String {
    let length = random.random_range(1..=3);
    let unit: String = TOKENS.sample(random, length).copied().collect();
    let (before, after) = ENCLOSURES.choose(random).expect("the list is not empty");
    format!("{before}«{unit}»{after}")
}

#[cfg(test)]
mod tests {
    use super::expand;

    #[test]
    fn pattern_repeats_its_marked_parts_equally_often() {
        assert_eq!(expand("a«(»b«)»c", 6), "a(((b)))c");
        assert_eq!(expand("{«№,»0}", 24), "{1,2,3,0}");
        assert_eq!(expand("100", 24), "100");
    }
}
