//! Given a match of a whole regular expression, determines the text that each subpattern matched.
//! This sets the capture groups and verifies back references.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::rc::Rc;

use types::unicode::lower_char;

use super::automaton::{Input, Scan};
use super::tree::{Kind, Node, Preference, Quantifier, UNBOUNDED};

pub(super) type Span = Range<usize>;
/// A cache that maps the address of a repetition node `x{m,n}` to the node `x{m-1,n-1}`, which
/// matches all iterations but the last.
pub(super) type Prefixes = RefCell<HashMap<*const Node, Rc<Node>>>;

pub(super) struct Captures<'a> {
    pub input: Input<'a>,
    pub ignores_case: bool,
    pub prefixes: &'a Prefixes,
    pub groups: Vec<Option<Span>>,
}

impl Captures<'_> {
    /// Returns the text positions at which a match of the subpattern `node` can end if it starts at
    /// `span.start`. The position that its greediness prefers comes last.
    pub fn ends(&self, node: &Node, span: Span) -> Vec<u32> {
        let mut ends = Vec::new();
        self.input.scan(node, Scan::Forward, span.start, span.end, |end| {
            ends.push(end as u32);
            true
        });
        if node.preference == Some(Preference::Shortest) {
            ends.reverse();
        }
        ends
    }

    fn covers(&self, node: &Node, span: &Span) -> bool {
        let mut last = None;
        self.input.scan(node, Scan::Forward, span.start, span.end, |end| {
            last = Some(end);
            true
        });
        last == Some(span.end)
    }

    /// Sets the capture groups inside the subpattern `node` for its match of the text range `span`.
    /// The automaton of `node` must have accepted that range. Returns false only if a back
    /// reference does not match; all groups of `node` are then unset.
    pub fn assign(&mut self, node: &Node, span: Span) -> bool {
        limits::check();
        if node.is_plain() {
            return true;
        }
        self.groups[node.groups.clone()].fill(None);
        let is_match = match &node.kind {
            Kind::Set(_) | Kind::Assertion(_) | Kind::Lookaround(_) | Kind::Sequence(_) => true,
            Kind::Group(number, body) => {
                self.groups[*number] = Some(span.clone());
                self.assign(body, span)
            }
            Kind::Alternatives(parts) => {
                parts.iter().any(|part| self.covers(part, &span) && self.assign(part, span.clone()))
            }
            Kind::Pair([left, right]) => {
                self.boundaries(left, right, &span).into_iter().rev().any(|middle| {
                    self.assign(left, span.start..middle as usize)
                        && self.assign(right, middle as usize..span.end)
                })
            }
            Kind::BackReference(number, _) => self.repeats_group(*number, 1, 1, span),
            Kind::Repeat(body, quantifier) => match body.kind {
                Kind::BackReference(number, _) => {
                    self.repeats_group(number, quantifier.min, quantifier.max, span)
                }
                _ if quantifier.min > 0 && !body.has_back_reference => {
                    self.assign_last(node, body, *quantifier, span)
                }
                _ => self.assign_each(body, *quantifier, span),
            },
        };
        if !is_match {
            self.groups[node.groups.clone()].fill(None);
        }
        is_match
    }

    /// Returns the positions at which `span` can be split so that `left` matches the first part and
    /// `right` matches the second. They are ordered as in [`Captures::ends`].
    fn boundaries(&self, left: &Node, right: &Node, span: &Span) -> Vec<u32> {
        let mut ends = self.ends(left, span.clone());
        if ends.len() > 1 {
            let mut starts = vec![false; span.len() + 1];
            self.input.scan(right, Scan::Backward, span.end, span.start, |start| {
                starts[start - span.start] = true;
                true
            });
            ends.retain(|end| starts[*end as usize - span.start]);
        }
        ends
    }

    fn repeats_group(&self, number: usize, min: usize, max: usize, span: Span) -> bool {
        let Some(group) = self.groups[number].clone() else { return false };
        if group.is_empty() {
            return span.is_empty();
        }
        let fold = |character: char| {
            limits::check();
            let has_case = !self.input.is_ascii || character.is_ascii();
            if self.ignores_case && has_case { lower_char(character) } else { character }
        };
        let (wanted, mut found) = (&self.input.text[group], self.input.text[span].chars());
        let mut count = 0;
        while count < max && !found.as_str().is_empty() {
            if !wanted.chars().all(|next| found.next().map(fold) == Some(fold(next))) {
                return false;
            }
            count += 1;
        }
        count >= min && found.as_str().is_empty()
    }

    /// Sets the capture groups inside a repeated subpattern. A group captures only the last
    /// iteration, so `x{m,n}` is split into `x{m-1,n-1}` and a final `x`, and only that `x` is
    /// examined.
    fn assign_last(
        &mut self,
        node: &Node,
        body: &Rc<Node>,
        quantifier: Quantifier,
        span: Span,
    ) -> bool {
        let build = || {
            let max = if quantifier.max == UNBOUNDED { UNBOUNDED } else { quantifier.max - 1 };
            let fewer = Quantifier { min: quantifier.min - 1, max, ..quantifier };
            Node::new(Kind::Repeat(Rc::clone(body), fewer))
                .expect("the prefix is no larger than the whole repetition")
        };
        let prefix = Rc::clone(self.prefixes.borrow_mut().entry(node).or_insert_with(build));
        self.boundaries(&prefix, body, &span)
            .pop()
            .is_some_and(|middle| self.assign(body, middle as usize..span.end))
    }

    /// Divides the matched text `span` among the iterations of a repeated subpattern such as
    /// `(a|b)*`, by a depth-first search for the end of each iteration. An iteration may be empty
    /// only if that is needed to reach the minimum count.
    fn assign_each(
        &mut self,
        body: &Node,
        Quantifier { min, max, .. }: Quantifier,
        span: Span,
    ) -> bool {
        if span.is_empty() {
            let prefers_none = min == 0 && body.preference == Some(Preference::Shortest);
            return prefers_none
                || (self.covers(body, &span) && self.assign(body, span))
                || min == 0;
        }
        let mut stack = vec![(span.start, self.ends(body, span.clone()))];
        let mut tried = HashSet::new();
        loop {
            limits::check();
            let count = stack.len();
            let Some((start, ends)) = stack.last_mut() else { return false };
            let (start, Some(end)) = (*start, ends.pop().map(|end| end as usize)) else {
                stack.pop();
                continue;
            };
            if end == span.end && count >= min {
                if self.assign(body, start..end) {
                    return true;
                }
                continue;
            }
            let may_be_empty =
                || count < min && self.input.text[end..span.end].chars().nth(min - count).is_none();
            if count < max
                && end < span.end
                && (start < end || may_be_empty())
                && (!body.has_back_reference || self.assign(body, start..end))
                && tried.insert((end, if max == UNBOUNDED { count.min(min) } else { count }))
            {
                stack.push((end, self.ends(body, end..span.end)));
            }
        }
    }
}
