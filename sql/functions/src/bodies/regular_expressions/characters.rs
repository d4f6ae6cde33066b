//! Character classes and bracket expressions. A class is stored as a predicate, not as a list of
//! its characters, so the compiled form of `\w{255}` is no larger than that of `a{255}`.

use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};
use types::unicode::{self, lower_char, upper_char};

pub(super) type Class = fn(char) -> bool;

fn category(character: char) -> GeneralCategory {
    CodePointMapData::<GeneralCategory>::new().get(character)
}

/// Whether the character is a combining mark.
pub(crate) fn is_mark(character: char) -> bool {
    !character.is_ascii() && GeneralCategoryGroup::Mark.contains(category(character))
}

/// As in POSIX locales, only `0` to `9` are digits, and the digits of other scripts count as
/// letters.
pub(crate) fn is_letter(character: char) -> bool {
    unicode::is_alphabetic(character)
        || (!character.is_ascii() && category(character) == GeneralCategory::DecimalNumber)
}

fn is_alphanumeric(character: char) -> bool {
    character.is_ascii_digit() || is_letter(character)
}

pub(super) fn is_word(character: char) -> bool {
    character == '_' || is_alphanumeric(character)
}

/// Whether the character is in the class `[[:space:]]`, which excludes the no-break spaces and
/// U+0085.
fn is_space(character: char) -> bool {
    character.is_whitespace() && !matches!(character, '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}')
}

fn is_visible(character: char) -> bool {
    !character.is_control() && !is_space(character)
}

pub(super) fn class_named(name: &str) -> Option<Class> {
    Some(match name {
        "alnum" => is_alphanumeric,
        "alpha" => is_letter,
        "ascii" => |character| character.is_ascii(),
        "blank" => |character| matches!(character, ' ' | '\t'),
        "cntrl" => char::is_control,
        "digit" => |character| character.is_ascii_digit(),
        "graph" => is_visible,
        "lower" => unicode::is_lowercase,
        "print" => |character| !character.is_control(),
        "punct" => |character| is_visible(character) && !is_alphanumeric(character),
        "space" => is_space,
        "upper" => unicode::is_uppercase,
        "word" => is_word,
        "xdigit" => |character| character.is_ascii_hexdigit(),
        _ => return None,
    })
}

/// Resolves the collating element `[.name.]` to a character. `name` is either the character itself
/// or its name in POSIX's portable character set.
pub(super) fn collating_element(name: &str) -> Option<u32> {
    /// Each entry is a character code, and the names of the consecutive characters that start at
    /// that code. A slash separates synonyms.
    const NAMES: [(u32, &str); 4] = [
        (0x07, "alert backspace tab newline vertical-tab form-feed carriage-return"),
        (
            0x20,
            "space exclamation-mark quotation-mark number-sign dollar-sign percent-sign ampersand \
             apostrophe left-parenthesis right-parenthesis asterisk plus-sign comma \
             hyphen/hyphen-minus period/full-stop slash/solidus zero one two three four five six \
             seven eight nine colon semicolon less-than-sign equals-sign greater-than-sign \
             question-mark commercial-at",
        ),
        (
            0x5b,
            "left-square-bracket backslash/reverse-solidus right-square-bracket \
             circumflex/circumflex-accent underscore/low-line grave-accent",
        ),
        (0x7b, "left-brace/left-curly-bracket vertical-line right-brace/right-curly-bracket tilde"),
    ];
    let mut named = NAMES.iter().flat_map(|(first, names)| (*first..).zip(names.split(' ')));
    name.parse::<char>()
        .ok()
        .map(u32::from)
        .or_else(|| Some(named.find(|(_, names)| names.split('/').any(|known| known == name))?.0))
}

#[derive(Clone, Copy)]
pub(super) enum Item {
    Range(u32, u32),
    Class(Class),
    Complement(Class),
}

impl Item {
    pub fn single(code: impl Into<u32>) -> Item {
        let code = code.into();
        Item::Range(code, code)
    }
}

pub(super) struct CharacterSet {
    pub items: Vec<Item>,
    pub is_negated: bool,
    pub ignores_case: bool,
    pub is_ascii: bool,
}

impl CharacterSet {
    pub fn contains(&self, character: char) -> bool {
        limits::check();
        let has_class = !self.is_ascii || character.is_ascii();
        let has = |character: char| {
            self.items.iter().any(|item| match *item {
                Item::Range(low, high) => (low..=high).contains(&character.into()),
                Item::Class(class) => has_class && class(character),
                Item::Complement(class) => !(has_class && class(character)),
            })
        };
        // For case-insensitive matching, two characters are equivalent only if each maps to the
        // other. The Kelvin sign lowercases to `k`, but `k` does not uppercase to it, so it does
        // not match `[a-z]`.
        let has_other_case = || {
            let (lower, upper) = (lower_char(character), upper_char(character));
            (upper_char(lower) == character && has(lower))
                || (lower_char(upper) == character && has(upper))
        };
        (has(character) || (self.ignores_case && has_class && has_other_case())) != self.is_negated
    }
}
