//! The engines behind a compiled pattern, and PostgreSQL's choice among the matches that begin leftmost.
//!
//! Both engines try alternatives in order and take the first that fits, as Perl does. PostgreSQL takes the longest match
//! from the leftmost start (or the shortest, if the first quantifier is lazy). Where the two can differ, an automaton over
//! the same pattern says where PostgreSQL's match ends, and the groups are found in a second run that must end there.

use std::ops::Range;

use regex::RegexBuilder;
use regex_automata::{Anchored, Input, MatchKind};
use types::{SqlError, SqlResult, sqlstate};

use crate::EvalContext;

use super::interruptible::{Automaton, CheckedText, Linear};
use super::{Flags, PROGRAM_BYTES, invalid, too_complex};

/// Steps after which the backtracking engine gives up.
const BACKTRACKING_STEPS: usize = 2_000_000;
/// Pattern size × text length above which it uses the stepwise form.
const DELEGATED_STEPS: usize = 1 << 27;

/// Some milliseconds.
const BYTES_BETWEEN_CHECKS: usize = 1 << 20;

/// A compiled pattern.
pub(crate) struct Pattern {
    engine: Engine,
    extent: Option<Extent>,
}

enum Engine {
    Linear(Linear),
    Backtracking(Box<Backtracking>),
}

struct Backtracking {
    regex: fancy_regex::Regex,
    /// A slower form of a large pattern that can be interrupted at every repetition.
    stepwise: Option<fancy_regex::Regex>,
    size: usize,
}

impl Backtracking {
    fn for_text(&self, text: &str) -> &fancy_regex::Regex {
        let is_long = self.size.saturating_mul(text.len()) > DELEGATED_STEPS;
        self.stepwise.as_ref().filter(|_| is_long).unwrap_or(&self.regex)
    }
}

/// Where a match that begins at a given place ends.
struct Extent {
    longest: bool,
    automaton: Automaton,
    /// The pattern that must reach the end of the text.
    whole: Linear,
}

/// A match and its groups, as ranges of bytes.
pub(crate) struct Found<'t> {
    text: &'t str,
    groups: Vec<Option<Range<usize>>>,
}

impl<'t> Found<'t> {
    /// How many groups there are, the whole match among them.
    pub(crate) fn len(&self) -> usize {
        self.groups.len()
    }

    pub(crate) fn range(&self, group: usize) -> Option<Range<usize>> {
        self.groups.get(group)?.clone()
    }

    pub(crate) fn group(&self, group: usize) -> Option<&'t str> {
        self.text.get(self.range(group)?)
    }
}

fn builder(text: &str, flags: Flags) -> RegexBuilder {
    let mut builder = RegexBuilder::new(text);
    builder
        .case_insensitive(flags.ignore_case)
        .dot_matches_new_line(!flags.newline_stops)
        .multi_line(flags.newline_anchors)
        .size_limit(PROGRAM_BYTES);
    builder
}

fn refused(error: &regex::Error) -> SqlError {
    match error {
        regex::Error::CompiledTooBig(_) => too_complex(),
        _ => invalid("quantifier operand invalid"),
    }
}

impl Pattern {
    pub(super) fn linear(
        text: &str,
        flags: Flags,
        longest: Option<bool>,
        size: usize,
    ) -> SqlResult<Pattern> {
        let regex = builder(text, flags).build().map_err(|error| refused(&error))?;
        let extent = longest.and_then(|longest| {
            limits::check();
            let automaton = Automaton::new(text, flags, MatchKind::All)?;
            let whole = builder(&format!("(?:{text})\\z"), flags).build().ok()?;
            Some(Extent { longest, automaton, whole: Linear::new(whole, flags, size) })
        });
        Ok(Pattern { engine: Engine::Linear(Linear::new(regex, flags, size)), extent })
    }

    pub(super) fn backtracking(
        text: &str,
        stepwise: Option<&str>,
        flags: Flags,
        size: usize,
    ) -> SqlResult<Pattern> {
        let mut options = String::new();
        for (set, letter) in
            [(flags.ignore_case, 'i'), (!flags.newline_stops, 's'), (flags.newline_anchors, 'm')]
        {
            if set {
                options.push(letter);
            }
        }
        let build = |text: &str| {
            let text =
                if options.is_empty() { text.to_owned() } else { format!("(?{options}:{text})") };
            fancy_regex::RegexBuilder::new(&text).backtrack_limit(BACKTRACKING_STEPS).build()
        };
        let regex = build(text).map_err(|_| invalid("quantifier operand invalid"))?;
        let stepwise = stepwise.and_then(|text| build(text).ok());
        let engine = Engine::Backtracking(Box::new(Backtracking { regex, stepwise, size }));
        Ok(Pattern { engine, extent: None })
    }

