//! Parses advanced, extended and basic regular expressions.

use std::rc::Rc;

use types::{SqlError, SqlResult};

use super::characters::{CharacterSet, Item, class_named, collating_element};
use super::tree::{
    Assertion, Direction, Kind, Lookaround, Node, Preference, Quantifier, UNBOUNDED,
};
use super::{Flags, Syntax, invalid, too_complex};

const MAX_GROUPS: usize = 1_000;
const MAX_COUNT: u32 = 255;

fn bad_escape() -> SqlError {
    invalid("invalid escape \\ sequence")
}

fn unbalanced_parentheses() -> SqlError {
    invalid("parentheses () not balanced")
}

fn unbalanced_brackets() -> SqlError {
    invalid("brackets [] not balanced")
}

enum Escape {
    Item(Item),
    Assertion(Assertion),
    BackReference(usize),
}

/// Parses a regular expression. Returns its syntax tree, its number of capture groups, and `flags`
/// updated by the pattern's embedded options, such as `(?i)`.
pub(super) fn parse(pattern: &str, flags: Flags) -> SqlResult<(Rc<Node>, usize, Flags)> {
    let mut parser =
        Parser { rest: pattern, flags, groups: Vec::new(), depth: 0, in_lookaround: false };
    parser.options()?;
    let root = match parser.flags.syntax {
        Syntax::Literal => Node::concatenation(
            parser
                .rest
                .chars()
                .map(|next| Node::new(parser.one(Item::single(next))))
                .collect::<SqlResult<_>>()?,
        )?,
        _ => parser.alternatives()?,
    };
    Ok((root, parser.groups.len(), parser.flags))
}

struct Parser<'a> {
    rest: &'a str,
    flags: Flags,
    /// The parsed pattern of each capture group; `None` until the group's closing parenthesis is
    /// read.
    groups: Vec<Option<Rc<Node>>>,
    depth: usize,
    in_lookaround: bool,
}

