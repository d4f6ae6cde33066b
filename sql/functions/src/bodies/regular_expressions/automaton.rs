//! Finds the text positions at which a match of a subpattern can end. The subpattern is compiled to
//! a Thompson NFA, which runs as a DFA whose states are built on demand.
//!
//! A back reference is approximated by the pattern of its group. With back references, the
//! positions are therefore only candidates that must be verified.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

use super::characters::{CharacterSet, is_word};
use super::tree::{Assertion, Direction, Kind, Lookaround, Node, Quantifier, UNBOUNDED};

/// The maximum size of the cached DFA states. A DFA that grows larger is discarded and rebuilt on
/// demand.
const MAX_DFA_BYTES: usize = 1 << 20;
/// The number of columns in the DFA's transition table: one for each ASCII character, and one for
/// the end of the text.
const COLUMNS: usize = 129;
const ACCEPT: u32 = 0;

/// A transition holds the next DFA state in its upper bits, and two flags in its lowest bits.
const STATE_SHIFT: u32 = 2;
/// A flag in a DFA transition: a match ends just before the character that the transition reads.
const MATCHED: u32 = 1;
/// A flag in a DFA transition: no NFA state remains active after the character that the transition
/// reads.
const DEAD: u32 = 2;
const UNKNOWN: u32 = u32::MAX;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scan {
    Forward,
    Backward,
    /// Scans forward for a match that may start at any position (unanchored).
    Search,
}

/// The text being matched.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub text: &'a str,
    pub is_ascii: bool,
    /// The bytes that the pattern's automata have allocated so far.
    pub allocated_bytes: &'a Cell<usize>,
}

/// An NFA instruction. Each `u32` is the index of a successor.
enum Instruction {
    Accept,
    Set(Rc<CharacterSet>, u32),
    Assertion(Assertion, u32),
    Lookaround(Lookaround, u32),
    Split(u32, u32),
}

/// The kind of character before or after a position in the text. Assertions such as `^` and word
/// boundaries test it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Neighbor {
    Edge,
    Newline,
    Word,
    Other,
}

impl Neighbor {
    fn of(character: Option<char>, input: Input<'_>) -> Neighbor {
        match character {
            None => Neighbor::Edge,
            Some('\n') => Neighbor::Newline,
            Some(character) if input.is_ascii && !character.is_ascii() => Neighbor::Other,
            Some(character) if is_word(character) => Neighbor::Word,
            Some(_) => Neighbor::Other,
        }
    }
}

fn holds(assertion: Assertion, before: Neighbor, after: Neighbor) -> bool {
    let words = (before == Neighbor::Word, after == Neighbor::Word);
    match assertion {
        Assertion::TextStart => before == Neighbor::Edge,
        Assertion::TextEnd => after == Neighbor::Edge,
        Assertion::LineStart => matches!(before, Neighbor::Edge | Neighbor::Newline),
        Assertion::LineEnd => matches!(after, Neighbor::Edge | Neighbor::Newline),
        Assertion::WordStart => words == (false, true),
        Assertion::WordEnd => words == (true, false),
        Assertion::WordBoundary => words.0 != words.1,
        Assertion::NoWordBoundary => words.0 == words.1,
    }
}

struct Compiler {
    program: Vec<Instruction>,
    scan: Scan,
    /// Whether the compiler is expanding a back reference into the pattern of its group. The
    /// group's assertions and lookarounds are omitted from that expansion.
    in_reference: bool,
}

impl Compiler {
    fn push(&mut self, instruction: Instruction) -> u32 {
        self.program.push(instruction);
        self.program.len() as u32 - 1
    }

    /// Compiles `node` to instructions that continue at `next` after a match. Returns the address
    /// of the first instruction.
    fn node(&mut self, node: &Node, next: u32) -> u32 {
        limits::check();
        match &node.kind {
            Kind::Assertion(_) | Kind::Lookaround(_) if self.in_reference => next,
            Kind::Set(set) => self.push(Instruction::Set(Rc::clone(set), next)),
            Kind::Assertion(assertion) => self.push(Instruction::Assertion(*assertion, next)),
            Kind::Lookaround(lookaround) => {
                self.push(Instruction::Lookaround(lookaround.clone(), next))
            }
            Kind::Sequence(parts) => self.sequence(parts, next),
            Kind::Pair(parts) => self.sequence(parts, next),
            Kind::Alternatives(parts) => {
                let entries: Vec<u32> = parts.iter().map(|part| self.node(part, next)).collect();
                entries
                    .into_iter()
                    .reduce(|left, right| self.push(Instruction::Split(left, right)))
                    .unwrap_or(next)
            }
            Kind::Repeat(body, quantifier) => self.repeat(body, *quantifier, next),
            Kind::Group(_, body) => self.node(body, next),
            Kind::BackReference(_, body) => {
                let outer = std::mem::replace(&mut self.in_reference, true);
                let entry = self.node(body, next);
                self.in_reference = outer;
                entry
            }
        }
    }