    /// Groups of the pattern, the whole match among them.
    pub(crate) fn captures_len(&self) -> usize {
        match &self.engine {
            Engine::Linear(regex) => regex.captures_len(),
            Engine::Backtracking(forms) => forms.regex.captures_len(),
        }
    }

    pub(crate) fn is_match(&self, text: &str) -> SqlResult<bool> {
        match &self.engine {
            Engine::Linear(regex) => Ok(regex.is_match(text)),
            Engine::Backtracking(forms) => {
                forms.for_text(text).is_match(&CheckedText(text)).map_err(|_| gave_up())
            }
        }
    }

    /// The first match at or after a byte offset; the text before it still counts for `^` and boundaries.
    pub(crate) fn captures_at<'t>(&self, text: &'t str, at: usize) -> SqlResult<Option<Found<'t>>> {
        match &self.engine {
            Engine::Linear(regex) => Ok(regex.captures_at(text, at).map(|groups| {
                let whole = groups.first().cloned().flatten().unwrap_or(0..0);
                let Some(extent) = &self.extent else {
                    return Found { text, groups };
                };
                let end = extent.end(text, whole.start).unwrap_or(whole.end);
                if end == whole.end {
                    return Found { text, groups };
                }
                let mut groups = match extent.whole.captures_at(&text[..end], whole.start) {
                    Some(again)
                        if again[0].as_ref().is_some_and(|part| part.start == whole.start) =>
                    {
                        again
                    }
                    _ => groups,
                };
                if let Some(first) = groups.first_mut() {
                    *first = Some(whole.start..end);
                }
                Found { text, groups }
            })),
            Engine::Backtracking(forms) => {
                let checked = CheckedText(text);
                let found =
                    forms.for_text(text).captures_from_pos(&checked, at).map_err(|_| gave_up())?;
                Ok(found.map(|found| {
                    let groups = (0..found.len()).map(|group| found.get(group)).collect();
                    Found { text, groups }
                }))
            }
        }
    }
}

#[cold]
fn gave_up() -> SqlError {
    SqlError::new(
        sqlstate::PROGRAM_LIMIT_EXCEEDED,
        "regular expression failed: too many steps of backtracking",
    )
}

impl Extent {
    /// `None` if the automaton cannot say (a word boundary next to a character outside ASCII).
    fn end(&self, text: &str, start: usize) -> Option<usize> {
        let input = Input::new(text).range(start..).anchored(Anchored::Yes).earliest(!self.longest);
        self.automaton.match_end(&input).ok()?
    }
}

/// Matches one after another, from a byte offset; `^` still means the start of the whole text. Ends when the statement does.
pub(crate) struct Matches<'r, 't> {
    context: &'r dyn EvalContext,
    /// What may have been looked at since the statement was last asked whether it goes on. Each match may look at all that is left.
    passed: usize,
    pattern: &'r Pattern,
    text: &'t str,
    at: usize,
    last_end: Option<usize>,
}

impl<'r, 't> Matches<'r, 't> {
    pub(crate) fn new(
        context: &'r dyn EvalContext,
        pattern: &'r Pattern,
        text: &'t str,
        start: usize,
    ) -> Matches<'r, 't> {
        Matches { context, passed: 0, pattern, text, at: start, last_end: None }
    }

    fn captures(&mut self) -> SqlResult<Option<Found<'t>>> {
        self.passed += 1 + self.text.len() - self.at;
        if self.passed >= BYTES_BETWEEN_CHECKS {
            self.passed = 0;
            self.context.check_interrupts()?;
        }
        self.pattern.captures_at(self.text, self.at)
    }
}

impl<'t> Iterator for Matches<'_, 't> {
    type Item = SqlResult<Found<'t>>;

    fn next(&mut self) -> Option<SqlResult<Found<'t>>> {
        loop {
            if self.at > self.text.len() {
                return None;
            }
            let found = match self.captures() {
                Ok(found) => found?,
                Err(error) => {
                    self.at = self.text.len() + 1;
                    return Some(Err(error));
                }
            };
            let range = found.range(0)?;
            if range.is_empty() {
                let step = self.text[range.end..].chars().next().map_or(1, char::len_utf8);
                self.at = range.end + step;
                // An empty match right after a match is not another match.
                if self.last_end == Some(range.end) {
                    continue;
                }
            } else {
                self.at = range.end;
            }
            self.last_end = Some(range.end);
            return Some(Ok(found));
        }
    }
}
