//! The syntax tree of a regular expression. Its shape follows PostgreSQL's rules for which parts of
//! a pattern are greedy (section 9.7.3.5 of the manual).

use std::cell::{OnceCell, RefCell};
use std::ops::Range;
use std::rc::Rc;

use types::SqlResult;

use super::automaton::Automaton;
use super::characters::CharacterSet;
use super::too_complex;

pub(super) const UNBOUNDED: usize = usize::MAX;
/// The limit on automaton states, after expanding counted repetitions.
const MAX_SIZE: usize = 250_000;
const MAX_HEIGHT: usize = 2_500;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Preference {
    Longest,
    Shortest,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Direction {
    Forward,
    Backward,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Assertion {
    TextStart,
    TextEnd,
    LineStart,
    LineEnd,
    WordStart,
    WordEnd,
    WordBoundary,
    NoWordBoundary,
}

#[derive(Clone)]
pub(super) struct Lookaround {
    pub body: Rc<Node>,
    pub direction: Direction,
    pub is_negated: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Quantifier {
    pub min: usize,
    pub max: usize,
    /// Whether the quantifier prefers the longest or the shortest match. `None` for `{m}`, which
    /// inherits the preference of its operand.
    pub preference: Option<Preference>,
}

pub(super) enum Kind {
    Set(Rc<CharacterSet>),
    Assertion(Assertion),
    Lookaround(Lookaround),
    /// A concatenation without capture groups. The matcher need not determine where each part's
    /// match ends.
    Sequence(Vec<Rc<Node>>),
    /// A concatenation of two parts. The greediness of the left part decides where the match is
    /// divided between them.
    Pair([Rc<Node>; 2]),
    Alternatives(Vec<Rc<Node>>),
    Repeat(Rc<Node>, Quantifier),
    Group(usize, Rc<Node>),
    /// A back reference such as `\1`. Holds the number and the pattern of the group that it refers
    /// to.
    BackReference(usize, Rc<Node>),
}

pub(super) struct Node {
    pub kind: Kind,
    pub preference: Option<Preference>,
    /// Whether this subpattern has both greedy and non-greedy parts.
    is_mixed: bool,
    /// The numbers of the capture groups inside this subpattern.
    pub groups: Range<usize>,
    pub has_back_reference: bool,
    pub size: usize,
    height: usize,
    /// The automata that match this node, one for each kind of [`super::automaton::Scan`]. Each is
    /// built on first use.
    pub automata: [OnceCell<Box<RefCell<Automaton>>>; 3],
}

fn conflict(left: Option<Preference>, right: Option<Preference>) -> bool {
    left.is_some() && right.is_some() && left != right
}

impl Node {
    pub fn new(kind: Kind) -> SqlResult<Rc<Node>> {
        limits::check();
        let (mut preference, mut groups, mut size, mut height, mut copies) = (None, 0..0, 1, 0, 1);
        let children: &[Rc<Node>] = match &kind {
            Kind::Set(_) | Kind::Assertion(_) => &[],
            Kind::Lookaround(Lookaround { body, .. }) | Kind::BackReference(_, body) => {
                (size, height) = (body.size + 1, body.height + 1);
                &[]
            }
            Kind::Sequence(parts) => parts,
            Kind::Pair(parts) => parts,
            Kind::Alternatives(parts) => {
                preference = Some(Preference::Longest);
                parts
            }
            Kind::Repeat(body, quantifier) => {
                preference = quantifier.preference;
                copies = if quantifier.max == UNBOUNDED {
                    quantifier.min.max(1)
                } else {
                    quantifier.max
                };
                std::slice::from_ref(body)
            }
            Kind::Group(number, body) => {
                groups = *number..number + 1;
                std::slice::from_ref(body)
            }
        };
        let (mut is_mixed, mut has_back_reference) =
            (false, matches!(kind, Kind::BackReference(..)));
        for child in children {
            is_mixed |= child.is_mixed || conflict(preference, child.preference);
            preference = preference.or(child.preference);
            has_back_reference |= child.has_back_reference;
            groups = if groups.is_empty() {
                child.groups.clone()
            } else {
                groups.start..groups.end.max(child.groups.end)
            };
            size += child.size * copies;
            height = height.max(child.height + 1);
        }
        if size > MAX_SIZE || height > MAX_HEIGHT {
            return Err(too_complex());
        }
        Ok(Rc::new(Node {
            kind,
            preference,
            is_mixed,
            groups,
            has_back_reference,
            size,
            height,
            automata: Default::default(),
        }))
    }

    /// Whether the node contains no capture groups or back references. For such a node, the matcher
    /// need not determine which text each child node matched.
    pub fn is_plain(&self) -> bool {
        self.groups.is_empty() && !self.has_back_reference
    }

    /// Whether every match starts at the start of the text.
    pub fn is_anchored(&self) -> bool {
        match &self.kind {
            Kind::Assertion(assertion) => *assertion == Assertion::TextStart,
            Kind::Sequence(parts) => parts.first().is_some_and(|first| first.is_anchored()),
            Kind::Pair([first, _]) | Kind::Group(_, first) => first.is_anchored(),
            Kind::Alternatives(parts) => parts.iter().all(|part| part.is_anchored()),
            Kind::Set(_) | Kind::Lookaround(_) | Kind::Repeat(..) | Kind::BackReference(..) => {
                false
            }
        }
    }

    /// Builds the regular expression node that matches `atoms` one after another. Adjacent atoms
    /// are merged into one `Sequence` node if they have the same greediness and contain no capture
    /// groups or back references.
    pub fn concatenation(atoms: Vec<Rc<Node>>) -> SqlResult<Rc<Node>> {
        if atoms.iter().all(|atom| atom.is_plain()) {
            return Node::new(Kind::Sequence(atoms));
        }
        let (mut parts, mut run, mut preference) = (Vec::new(), Vec::new(), None);
        for atom in atoms {
            if atom.is_plain() && !atom.is_mixed && !conflict(preference, atom.preference) {
                preference = preference.or(atom.preference);
                run.push(atom);
                continue;
            }
            if !run.is_empty() {
                parts.push(Node::new(Kind::Sequence(std::mem::take(&mut run)))?);
            }
            parts.push(atom);
            preference = None;
        }
        let last = match parts.pop_if(|_| run.is_empty()) {
            Some(last) => last,
            None => Node::new(Kind::Sequence(run))?,
        };
        parts.into_iter().try_rfold(last, |rest, part| Node::new(Kind::Pair([part, rest])))
    }
}
