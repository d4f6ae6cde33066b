//! Case mappings and character classes of Unicode 17, for SQL values.
//!
//! Index entries, partition keys and generated columns store the results of these functions, so the
//! results must never change. The methods of `char` follow the compiler's Unicode version. This
//! module uses the pinned ICU tables instead, which are of Unicode 18, and leaves out what that
//! version has added.

use icu_casemap::CaseMapper;
use icu_locale_core::LanguageIdentifier;
use icu_properties::props::{
    Alphabetic, BinaryProperty, EnumeratedProperty, GeneralCategory, GeneralCategoryGroup,
    Lowercase, Uppercase,
};

pub const VERSION: &str = "17.0";

/// The letters, marks and numbers that the ICU tables have and Unicode 17 lacks, as sorted,
/// inclusive ranges.
#[rustfmt::skip]
const ADDED_LATER: &[(u32, u32)] = &[
    (0x558, 0x558), (0x58b, 0x58c), (0x5c8, 0x5c9), (0xb53, 0xb54),
    (0x1ade, 0x1adf), (0x1aec, 0x1af0), (0x208f, 0x208f), (0x209d, 0x209f),
    (0xa7dd, 0xa7dd), (0xa7e2, 0xa7e2), (0xab6c, 0xab6d), (0x107bb, 0x107bf),
    (0x10ec9, 0x10ecf), (0x10ed9, 0x10eee), (0x10ef0, 0x10ef9), (0x11b0a, 0x11b0a),
    (0x11df0, 0x11df1), (0x1246f, 0x1246f), (0x12475, 0x1247f), (0x12550, 0x12686),
    (0x18cd6, 0x18cda), (0x18d1f, 0x18d20), (0x18e00, 0x19191), (0x191a0, 0x191d2),
    (0x1b123, 0x1b128), (0x1b168, 0x1b168), (0x1d127, 0x1d128), (0x1d25b, 0x1d25c),
    (0x1d6a6, 0x1d6a6), (0x1df1f, 0x1df24), (0x1df2b, 0x1df81), (0x1df90, 0x1df96),
    (0x1dfcd, 0x1dfff), (0x2b81e, 0x2b81e), (0x3d000, 0x3fc3f),
];

fn is_added_later(character: char) -> bool {
    let code = u32::from(character);
    let position = ADDED_LATER.partition_point(|(_, last)| *last < code);
    ADDED_LATER.get(position).is_some_and(|(first, _)| *first <= code)
}

fn has<Property: BinaryProperty>(character: char) -> bool {
    Property::for_char(character) && !is_added_later(character)
}

#[inline]
pub fn is_alphabetic(character: char) -> bool {
    character.is_ascii_alphabetic() || !character.is_ascii() && has::<Alphabetic>(character)
}

/// Whether the character is a letter, or a number of any script.
#[inline]
pub fn is_alphanumeric(character: char) -> bool {
    if character.is_ascii() {
        return character.is_ascii_alphanumeric();
    }
    let is_number = || GeneralCategoryGroup::Number.contains(GeneralCategory::for_char(character));
    (Alphabetic::for_char(character) || is_number()) && !is_added_later(character)
}

pub fn is_lowercase(character: char) -> bool {
    character.is_ascii_lowercase() || !character.is_ascii() && has::<Lowercase>(character)
}

pub fn is_uppercase(character: char) -> bool {
    character.is_ascii_uppercase() || !character.is_ascii() && has::<Uppercase>(character)
}

/// Returns `mapped` if Unicode 17 has both characters, and otherwise `character`.
fn if_known(character: char, mapped: char) -> char {
    let is_known = mapped == character || !(is_added_later(character) || is_added_later(mapped));
    if is_known { mapped } else { character }
}

/// The simple lower case, which is always one character.
#[inline]
pub fn lower_char(character: char) -> char {
    if character.is_ascii() {
        return character.to_ascii_lowercase();
    }
    if_known(character, CaseMapper::new().simple_lowercase(character))
}

/// The simple upper case, which is always one character.
#[inline]
pub fn upper_char(character: char) -> char {
    if character.is_ascii() {
        return character.to_ascii_uppercase();
    }
    if_known(character, CaseMapper::new().simple_uppercase(character))
}

/// The full lower case of a character on its own. It differs from the simple one only for `İ`,
/// which keeps its dot as a combining mark.
#[inline]
pub fn full_lower_char(character: char) -> impl Iterator<Item = char> {
    std::iter::once(lower_char(character)).chain((character == 'İ').then_some('\u{307}'))
}

/// The full lower case of a text, in which a final `Σ` becomes `ς`.
pub fn full_lower(text: &str) -> String {
    map_except(text, is_added_later, |piece| {
        CaseMapper::new().lowercase_to_string(piece, &LanguageIdentifier::UNKNOWN).into_owned()
    })
}

/// The full upper case of a text, in which `ß` becomes `SS`.
pub fn full_upper(text: &str) -> String {
    let is_kept =
        |one| is_added_later(one) || is_added_later(CaseMapper::new().simple_uppercase(one));
    map_except(text, is_kept, |piece| {
        CaseMapper::new().uppercase_to_string(piece, &LanguageIdentifier::UNKNOWN).into_owned()
    })
}

/// Applies `map` to the pieces of `text` between the characters that `is_kept` selects.
fn map_except(text: &str, is_kept: fn(char) -> bool, map: fn(&str) -> String) -> String {
    let mut result = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_kept) {
        limits::check();
        let mapped = piece.trim_suffix(is_kept);
        result.push_str(&map(mapped));
        result.push_str(&piece[mapped.len()..]);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The FNV-1a hash of the results for all characters.
    fn digest<Codes: IntoIterator<Item = u32>>(results: impl Fn(char) -> Codes) -> u64 {
        let codes = ('\0'..=char::MAX).flat_map(results);
        codes.fold(0xcbf2_9ce4_8422_2325, |hash, code| {
            (hash ^ u64::from(code)).wrapping_mul(0x0100_0000_01b3)
        })
    }

    /// The expected values are those of the standard library of Rust 1.95, which has Unicode 17.
    /// If an update of ICU changes them, extend `ADDED_LATER`.
    #[test]
    fn unicode_tables_equal_those_of_unicode_17() {
        let classes = [is_alphabetic, is_alphanumeric, is_lowercase, is_uppercase];
        assert_eq!(digest(|one| classes.map(|class| u32::from(class(one)))), 0xf120_2c46_0e94_e281);
        assert_eq!(
            digest(|one| [lower_char(one), upper_char(one)].map(u32::from)),
            0x7e6a_56b1_a552_27a2
        );
        assert_eq!(digest(|one| full_lower_char(one).map(u32::from)), 0x1dfa_c535_6122_08c3);
        let texts = |one| full_lower(&format!("a{one}Σ {one}Σ")) + &full_upper(&format!("{one}a"));
        assert_eq!(
            digest(|one| Vec::from_iter(texts(one).chars().map(u32::from))),
            0x15f6_bbc0_172e_83bd
        );
    }
}
