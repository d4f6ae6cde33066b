//! Metaphone (Lawrence Philips, 1990). `X` stands for "sh" and `0` for "th".

use super::Letters;

const VOWEL: &str = "A|E|I|O|U";
/// The front vowels. C and G are pronounced soft when one of them follows.
const FRONT_VOWEL: &str = "E|I|Y";

pub(super) fn encode(word: &str, length: usize) -> String {
    let mut word = Letters::new(word);
    while word.remaining() >= 0 && !word.get(0).is_ascii_alphabetic() {
        word.at += 1;
    }
    let (first, width) = match word.get(0) {
        _ if word.has(0, "AE|GN|KN|PN|WH|WR") => (Some(word.get(1)), 2),
        b'W' if word.has(1, VOWEL) => (Some(b'W'), 2),
        b'X' => (Some(b'S'), 1),
        vowel if word.has(0, VOWEL) => (Some(vowel), 1),
        _ => (None, 0),
    };
    let mut code: String = first.map(char::from).into_iter().collect();
    word.at += width;
    while word.remaining() >= 0 && code.len() < length {
        let (sound, width) = sound(&word);
        code.push_str(sound);
        word.at += width;
    }
    code.truncate(length);
    code
}

/// Returns the Metaphone code for the letters at the cursor, and the number of letters that it
/// consumes.
fn sound(word: &Letters) -> (&'static str, isize) {
    match word.get(0) {
        letter if letter != b'C' && letter == word.get(-1) => ("", 1),
        b'B' if word.has(-1, "M") => ("", 1),
        b'B' => ("B", 1),
        b'C' if word.has(1, "IA") => ("X", 2),
        b'C' if word.has(1, FRONT_VOWEL) => (if word.has(-1, "S") { "" } else { "S" }, 1),
        b'C' if word.has(1, "HR") || word.has(-1, "SCH") => ("K", 2),
        b'C' if word.has(1, "H") => ("X", 2),
        b'D' if word.has(1, "G") && word.has(2, FRONT_VOWEL) => ("J", 2),
        b'G' if word.has(1, "H") && (word.has(-3, "B|D|H") || word.has(-4, "H")) => ("", 1),
        b'G' | b'P' if word.has(1, "H") => ("F", 2),
        b'G' if word.has(1, "NED") => ("", 1),
        b'G' if word.has(1, "N") && !word.get(2).is_ascii_alphabetic() => ("", 1),
        b'G' if word.has(1, FRONT_VOWEL) => ("J", 1),
        b'H' if word.has(1, VOWEL) && !word.has(-1, "C|G|P|S|T") => ("H", 1),
        b'K' if word.has(-1, "C") => ("", 1),
        b'C' | b'G' | b'K' | b'Q' => ("K", 1),
        b'S' | b'T' if word.has(1, "IO|IA") => ("X", 1),
        b'S' if word.has(1, "H") => ("X", 2),
        b'S' if word.has(1, "CHW") => ("X", 3),
        b'S' | b'Z' => ("S", 1),
        b'T' if word.has(1, "H") => ("0", 2),
        b'D' | b'T' => ("T", 1),
        b'F' | b'V' => ("F", 1),
        b'W' if word.has(1, VOWEL) => ("W", 1),
        b'Y' if word.has(1, VOWEL) => ("Y", 1),
        b'X' => ("KS", 1),
        b'J' => ("J", 1),
        b'L' => ("L", 1),
        b'M' => ("M", 1),
        b'N' => ("N", 1),
        b'P' => ("P", 1),
        b'R' => ("R", 1),
        _ => ("", 1),
    }
}