    fn sequence(&mut self, parts: &[Rc<Node>], next: u32) -> u32 {
        match self.scan {
            Scan::Backward => parts.iter().fold(next, |next, part| self.node(part, next)),
            Scan::Forward | Scan::Search => {
                parts.iter().rfold(next, |next, part| self.node(part, next))
            }
        }
    }

    fn repeat(
        &mut self,
        body: &Node,
        Quantifier { mut min, max, .. }: Quantifier,
        next: u32,
    ) -> u32 {
        let mut entry = next;
        if max == UNBOUNDED {
            let again = self.push(Instruction::Accept);
            let first = self.node(body, again);
            self.program[again as usize] = Instruction::Split(first, next);
            (entry, min) = if min == 0 { (again, 0) } else { (first, min - 1) };
        } else {
            for _ in min..max {
                let optional = self.node(body, entry);
                entry = self.push(Instruction::Split(optional, next));
            }
        }
        (0..min).fold(entry, |next, _| self.node(body, next))
    }
}

/// A DFA state: the NFA instructions that are active after the last character, and the class of
/// that character.
type State = (Rc<[u32]>, Neighbor);

#[derive(Default)]
struct Dfa {
    states: Vec<State>,
    numbers: HashMap<State, u32>,
    /// The DFA's start state for each kind of neighbouring character, indexed by [`Neighbor`].
    starts: [Option<u32>; 4],
    transitions: Vec<[u32; COLUMNS]>,
    non_ascii: HashMap<(u32, char), u32>,
    bytes: usize,
}

impl Dfa {
    fn charge(&mut self, bytes: usize, input: Input<'_>) {
        self.bytes += bytes;
        input.allocated_bytes.set(input.allocated_bytes.get() + bytes);
    }

    fn number(&mut self, state: State, input: Input<'_>) -> u32 {
        if let Some(number) = self.numbers.get(&state) {
            return *number;
        }
        let number = self.states.len() as u32;
        self.charge(size_of::<u32>() * (COLUMNS + state.0.len()), input);
        self.states.push(state.clone());
        self.numbers.insert(state, number);
        self.transitions.push([UNKNOWN; COLUMNS]);
        number
    }
}

pub(super) struct Automaton {
    program: Vec<Instruction>,
    entry: u32,
    scan: Scan,
    dfa: Dfa,
    /// For each NFA instruction, the number of the step (a value of the counter `steps`) in which
    /// it was last visited. This prevents visiting an instruction twice in one step.
    visited: Vec<u64>,
    steps: u64,
}

impl Automaton {
    fn new(node: &Node, scan: Scan, input: Input<'_>) -> Automaton {
        let mut compiler =
            Compiler { program: vec![Instruction::Accept], scan, in_reference: false };
        let entry = compiler.node(node, ACCEPT);
        let (program, mut dfa) = (compiler.program, Dfa::default());
        dfa.charge(size_of_val(&program[..]), input);
        Automaton { visited: vec![0; program.len()], program, entry, scan, dfa, steps: 0 }
    }

    fn start(&mut self, behind: Neighbor, input: Input<'_>) -> u32 {
        let known = self.dfa.starts[behind as usize];
        let number = known.unwrap_or_else(|| self.dfa.number(([self.entry].into(), behind), input));
        *self.dfa.starts[behind as usize].insert(number)
    }

