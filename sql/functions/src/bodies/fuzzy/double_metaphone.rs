//! Double Metaphone (Lawrence Philips, C/C++ Users Journal, June 2000). It computes a primary and
//! an alternative phonetic code, each of at most four letters.
//!
//! Each function has the rules for one letter. The first rule that matches applies.

use super::Letters;

const CODE_LENGTH: usize = 4;
const VOWEL: &str = "A|E|I|O|U|Y";
/// Beginnings of Dutch and German names.
const GERMANIC: &str = "VAN |VON |SCH";

/// The result of one Double Metaphone rule: the text to add to the primary code, the text to add to
/// the alternative code, and the number of letters consumed.
type Sound = (&'static str, &'static str, isize);

fn both(code: &'static str, width: isize) -> Sound {
    (code, code, width)
}

pub(super) fn encode(word: &str) -> (String, String) {
    let mut word = Letters::new(word);
    let is_slavic = word.bytes.iter().any(|letter| b"WK".contains(letter))
        || word.bytes.windows(2).any(|pair| pair == b"CZ");
    word.at = word.starts_with("GN|KN|PN|WR|PS").into();
    let (mut primary, mut alternative) = (String::new(), String::new());
    while word.remaining() >= 0 && primary.len().min(alternative.len()) < CODE_LENGTH {
        limits::check();
        let sound = sound(&word, is_slavic);
        primary.push_str(sound.0);
        alternative.push_str(sound.1);
        word.at += sound.2;
    }
    primary.truncate(CODE_LENGTH);
    alternative.truncate(CODE_LENGTH);
    (primary, alternative)
}

/// Returns the number of letters to consume: two if the current letter is followed by one of the
/// `|`-separated letters in `silent`, and otherwise one.
fn absorbing(word: &Letters, silent: &str) -> isize {
    1 + isize::from(word.has(1, silent))
}

fn sound(word: &Letters, is_slavic: bool) -> Sound {
    let (is_first, is_last) = (word.at == 0, word.remaining() == 0);
    let plain = |code, silent| both(code, absorbing(word, silent));
    match word.get(0) {
        _ if is_first && word.has(0, VOWEL) => both("A", 1),
        b'B' => plain("P", "B"),
        b'C' => letter_c(word),
        b'D' if word.has(1, "GI|GE|GY") => both("J", 3),
        b'D' if word.has(1, "G") => both("TK", 2),
        b'D' => plain("T", "T|D"),
        b'F' => plain("F", "F"),
        b'G' => letter_g(word, is_slavic),
        b'H' if (is_first || word.has(-1, VOWEL)) && word.has(1, VOWEL) => both("H", 2),
        b'J' => letter_j(word, is_slavic),
        b'K' => plain("K", "K"),
        b'L' if is_spanish_ll(word) => ("L", "", 2),
        b'L' => plain("L", "L"),
        b'M' if word.has(-1, "UMB") && (word.remaining() == 1 || word.has(2, "ER")) => both("M", 2),
        b'M' => plain("M", "M"),
        b'N' => plain("N", "N"),
        b'P' if word.has(1, "H") => both("F", 2),
        b'P' => plain("P", "P|B"),
        b'Q' => plain("K", "Q"),
        b'R' if is_last && !is_slavic && word.has(-2, "IE") && !word.has(-4, "ME|MA") => {
            ("", "R", 1)
        }
        b'R' => plain("R", "R"),
        b'S' => letter_s(word, is_slavic),
        b'T' if word.has(1, "ION|IA|CH") => both("X", 3),
        b'T' if word.has(1, "H|TH") && (word.has(2, "OM|AM") || word.starts_with(GERMANIC)) => {
            both("T", 2)
        }
        b'T' if word.has(1, "H|TH") => ("0", "T", 2),
        b'T' => plain("T", "T|D"),
        b'V' => plain("F", "V"),
        b'W' => letter_w(word),
        b'X' if is_first => both("S", 1),
        b'X' if is_last && word.has(-2, "AU|OU") => both("", 1),
        b'X' => plain("KS", "C|X"),
        b'Z' if word.has(1, "H") => both("J", 2),
        b'Z' if word.has(1, "ZO|ZI|ZA") || is_slavic && !is_first && !word.has(-1, "T") => {
            ("S", "TS", absorbing(word, "Z"))
        }
        b'Z' => plain("S", "Z"),
        // Treat these bytes as the Latin-1 letters Ç and Ñ, as PostgreSQL does in every encoding.
        0xC7 => both("S", 1),
        0xD1 => both("N", 1),
        _ => both("", 1),
    }
}

