//! Searches that see cancellation and timeouts.
//!
//! A search in the `regex` crate cannot be interrupted, and in the worst case takes pattern size × text length. Where that
//! product is large, the crate's automata are stepped from here instead: the lazy DFA finds where the match ends, and a
//! Pike VM (Cox, "Regular Expression Matching: the Virtual Machine Approach") finds the groups.

use std::ops::Range;
use std::rc::Rc;
use std::sync::OnceLock;

use regex::Regex;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{NFA, State};
use regex_automata::util::pool::Pool;
use regex_automata::util::primitives::StateID;
use regex_automata::util::syntax;
use regex_automata::{Input, MatchKind};

use super::Flags;

/// Pattern size × text length up to which a search runs uninterrupted.
const UNINTERRUPTED_STEPS: usize = 1 << 24;
/// Bytes a DFA may keep of states it has seen.
const DFA_CACHE_BYTES: usize = 2 << 20;

/// The byte range of each group; the first is the whole match.
pub(super) type Groups = Vec<Option<Range<usize>>>;

/// The DFA met a word boundary next to a character outside ASCII.
pub(super) struct Undecided;

/// A lazy DFA with its caches.
pub(super) struct Automaton {
    dfa: DFA,
    caches: Pool<Option<Cache>>,
}

impl Automaton {
    pub(super) fn new(pattern: &str, flags: Flags, kind: MatchKind) -> Option<Automaton> {
        let syntax = syntax::Config::new()
            .case_insensitive(flags.ignore_case)
            .dot_matches_new_line(!flags.newline_stops)
            .multi_line(flags.newline_anchors);
        let nfa = NFA::compiler().syntax(syntax).build(pattern).ok()?;
        let config = DFA::config()
            .match_kind(kind)
            .unicode_word_boundary(true)
            .cache_capacity(DFA_CACHE_BYTES)
            .skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).ok()?;
        Some(Automaton { dfa, caches: Pool::new(|| None) })
    }

    /// Where the match ends. The search runs from the input's start to the end of its text.
    pub(super) fn match_end(&self, input: &Input<'_>) -> Result<Option<usize>, Undecided> {
        let mut cache = self.caches.get();
        let cache = cache.get_or_insert_with(|| self.dfa.create_cache());
        let mut state = self.dfa.start_state_forward(cache, input).map_err(|_| Undecided)?;
        let mut end = None;
        for (at, byte) in input.haystack().iter().enumerate().skip(input.start()) {
            limits::check();
            state = self.dfa.next_state(cache, state, *byte).map_err(|_| Undecided)?;
            if !state.is_tagged() {
                continue;
            }
            if state.is_quit() {
                return Err(Undecided);
            }
            // A DFA reports a match one byte late.
            if state.is_match() {
                end = Some(at);
            }
            if state.is_dead() || (end.is_some() && input.get_earliest()) {
                return Ok(end);
            }
        }
        let last = self.dfa.next_eoi_state(cache, state).map_err(|_| Undecided)?;
        Ok(if last.is_match() { Some(input.haystack().len()) } else { end })
    }
}

/// A pattern without back references or look-around.
pub(super) struct Linear {
    regex: Regex,
    flags: Flags,
    /// The longest text that is searched without interruption.
    short_bytes: usize,
    automaton: OnceLock<Option<Box<Automaton>>>,
}

impl Linear {
    /// `size` is the number of atoms with counted repetitions written out.
    pub(super) fn new(regex: Regex, flags: Flags, size: usize) -> Linear {
        // Each step copies the positions of all groups.
        let step_cost = size.max(1).saturating_mul(regex.captures_len().div_ceil(8));
        let short_bytes = UNINTERRUPTED_STEPS / step_cost;
        Linear { regex, flags, short_bytes, automaton: OnceLock::new() }
    }

    pub(super) fn captures_len(&self) -> usize {
        self.regex.captures_len()
    }

    fn automaton_for(&self, text_bytes: usize) -> Option<&Automaton> {
        if text_bytes <= self.short_bytes {
            return None;
        }
        let build = || Automaton::new(self.regex.as_str(), self.flags, MatchKind::LeftmostFirst);
        self.automaton.get_or_init(|| build().map(Box::new)).as_deref()
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        let Some(automaton) = self.automaton_for(text.len()) else {
            return self.regex.is_match(text);
        };
        match automaton.match_end(&Input::new(text).earliest(true)) {
            Ok(end) => end.is_some(),
            Err(Undecided) => PikeVm::new(automaton.dfa.get_nfa(), text).search(0).is_some(),
        }
    }

    /// The leftmost-first match at or after a byte offset.
    pub(super) fn captures_at(&self, mut text: &str, at: usize) -> Option<Groups> {
        if let Some(automaton) = self.automaton_for(text.len().saturating_sub(at)) {
            let stepwise = |text| PikeVm::new(automaton.dfa.get_nfa(), text).search(at);
            let Ok(end) = automaton.match_end(&Input::new(text).range(at..)) else {
                return stepwise(text);
            };
            let end = end?;
            // Cutting the text would change what `$` and word boundaries see.
            if end - at > self.short_bytes || !automaton.dfa.get_nfa().look_set_any().is_empty() {
                return stepwise(text);
            }
            text = &text[..end];
        }
        let found = self.regex.captures_at(text, at)?;
        Some(found.iter().map(|group| group.map(|group| group.range())).collect())
    }
}

