//! The trigrams of a text, and the measures of similarity of `pg_trgm`.

use std::collections::BTreeSet;

use limits::Checked;
use types::unicode::is_alphanumeric;

use super::strings::lower_case;

const LETTER_BITS: u32 = 21;
/// The trigrams of a long text are sorted, and their duplicates removed, whenever their number has doubled
/// and is at least this.
const UNSORTED_MIN: usize = 1 << 16;

/// Three characters in one number, which sorts as they do.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Trigram(u64);

impl Trigram {
    const BLANKS: Trigram = Trigram(0).then(' ').then(' ');

    /// The last two characters, followed by `letter`.
    const fn then(self, letter: char) -> Trigram {
        Trigram((self.0 << LETTER_BITS | letter as u64) & ((1 << (3 * LETTER_BITS)) - 1))
    }

    pub fn text(self) -> String {
        let code = |place: u32| (self.0 >> (place * LETTER_BITS)) as u32 & ((1 << LETTER_BITS) - 1);
        [2, 1, 0].into_iter().filter_map(|place| char::from_u32(code(place))).collect()
    }
}

/// Visits the trigrams of each word in order, after padding the word with two blanks before and one after.
fn visit_trigrams(value: &str, mut visit: impl FnMut(Trigram)) {
    let mut word = None;
    for letter in lower_case(value).chars().chain([' ']).checked() {
        if is_alphanumeric(letter) {
            visit(*word.insert(word.unwrap_or(Trigram::BLANKS).then(letter)));
        } else if let Some(last) = word.take() {
            visit(last.then(' '));
        }
    }
}

/// The distinct trigrams of `value`, in ascending order.
pub(crate) fn trigrams(value: &str) -> Vec<Trigram> {
    let normalize = |all: &mut Vec<Trigram>| {
        all.sort_unstable();
        all.dedup();
    };
    let (mut all, mut limit) = (Vec::with_capacity(value.len().min(256) + 1), UNSORTED_MIN);
    visit_trigrams(value, |trigram| {
        all.push(trigram);
        if all.len() >= limit {
            normalize(&mut all);
            limit = limit.max(2 * all.len());
        }
    });
    normalize(&mut all);
    all
}

fn has(sorted: &[Trigram], trigram: &Trigram) -> bool {
    sorted.binary_search(trigram).is_ok()
}

pub(super) fn similarity_of(left: &str, right: &str) -> f32 {
    let (left, right) = (trigrams(left), trigrams(right));
    let shared = left.iter().checked().filter(|trigram| has(&right, trigram)).count();
    let all = left.len() + right.len() - shared;
    if all == 0 { 0.0 } else { shared as f32 / all as f32 }
}

/// The greatest similarity between `left` and any contiguous sequence of trigrams of `right`.
pub(super) fn word_similarity_of(left: &str, right: &str) -> f32 {
    let (wanted, mut sequence) = (trigrams(left), Vec::new());
    visit_trigrams(right, |trigram| sequence.push(trigram));
    let mut best = 0.0_f32;
    for start in (0..sequence.len()).checked().filter(|&at| has(&wanted, &sequence[at])) {
        let (mut seen, mut shared) = (BTreeSet::new(), 0_usize);
        for trigram in sequence[start..].iter().checked() {
            if seen.insert(*trigram) && has(&wanted, trigram) {
                shared += 1;
                let all = wanted.len() + seen.len() - shared;
                best = best.max(shared as f32 / all as f32);
            }
            // Stop extending this run of trigrams. It has so many distinct trigrams that its
            // similarity to `wanted` cannot reach 1/8, however far it is extended.
            if seen.len() > wanted.len().saturating_mul(8) + 64 {
                break;
            }
        }
    }
    best
}

/// The greatest similarity between `left` and any contiguous sequence of whole words of `right`.
pub(super) fn strict_similarity_of(left: &str, right: &str) -> f32 {
    let wanted = trigrams(left);
    let words: Vec<_> = right
        .split(|character: char| !is_alphanumeric(character))
        .checked()
        .map(trigrams)
        .collect();
    let may_begin = |at: &usize| words[*at].iter().any(|trigram| has(&wanted, trigram));
    let mut best = 0.0_f32;
    for start in (0..words.len()).checked().filter(may_begin) {
        let (mut seen, mut shared) = (BTreeSet::new(), 0);
        for word in words[start..].iter().checked() {
            shared += word.iter().filter(|one| seen.insert(**one) && has(&wanted, one)).count();
            best = best.max(shared as f32 / (wanted.len() + seen.len() - shared) as f32);
            if wanted.len() as f32 <= best * seen.len() as f32 {
                break;
            }
        }
    }
    best
}