fn is_spanish_ll(word: &Letters) -> bool {
    let last = word.remaining();
    last == 2 && word.has(-1, "ILLO|ILLA|ALLE")
        || word.has(-1, "ALLE") && (word.has(last - 1, "AS|OS") || word.has(last, "A|O"))
}

fn letter_c(word: &Letters) -> Sound {
    let is_german_ach = word.at > 1
        && !word.has(-2, VOWEL)
        && word.has(-1, "ACH")
        && (!word.has(2, "I|E") || word.has(-2, "BACHER|MACHER"));
    match word.get(1) {
        _ if is_german_ach || word.has(1, "HIA") => both("K", 2),
        b'A' if word.at == 0 && word.has(0, "CAESAR") => both("S", 2),
        b'H' => letters_ch(word),
        b'Z' if !word.has(-2, "WICZ") => ("S", "X", 2),
        b'C' if word.has(1, "CIA") => both("X", 3),
        b'C' if !(word.at == 1 && word.has(-1, "M")) => {
            match word.has(2, "I|E|H") && !word.has(2, "HU") {
                true if word.at == 1 && word.has(-1, "A") || word.has(-1, "UCCEE|UCCES") => {
                    both("KS", 3)
                }
                true => both("X", 3),
                false => both("K", 2),
            }
        }
        b'K' | b'G' | b'Q' => both("K", 2),
        b'I' if word.has(2, "O|E|A") => ("S", "X", 2),
        b'I' | b'E' | b'Y' => both("S", 2),
        b' ' if word.has(2, "C|Q|G") => both("K", 3),
        b'C' if !word.has(2, "E|I") => both("K", 2),
        _ => both("K", 1),
    }
}

fn letters_ch(word: &Letters) -> Sound {
    let is_first = word.at == 0;
    let is_greek = is_first && word.has(2, "ARAC|ARIS|OR|YM|IA|EM") && !word.has(2, "ORE");
    let is_hard = word.starts_with(GERMANIC)
        || word.has(-2, "ORCHES|ARCHIT|ORCHID")
        || word.has(2, "T|S")
        || (is_first || word.has(-1, "A|O|U|E")) && word.has(2, "L|R|N|M|B|H|F|V|W| ");
    if !is_first && word.has(2, "AE") {
        ("K", "X", 2)
    } else if is_greek || is_hard || !is_first && word.starts_with("MC") {
        both("K", 2)
    } else {
        ("X", if is_first { "X" } else { "K" }, 2)
    }
}