impl Parser<'_> {
    fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn is_basic(&self) -> bool {
        self.flags.syntax == Syntax::Basic
    }

    fn is_advanced(&self) -> bool {
        self.flags.syntax == Syntax::Advanced
    }

    /// Returns how the current syntax spells a parenthesis or brace, given its escaped form such as
    /// `\(`. Basic regular expressions need the backslash; the other syntaxes omit it.
    fn spelled(&self, escaped: &'static str) -> &'static str {
        &escaped[usize::from(!self.is_basic())..]
    }

    fn options(&mut self) -> SqlResult<()> {
        if self.flags.syntax == Syntax::Literal || self.take("***=") {
            self.flags.syntax = Syntax::Literal;
        } else if self.take("***:") {
            self.flags.syntax = Syntax::Advanced;
        }
        if self.is_advanced()
            && let Some(rest) = self.rest.strip_prefix("(?")
            && rest.starts_with(types::unicode::is_alphabetic)
        {
            let bad = || invalid("invalid embedded option");
            let (options, rest) = rest.split_once(')').ok_or_else(bad)?;
            options.chars().try_for_each(|option| self.flags.set(option)).map_err(|_| bad())?;
            self.rest = rest;
        }
        Ok(())
    }

    fn skip_comments(&mut self) {
        loop {
            if self.flags.expanded {
                self.rest = self.rest.trim_start();
            }
            let end = if self.flags.expanded && self.take("#") {
                '\n'
            } else if self.is_advanced() && self.take("(?#") {
                ')'
            } else {
                return;
            };
            self.rest = self.rest.split_once(end).map_or("", |parts| parts.1);
        }
    }

    fn alternatives(&mut self) -> SqlResult<Rc<Node>> {
        limits::check();
        let mut branches = vec![self.branch()?];
        while self.take("|") {
            branches.push(self.branch()?);
        }
        if branches.len() == 1 {
            Ok(branches.remove(0))
        } else {
            Node::new(Kind::Alternatives(branches))
        }
    }

    fn at_branch_end(&mut self) -> bool {
        self.skip_comments();
        self.rest.is_empty()
            || (self.depth > 0 && self.rest.starts_with(self.spelled("\\)")))
            || (!self.is_basic() && self.rest.starts_with('|'))
    }

    fn branch(&mut self) -> SqlResult<Rc<Node>> {
        let mut atoms = Vec::new();
        while !self.at_branch_end() {
            let (atom, is_constraint) = if self.take(self.spelled("\\(")) {
                let group = self.group()?;
                (Rc::clone(&group), matches!(group.kind, Kind::Lookaround(_)))
            } else {
                let kind = self.atom(atoms.len())?;
                let is_constraint = matches!(kind, Kind::Assertion(_));
                (Node::new(kind)?, is_constraint)
            };
            match if is_constraint { None } else { self.quantifier()? } {
                None => atoms.push(atom),
                Some(Quantifier { max: 0, .. }) => {}
                Some(quantifier) => atoms.push(Node::new(Kind::Repeat(atom, quantifier))?),
            }
        }
        Node::concatenation(atoms)
    }

    /// Reads a number of at most `most` digits.
    fn number(&mut self, radix: u32, most: usize) -> Option<u32> {
        let length = self.rest.chars().take(most).take_while(|next| next.is_digit(radix)).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        (length > 0).then(|| u32::from_str_radix(digits, radix).unwrap_or(u32::MAX))
    }

    fn count(&mut self) -> Option<u32> {
        self.skip_comments();
        self.number(10, usize::MAX).inspect(|_| self.skip_comments())
    }

    fn quantifier(&mut self) -> SqlResult<Option<Quantifier>> {
        self.skip_comments();
        let start = self.rest;
        let (min, max, is_range) = if self.take("*") {
            (0, None, true)
        } else if !self.is_basic() && self.take("+") {
            (1, None, true)
        } else if !self.is_basic() && self.take("?") {
            (0, Some(1), true)
        } else if self.take(self.spelled("\\{"))
            && let Some(min) = self.count()
        {
            let is_range = self.take(",");
            let max = if is_range { self.count() } else { Some(min) };
            if self.rest.is_empty() {
                return Err(invalid("braces {} not balanced"));
            }
            if !self.take(self.spelled("\\}")) || !(min..=MAX_COUNT).contains(&max.unwrap_or(min)) {
                return Err(invalid("invalid repetition count(s)"));
            }
            (min, max, is_range)
        } else {
            self.rest = start;
            return Ok(None);
        };
        let preference = if self.is_advanced() && self.take("?") {
            Preference::Shortest
        } else {
            Preference::Longest
        };
        Ok(Some(Quantifier {
            min: min as usize,
            max: max.map_or(UNBOUNDED, |max| max as usize),
            preference: is_range.then_some(preference),
        }))
    }

    fn group_body(&mut self) -> SqlResult<Rc<Node>> {
        self.depth += 1;
        if self.depth.max(self.groups.len()) > MAX_GROUPS {
            return Err(too_complex());
        }
        let body = self.alternatives()?;
        self.depth -= 1;
        if self.take(self.spelled("\\)")) { Ok(body) } else { Err(unbalanced_parentheses()) }
    }

    fn group(&mut self) -> SqlResult<Rc<Node>> {
        let marker = ["?:", "?=", "?!", "?<=", "?<!"]
            .into_iter()
            .find(|marker| self.is_advanced() && self.take(marker));
        match marker {
            None if !self.in_lookaround => {
                self.groups.push(None);
                let number = self.groups.len();
                let body = self.group_body()?;
                self.groups[number - 1] = Some(Rc::clone(&body));
                Node::new(Kind::Group(number, body))
            }
            None | Some("?:") => self.group_body(),
            Some(marker) => {
                let outer = std::mem::replace(&mut self.in_lookaround, true);
                let body = self.group_body()?;
                self.in_lookaround = outer;
                let direction =
                    if marker.contains('<') { Direction::Backward } else { Direction::Forward };
                Node::new(Kind::Lookaround(Lookaround {
                    body,
                    direction,
                    is_negated: marker.contains('!'),
                }))
            }
        }
    }

    fn any_of(&self, items: Vec<Item>) -> Kind {
        Kind::Set(Rc::new(CharacterSet {
            items,
            is_negated: false,
            ignores_case: self.flags.ignore_case,
            is_ascii: self.flags.is_ascii,
        }))
    }

    fn none_of(&self, mut items: Vec<Item>) -> Kind {
        items.extend(self.flags.newline_stops.then(|| Item::single('\n')));
        Kind::Set(Rc::new(CharacterSet {
            items,
            is_negated: true,
            ignores_case: self.flags.ignore_case,
            is_ascii: self.flags.is_ascii,
        }))
    }

    fn one(&self, item: Item) -> Kind {
        self.any_of(vec![item])
    }

    /// Parses an atom. `position` is the number of preceding atoms in its branch.
    fn atom(&mut self, position: usize) -> SqlResult<Kind> {
        if self.is_basic() && position == 0 && self.take("*") {
            return Ok(self.one(Item::single('*')));
        }
        if self.quantifier()?.is_some() {
            return Err(invalid("quantifier operand invalid"));
        }
        if self.flags.syntax != Syntax::Extended && self.take(self.spelled("\\)")) {
            return Err(unbalanced_parentheses());
        }
        let by_lines = self.flags.newline_anchors;
        Ok(match self.next().ok_or_else(unbalanced_parentheses)? {
            '^' if !self.is_basic() || position == 0 => {
                Kind::Assertion(if by_lines { Assertion::LineStart } else { Assertion::TextStart })
            }
            '$' if !self.is_basic() || self.at_branch_end() => {
                Kind::Assertion(if by_lines { Assertion::LineEnd } else { Assertion::TextEnd })
            }
            '.' => self.none_of(Vec::new()),
            '[' if self.take("[:<:]]") => Kind::Assertion(Assertion::WordStart),
            '[' if self.take("[:>:]]") => Kind::Assertion(Assertion::WordEnd),
            '[' if self.take("^") => self.bracket().map(|items| self.none_of(items))?,
            '[' => self.bracket().map(|items| self.any_of(items))?,
            '\\' => match self.escape()? {
                Escape::Item(item) => self.one(item),
                Escape::Assertion(assertion) => Kind::Assertion(assertion),
                Escape::BackReference(number) => match self.groups.get(number - 1) {
                    Some(Some(body)) if !self.in_lookaround => {
                        Kind::BackReference(number, Rc::clone(body))
                    }
                    _ => return Err(invalid("invalid backreference number")),
                },
            },
            other => self.one(Item::single(other)),
        })
    }

    fn escape(&mut self) -> SqlResult<Escape> {
        let start = self.rest;
        let letter = self.next().ok_or_else(bad_escape)?;
        let single = |code: u32| Escape::Item(Item::single(code));
        let class = |name| {
            let kind = if letter.is_uppercase() { Item::Complement } else { Item::Class };
            class_named(name).map(kind).map(Escape::Item).ok_or_else(bad_escape)
        };
        Ok(match letter {
            '<' if self.is_basic() => Escape::Assertion(Assertion::WordStart),
            '>' if self.is_basic() => Escape::Assertion(Assertion::WordEnd),
            '1'..='9' if self.is_basic() => Escape::BackReference(letter as usize - '0' as usize),
            _ if !self.is_advanced() || !letter.is_ascii_alphanumeric() => single(letter.into()),
            'a' => single(0x07),
            'b' => single(0x08),
            't' => single(0x09),
            'n' => single(0x0a),
            'v' => single(0x0b),
            'f' => single(0x0c),
            'r' => single(0x0d),
            'e' => single(0x1b),
            'B' => single('\\'.into()),
            'c' => single(u32::from(self.next().ok_or_else(bad_escape)?) & 0x1f),
            'd' | 'D' => class("digit")?,
            's' | 'S' => class("space")?,
            'w' | 'W' => class("word")?,
            'A' => Escape::Assertion(Assertion::TextStart),
            'Z' => Escape::Assertion(Assertion::TextEnd),
            'm' => Escape::Assertion(Assertion::WordStart),
            'M' => Escape::Assertion(Assertion::WordEnd),
            'y' => Escape::Assertion(Assertion::WordBoundary),
            'Y' => Escape::Assertion(Assertion::NoWordBoundary),
            'x' => single(self.hexadecimal(1, 255)?),
            'u' => single(self.hexadecimal(4, 4)?),
            'U' => single(self.hexadecimal(8, 8)?),
            '0'..='9' => {
                self.rest = start;
                let number = self.number(10, 255).unwrap_or(0) as usize;
                if letter != '0' && number <= self.groups.len().max(9) {
                    return Ok(Escape::BackReference(number));
                }
                self.rest = start;
                single(self.number(8, if letter < '4' { 3 } else { 2 }).ok_or_else(bad_escape)?)
            }
            _ => return Err(bad_escape()),
        })
    }

    fn hexadecimal(&mut self, least: usize, most: usize) -> SqlResult<u32> {
        let before = self.rest.len();
        self.number(16, most)
            .filter(|code| before - self.rest.len() >= least && *code < i32::MAX as u32)
            .ok_or_else(bad_escape)
    }

    fn bracket(&mut self) -> SqlResult<Vec<Item>> {
        let bad_range = || invalid("invalid character range");
        let is_range = |rest: &str| rest.starts_with('-') && !rest.starts_with("-]");
        let mut items = Vec::new();
        while items.is_empty() || !self.take("]") {
            if !items.is_empty() && is_range(self.rest) {
                return Err(bad_range());
            }
            items.push(match self.bracket_item()? {
                Item::Range(low, _) if is_range(self.rest) && self.take("-") => {
                    match self.bracket_item()? {
                        Item::Range(high, _) if low <= high => Item::Range(low, high),
                        _ => return Err(bad_range()),
                    }
                }
                item => item,
            });
        }
        Ok(items)
    }

    fn bracket_item(&mut self) -> SqlResult<Item> {
        if let Some((open, close)) =
            [("[:", ":]"), ("[.", ".]"), ("[=", "=]")].into_iter().find(|pair| self.take(pair.0))
        {
            let (name, rest) = self.rest.split_once(close).ok_or_else(unbalanced_brackets)?;
            self.rest = rest;
            return match open {
                "[:" => class_named(name)
                    .map(Item::Class)
                    .ok_or_else(|| invalid("invalid character class")),
                _ => collating_element(name)
                    .map(Item::single)
                    .ok_or_else(|| invalid("invalid collating element")),
            };
        }
        match self.next().ok_or_else(unbalanced_brackets)? {
            '\\' if self.is_advanced() => match self.escape()? {
                Escape::Item(item) => Ok(item),
                Escape::Assertion(_) | Escape::BackReference(_) => Err(bad_escape()),
            },
            other => Ok(Item::single(other)),
        }
    }
}