/// An NFA state, with the group boundaries on the path to it.
type Thread = (StateID, Rc<[Option<usize>]>);

struct PikeVm<'a> {
    nfa: &'a NFA,
    text: &'a str,
    /// For each state, the last offset at which a thread reached it.
    visited: Vec<usize>,
    stack: Vec<Thread>,
}

impl<'a> PikeVm<'a> {
    fn new(nfa: &'a NFA, text: &'a str) -> PikeVm<'a> {
        PikeVm { nfa, text, visited: vec![usize::MAX; nfa.states().len()], stack: Vec::new() }
    }

    fn search(mut self, start: usize) -> Option<Groups> {
        let bytes = self.text.as_bytes();
        let unset: Rc<[Option<usize>]> = vec![None; self.nfa.group_info().slot_len()].into();
        let (mut threads, mut next_threads) = (Vec::new(), Vec::new());
        let mut best = None;
        for at in start..=bytes.len() {
            if best.is_some() && threads.is_empty() {
                break;
            }
            if best.is_none() && self.text.is_char_boundary(at) {
                self.follow((self.nfa.start_anchored(), Rc::clone(&unset)), at, &mut threads);
            }
            for (state, slots) in threads.drain(..) {
                let next = match self.nfa.state(state) {
                    State::ByteRange { trans } => trans.matches(bytes, at).then_some(trans.next),
                    State::Sparse(transitions) => transitions.matches(bytes, at),
                    State::Dense(transitions) => transitions.matches(bytes, at),
                    State::Match { .. } => {
                        // The remaining threads have lower priority.
                        best = Some(slots);
                        break;
                    }
                    State::Look { .. }
                    | State::Union { .. }
                    | State::BinaryUnion { .. }
                    | State::Capture { .. }
                    | State::Fail => None,
                };
                if let Some(next) = next {
                    self.follow((next, slots), at + 1, &mut next_threads);
                }
            }
            std::mem::swap(&mut threads, &mut next_threads);
        }
        Some(best?.chunks(2).map(|ends| Some(ends[0]?..ends[1]?)).collect())
    }

    /// Appends the threads reachable without consuming input, in priority order.
    fn follow(&mut self, thread: Thread, at: usize, threads: &mut Vec<Thread>) {
        self.stack.push(thread);
        while let Some((state, mut slots)) = self.stack.pop() {
            limits::check();
            if std::mem::replace(&mut self.visited[state.as_usize()], at) == at {
                continue;
            }
            match self.nfa.state(state) {
                State::Look { look, next } => {
                    if self.nfa.look_matcher().matches(*look, self.text.as_bytes(), at) {
                        self.stack.push((*next, slots));
                    }
                }
                State::Union { alternates } => {
                    self.stack
                        .extend(alternates.iter().rev().map(|next| (*next, Rc::clone(&slots))));
                }
                State::BinaryUnion { alt1, alt2 } => {
                    self.stack.extend([(*alt2, Rc::clone(&slots)), (*alt1, slots)]);
                }
                State::Capture { next, slot, .. } => {
                    Rc::make_mut(&mut slots)[slot.as_usize()] = Some(at);
                    self.stack.push((*next, slots));
                }
                State::ByteRange { .. }
                | State::Sparse(_)
                | State::Dense(_)
                | State::Match { .. }
                | State::Fail => threads.push((state, slots)),
            }
        }
    }
}

/// A text for the backtracking engine that checks the statement's limits whenever the engine reads it.
pub(super) struct CheckedText<'a>(pub(super) &'a str);

impl fancy_regex::Input for CheckedText<'_> {
    type Match<'t>
        = Range<usize>
    where
        Self: 't;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn as_bytes(&self) -> &[u8] {
        limits::check();
        self.0.as_bytes()
    }

    fn is_char_boundary(&self, at: usize) -> bool {
        self.0.is_char_boundary(at)
    }

    fn is_ascii(&self) -> bool {
        self.0.is_ascii()
    }

    fn prev_codepoint_ix(&self, at: usize) -> usize {
        self.0.prev_codepoint_ix(at)
    }

    fn make_match(&self, start: usize, end: usize) -> Range<usize> {
        start..end
    }

    fn advance_position(&self, at: usize) -> usize {
        self.0.advance_position(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stepwise_searches_agree_with_the_library() {
        let parts = [
            "",
            "a",
            "(a|ab)",
            "(b*)",
            "(.+?)",
            "(é|b){1,2}",
            "^",
            "$",
            r"\b",
            r"\B",
            "(a*)*",
            "( )?",
        ];
        let texts = ["", "a", "abab", "bb aab", "éab é", "xéébaa", "b a b"];
        for pattern in parts.iter().flat_map(|one| parts.map(|other| format!("{one}{other}"))) {
            let regex = Regex::new(&pattern).expect("valid");
            let library = Linear::new(regex.clone(), Flags::default(), 1);
            for size in [UNINTERRUPTED_STEPS / 2, usize::MAX] {
                let stepwise = Linear::new(regex.clone(), Flags::default(), size);
                for text in texts {
                    assert_eq!(stepwise.is_match(text), library.is_match(text), "{pattern} {text}");
                    for (at, _) in text.char_indices() {
                        let expected = library.captures_at(text, at);
                        assert_eq!(
                            stepwise.captures_at(text, at),
                            expected,
                            "{pattern} {text} {at}"
                        );
                    }
                }
            }
        }
    }
}