fn letter_g(word: &Letters, is_slavic: bool) -> Sound {
    let is_first = word.at == 0;
    let may_be_hard = word.has(1, "ER|Y")
        && !word.starts_with("DANGER|RANGER|MANGER")
        && !word.has(-1, "E|I|RGY|OGY");
    match word.get(1) {
        b'H' if is_first => both(if word.has(2, "I") { "J" } else { "K" }, 2),
        b'H' if !word.has(-1, VOWEL) => both("K", 2),
        b'H' if word.has(-2, "B|H|D") || word.has(-3, "B|H|D") || word.has(-4, "B|H") => {
            both("", 2)
        }
        b'H' if word.has(-1, "U") && word.has(-3, "C|G|L|R|T") => both("F", 2),
        b'H' => both(if word.has(-1, "I") { "" } else { "K" }, 2),
        b'N' if word.at == 1 && word.has(-1, VOWEL) && !is_slavic => ("KN", "N", 2),
        b'N' if !word.has(2, "EY") && !is_slavic => ("N", "KN", 2),
        b'N' => both("KN", 2),
        b'L' if word.has(2, "I") && !is_slavic => ("KL", "L", 2),
        _ if may_be_hard || is_first && word.has(1, "Y|ES|EP|EB|EL|EY|IB|IL|IN|IE|EI|ER") => {
            ("K", "J", 2)
        }
        _ if !word.has(1, "E|I|Y") && !word.has(-1, "AGGI|OGGI") => both("K", absorbing(word, "G")),
        _ if word.starts_with(GERMANIC) || word.has(1, "ET") => both("K", 2),
        _ if word.has(1, "IER ") => both("J", 2),
        _ => ("J", "K", 2),
    }
}

fn letter_j(word: &Letters, is_slavic: bool) -> Sound {
    let width = absorbing(word, "J");
    if word.starts_with("SAN ") || word.at == 0 && word.has(0, "JOSE ") {
        both("H", 1)
    } else if word.has(0, "JOSE") {
        ("J", "H", 1)
    } else if word.at == 0 {
        ("J", "A", width)
    } else if word.has(-1, VOWEL) && !is_slavic && word.has(1, "A|O") {
        ("J", "H", width)
    } else if word.remaining() == 0 {
        ("J", "", width)
    } else if word.has(1, "L|T|K|S|N|M|B|Z") || word.has(-1, "S|K|L") {
        both("", width)
    } else {
        both("J", width)
    }
}

fn letter_s(word: &Letters, is_slavic: bool) -> Sound {
    let is_first = word.at == 0;
    match word.get(1) {
        b'L' if word.has(-1, "I|Y") => both("", 1),
        b'U' if is_first && word.has(0, "SUGAR") => ("X", "S", 1),
        b'H' => both(if word.has(2, "EIM|OEK|OLM|OLZ") { "S" } else { "X" }, 2),
        b'I' if word.has(2, "O|A") => ("S", if is_slavic { "S" } else { "X" }, 3),
        b'M' | b'N' | b'L' | b'W' if is_first => ("S", "X", 1),
        b'Z' => ("S", "X", 2),
        b'C' if word.has(2, "HER|HEN") => ("X", "SK", 3),
        b'C' if word.has(2, "HOO|HUY|HED|HEM") => both("SK", 3),
        b'C' if word.has(2, "H") && is_first && !word.has(3, VOWEL) && !word.has(3, "W") => {
            ("X", "S", 3)
        }
        b'C' if word.has(2, "H") => both("X", 3),
        b'C' => both(if word.has(2, "I|E|Y") { "S" } else { "SK" }, 3),
        _ if word.remaining() == 0 && word.has(-2, "AI|OI") => ("", "S", 1),
        _ => both("S", absorbing(word, "S")),
    }
}

fn letter_w(word: &Letters) -> Sound {
    let is_first = word.at == 0;
    if word.has(1, "R") {
        both("R", 2)
    } else if is_first && word.has(1, "ICZ|ITZ") {
        ("ATS", "FFX", 4)
    } else if is_first && word.has(1, VOWEL) {
        ("A", "F", 1)
    } else if is_first && word.has(1, "H") {
        both("A", 1)
    } else if word.remaining() == 0 && word.has(-1, VOWEL)
        || word.has(-1, "EWSKI|EWSKY|OWSKI|OWSKY")
        || word.starts_with("SCH")
    {
        ("", "F", 1)
    } else if word.has(1, "ICZ|ITZ") {
        ("TS", "FX", 4)
    } else {
        both("", 1)
    }
}
