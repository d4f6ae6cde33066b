//! The Daitch-Mokotoff soundex algorithm. It returns one six-digit code for each possible
//! pronunciation of a name.

use limits::Checked;

const CODE_LENGTH: usize = 6;

/// The code digits of one sound in each of three contexts: at the start of a name, before a vowel,
/// and elsewhere.
type Digits = [&'static str; 3];

/// The Daitch-Mokotoff coding chart: groups of letters, and the digits that encode each of their
/// possible pronunciations.
const CHART: &[(&str, &[Digits])] = &[
    ("AI AJ AY EI EJ EY OI OJ OY UI UJ UY", &[["0", "1", ""]]),
    ("AU", &[["0", "7", ""]]),
    ("A E I O U UE", &[["0", "", ""]]),
    ("EU", &[["1", "1", ""]]),
    ("IA IE IO IU Y", &[["1", "", ""]]),
    ("Ą Ę", &[["", "", "6"], ["", "", ""]]),
    ("B F FB P PF PH V W", &[["7", "7", "7"]]),
    ("C CH", &[["5", "5", "5"], ["4", "4", "4"]]),
    ("CK", &[["5", "5", "5"], ["45", "45", "45"]]),
    ("CHS KS X", &[["5", "54", "54"]]),
    ("D DT T TH", &[["3", "3", "3"]]),
    ("Ţ Ț", &[["3", "3", "3"], ["4", "4", "4"]]),
    ("G K KH Q", &[["5", "5", "5"]]),
    ("H", &[["5", "5", ""]]),
    ("J", &[["1", "", ""], ["4", "4", "4"]]),
    ("L", &[["8", "8", "8"]]),
    ("M N", &[["6", "6", "6"]]),
    ("MN NM", &[["66", "66", "66"]]),
    ("R", &[["9", "9", "9"]]),
    ("RS RZ", &[["94", "94", "94"], ["4", "4", "4"]]),
    (
        "CS CSZ CZ CZS DRS DRZ DS DSH DSZ DZ DZH DZS S SCH SH SZ Z ZH ZS ZSCH ZSH",
        &[["4", "4", "4"]],
    ),
    ("TC TCH TRS TRZ TS TSCH TSH TSZ TTCH TTS TTSCH TTSZ TTZ TZ TZS", &[["4", "4", "4"]]),
    ("SC SCHTCH SCHTSCH SCHTSH SHCH SHTCH SHTSH STCH STRS STRZ STSCH STSH", &[["2", "4", "4"]]),
    ("SZCS SZCZ ZDZ ZDZH ZHDZH", &[["2", "4", "4"]]),
    ("SCHD SCHT SD SHD SHT ST SZD SZT ZD ZHD", &[["2", "43", "43"]]),
];

/// Maps a character to the upper-case letter under which the Daitch-Mokotoff coding chart lists it.
/// Accented Latin-1 letters lose their accents.
fn letter(character: char) -> Option<char> {
    const LATIN_1: &[u8; 64] = b"AAAAAAECEEEEIIIIDNOOOOO OUUUUYDSAAAAAAECEEEEIIIIDNOOOOO OUUUUYDY";
    match character {
        'À'..='ÿ' => {
            Some(char::from(LATIN_1[character as usize - 'À' as usize])).filter(|one| *one != ' ')
        }
        'Ą' | 'ą' | 'Ę' | 'ę' | 'Ţ' | 'ţ' | 'Ț' | 'ț' => character.to_uppercase().next(),
        _ => character.is_ascii_alphabetic().then(|| character.to_ascii_uppercase()),
    }
}

/// Consumes the longest letter group of the Daitch-Mokotoff chart at the start of `rest`, and
/// returns the digits for each of its possible pronunciations.
fn next_sound(rest: &mut &str) -> Option<&'static [Digits]> {
    limits::check();
    let groups =
        CHART.iter().flat_map(|(groups, sounds)| groups.split(' ').map(move |one| (one, *sounds)));
    let (group, sounds) =
        groups.filter(|(one, _)| rest.starts_with(one)).max_by_key(|(one, _)| one.len())?;
    *rest = &rest[group.len()..];
    Some(sounds)
}

/// One candidate soundex code, for one possible pronunciation of the letters read so far.
#[derive(Default, PartialEq)]
struct Branch {
    code: String,
    /// The last digit appended to the soundex code. An equal digit that follows is dropped, unless
    /// a sound without digits lies between the two.
    last: Option<char>,
    /// Whether this candidate assumed, when it encoded the previous sound, that a vowel would
    /// follow. The candidate is dropped if the assumption turns out to be wrong. `None` at the
    /// start of the name.
    expects_vowel: Option<bool>,
}

fn is_vowel(sound: &Digits) -> bool {
    matches!(sound[0], "0" | "1")
}

impl Branch {
    /// Returns a copy of this candidate soundex code with the digits for `sound` appended. The
    /// digits depend on whether the following sound, `next`, is a vowel. Returns `None` if
    /// `expects_vowel` predicted wrongly whether `sound` is a vowel.
    fn continued(&self, sound: &Digits, next: &Digits) -> Option<Branch> {
        let digits = match self.expects_vowel {
            None => sound[0],
            Some(expected) if expected != is_vowel(sound) => return None,
            Some(_) => sound[if is_vowel(next) { 1 } else { 2 }],
        };
        let new = self.last.and_then(|last| digits.strip_prefix(last)).unwrap_or(digits);
        let code = self.code.chars().chain(new.chars()).take(CODE_LENGTH).collect();
        Some(Branch { code, last: digits.chars().last(), expects_vowel: Some(is_vowel(next)) })
    }

    /// Adds this candidate soundex code to `branches`, unless it is already there. It is inserted
    /// after the candidates with the same digits, so that the codes are returned in the same order
    /// as in PostgreSQL.
    fn join(self, branches: &mut Vec<Branch>) {
        if !branches.contains(&self) {
            let last = branches.iter().rposition(|other| other.code == self.code);
            branches.insert(last.map_or(branches.len(), |last| last + 1), self);
        }
    }
}

pub(super) fn encode(name: &str) -> Vec<String> {
    let letters: String = name.chars().checked().filter_map(letter).collect();
    let mut rest = letters.as_str();
    let mut current = next_sound(&mut rest);
    let mut branches = Vec::from_iter(current.map(|_| Branch::default()));
    let mut codes = Vec::new();
    while let Some(sounds) = current.filter(|_| !branches.is_empty()) {
        current = next_sound(&mut rest);
        let following = current.unwrap_or(&[[""; 3]]);
        for alike in std::mem::take(&mut branches).chunk_by(|one, other| one.code == other.code) {
            for (sound, next) in
                sounds.iter().flat_map(|sound| following.iter().map(move |next| (sound, next)))
            {
                for longer in alike.iter().filter_map(|branch| branch.continued(sound, next)) {
                    match longer.code.len() {
                        CODE_LENGTH => push_new(&mut codes, longer.code),
                        _ => longer.join(&mut branches),
                    }
                }
            }
        }
    }
    for branch in branches {
        push_new(&mut codes, format!("{:0<CODE_LENGTH$}", branch.code));
    }
    codes
}

fn push_new(list: &mut Vec<String>, item: String) {
    if !list.contains(&item) {
        list.push(item);
    }
}