    /// Computes and caches one DFA transition. `limits::check` can unwind, for example on
    /// cancellation, and must not leave the DFA half updated. So this function modifies the DFA
    /// only after everything that can call `limits::check`.
    #[cold]
    fn step(&mut self, state: u32, character: Option<char>, at: usize, input: Input<'_>) -> u32 {
        limits::check();
        let (active, behind) = self.dfa.states[state as usize].clone();
        let ahead = Neighbor::of(character, input);
        let (before, after) =
            if self.scan == Scan::Backward { (ahead, behind) } else { (behind, ahead) };
        let mut pending = active.to_vec();
        pending.extend((self.scan == Scan::Search).then_some(self.entry));
        let (mut reached, mut flags, mut is_reusable) = (Vec::new(), 0, true);
        self.steps += 1;
        while let Some(index) = pending.pop() {
            if std::mem::replace(&mut self.visited[index as usize], self.steps) == self.steps {
                continue;
            }
            match &self.program[index as usize] {
                Instruction::Accept => flags = MATCHED,
                Instruction::Split(left, right) => pending.extend_from_slice(&[*left, *right]),
                Instruction::Set(set, next) => reached
                    .extend(character.filter(|character| set.contains(*character)).map(|_| *next)),
                Instruction::Assertion(assertion, next) => {
                    pending.extend(holds(*assertion, before, after).then_some(*next))
                }
                Instruction::Lookaround(lookaround, next) => {
                    is_reusable = false;
                    pending.extend(input.satisfies(lookaround, at).then_some(*next));
                }
            }
        }
        reached.sort_unstable();
        reached.dedup();
        flags |= if reached.is_empty() { DEAD } else { 0 };
        if self.dfa.bytes > MAX_DFA_BYTES {
            (self.dfa, is_reusable) = (Dfa::default(), false);
        }
        let transition = self.dfa.number((reached.into(), ahead), input) << STATE_SHIFT | flags;
        match character {
            _ if !is_reusable => {}
            Some(wide) if !wide.is_ascii() => {
                self.dfa.charge(size_of::<[u32; 4]>(), input);
                self.dfa.non_ascii.insert((state, wide), transition);
            }
            _ => {
                self.dfa.transitions[state as usize]
                    [character.map_or(COLUMNS - 1, |ascii| ascii as usize)] = transition
            }
        }
        transition
    }

    #[inline]
    fn transition(
        &mut self,
        state: u32,
        character: Option<char>,
        at: usize,
        input: Input<'_>,
    ) -> u32 {
        let known = match character {
            Some(ascii @ '\0'..='\x7f') => self.dfa.transitions[state as usize][ascii as usize],
            Some(wide) => self.dfa.non_ascii.get(&(state, wide)).copied().unwrap_or(UNKNOWN),
            None => self.dfa.transitions[state as usize][COLUMNS - 1],
        };
        if known == UNKNOWN { self.step(state, character, at, input) } else { known }
    }
}

impl Input<'_> {
    /// Runs the automaton of `node` over the text from `from` to `limit`. Calls `found` at each
    /// position where a match ends, until `found` returns false. Returns a position before which no
    /// match starts.
    pub fn scan(
        self,
        node: &Node,
        scan: Scan,
        from: usize,
        limit: usize,
        mut found: impl FnMut(usize) -> bool,
    ) -> usize {
        let build = || Box::new(RefCell::new(Automaton::new(node, scan, self)));
        let automaton = &mut *node.automata[scan as usize].get_or_init(build).borrow_mut();
        let is_backward = scan == Scan::Backward;
        let (mut before, mut after) = (self.text[..from].chars(), self.text[from..].chars());
        let behind = if is_backward { after.next() } else { before.next_back() };
        let mut state = automaton.start(Neighbor::of(behind, self), self);
        let (mut at, mut failed_before) = (from, from);
        loop {
            limits::check();
            for _ in 0..4096 {
                let character = if is_backward { before.next_back() } else { after.next() };
                let transition = automaton.transition(state, character, at, self);
                if (transition & MATCHED != 0 && !found(at)) || at == limit {
                    return failed_before;
                }
                let width = character.map_or(0, char::len_utf8);
                at = if is_backward { at - width } else { at + width };
                if transition & DEAD != 0 {
                    failed_before = at;
                    if scan != Scan::Search {
                        return failed_before;
                    }
                }
                state = transition >> STATE_SHIFT;
            }
        }
    }

    /// Tests whether the subpattern `node` matches, scanning from `from`. Returns `None` if it does
    /// not. Otherwise returns a position at or before the start of the match.
    pub fn find(self, node: &Node, scan: Scan, from: usize) -> Option<usize> {
        let limit = if scan == Scan::Backward { 0 } else { self.text.len() };
        let mut is_found = false;
        let earliest = self.scan(node, scan, from, limit, |_| {
            is_found = true;
            false
        });
        is_found.then_some(earliest)
    }

    fn satisfies(self, lookaround: &Lookaround, at: usize) -> bool {
        let scan = match lookaround.direction {
            Direction::Forward => Scan::Forward,
            Direction::Backward => Scan::Backward,
        };
        self.find(&lookaround.body, scan, at).is_some() != lookaround.is_negated
    }
}
