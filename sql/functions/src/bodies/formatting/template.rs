//! Parses number templates such as `9,990.99PR`, and rejects incompatible patterns.

use types::formats::{Formats, LocaleSetting};
use types::{SqlError, SqlResult, sqlstate};

/// One element of a number format for `to_char` or `to_number`: a pattern such as `9`, or a literal
/// character.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Node {
    Nine,
    Zero,
    /// The decimal point: `.` or `D`, which are equivalent in the C locale.
    Point,
    /// The group (thousands) separator: `,` or `G`.
    Group,
    Currency,
    Roman {
        lower: bool,
    },
    Ordinal {
        lower: bool,
    },
    Minus,
    Plus,
    Sign,
    /// `S`, `V`, `B`, `FM`, `PR`, `SP`, `C`: modifiers that produce no output at their own
    /// position.
    Silent,
    Character(char),
}

/// Whether the `S` pattern writes the sign before or after the number.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Anchor {
    Before,
    After,
}

#[derive(Default)]
pub(super) struct NumberTemplate {
    pub nodes: Vec<Node>,
    /// The number of digits before and after the decimal point.
    pub before: usize,
    pub after: usize,
    /// The number of digit positions after `V`. The value is multiplied by 10 to this power.
    pub shift: usize,
    /// The positions of the template's `0` patterns, counted in digit placeholders. `zero_start` is
    /// the number of placeholders before the first `0`; it is set only if that `0` precedes the
    /// decimal point. `zero_end` is the number of placeholders up to and including the last `0`.
    pub zero_start: Option<usize>,
    pub zero_end: usize,
    pub anchor: Option<Anchor>,
    /// The number of digit placeholders (`9` or `0`) that precede the sign pattern `S` in the
    /// template. Placeholders after the decimal point are not counted.
    pub sign_digits: usize,
    pub unfilled: bool,
    pub point: bool,
    pub minus: bool,
    pub plus: bool,
    pub brackets: bool,
    pub roman: bool,
    pub scientific: bool,
    blank: bool,
    multiplied: bool,
}

/// The keywords of a number template, in the order in which they are tried. Each also matches in
/// lower case.
const WORDS: [(&str, Word); 20] = [
    (",", Word::Plain(Node::Group)),
    (".", Word::Point),
    ("0", Word::Zero),
    ("9", Word::Nine),
    ("B", Word::Blank),
    ("C", Word::Plain(Node::Silent)),
    ("D", Word::Point),
    ("EEEE", Word::Scientific),
    ("FM", Word::Unfilled),
    ("G", Word::Plain(Node::Group)),
    ("L", Word::Plain(Node::Currency)),
    ("MI", Word::Minus),
    ("PL", Word::Plus),
    ("PR", Word::Brackets),
    ("RN", Word::Roman),
    ("SG", Word::Sign),
    ("SP", Word::Plain(Node::Silent)),
    ("S", Word::Anchor),
    ("TH", Word::Ordinal),
    ("V", Word::Shift),
];

#[derive(Clone, Copy)]
enum Word {
    Plain(Node),
    Point,
    Zero,
    Nine,
    Blank,
    Scientific,
    Unfilled,
    Minus,
    Plus,
    Brackets,
    Roman,
    Sign,
    Anchor,
    Ordinal,
    Shift,
}

fn syntax_error(message: &str) -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, message)
}

impl NumberTemplate {
    pub fn parse(template: &str, formats: &Formats) -> SqlResult<NumberTemplate> {
        let mut parsed = NumberTemplate::default();
        let mut rest = template;
        while let Some(first) = rest.chars().next() {
            limits::check();
            let word = WORDS.iter().find_map(|(word, meaning)| {
                if rest.starts_with(word) {
                    return Some((word.len(), *meaning, false));
                }
                let lower = rest.starts_with(&word.to_ascii_lowercase());
                lower.then_some((word.len(), *meaning, true))
            });
            if let Some((length, meaning, lower)) = word {
                match &rest[..length] {
                    "D" | "d" | "G" | "g" => formats.require_locale(LocaleSetting::Numeric)?,
                    "L" | "l" => formats.require_locale(LocaleSetting::Monetary)?,
                    _ => {}
                }
                parsed.word(meaning, lower)?;
                rest = &rest[length..];
            } else if let Some(quoted) = rest.strip_prefix('"') {
                rest = parsed.quoted(quoted);
            } else {
                let rest_of_escape = rest.strip_prefix('\\').filter(|rest| rest.starts_with('"'));
                if let Some(escaped) = rest_of_escape {
                    parsed.nodes.push(Node::Character('"'));
                    rest = &escaped[1..];
                } else {
                    parsed.nodes.push(Node::Character(first));
                    rest = &rest[first.len_utf8()..];
                }
            }
        }
        Ok(parsed)
    }

    /// Adds the literal characters up to the closing quote, and returns the text after the quote.
    fn quoted<'a>(&mut self, text: &'a str) -> &'a str {
        let mut characters = text.char_indices();
        while let Some((at, character)) = characters.next() {
            limits::check();
            match character {
                '"' => return &text[at + 1..],
                '\\' => {
                    if let Some((_, escaped)) = characters.next() {
                        self.nodes.push(Node::Character(escaped));
                    }
                }
                character => self.nodes.push(Node::Character(character)),
            }
        }
        ""
    }

    fn word(&mut self, word: Word, lower: bool) -> SqlResult<()> {
        if self.scientific && !matches!(word, Word::Scientific) {
            return Err(syntax_error("\"EEEE\" must be the last pattern used"));
        }
        let signed = self.plus || self.minus;
        let node = match word {
            Word::Plain(node) => node,
            Word::Nine => self.add_nine()?,
            Word::Zero => self.add_zero()?,
            Word::Blank => {
                self.blank |= self.before == 0 && self.after == 0 && self.zero_start.is_none();
                Node::Silent
            }
            Word::Point => {
                if self.point {
                    return Err(syntax_error("multiple decimal points"));
                }
                if self.multiplied {
                    return Err(syntax_error("cannot use \"V\" and decimal point together"));
                }
                self.point = true;
                Node::Point
            }
            Word::Unfilled => {
                self.unfilled = true;
                Node::Silent
            }
            Word::Anchor => {
                if self.anchor.is_some() {
                    return Err(syntax_error("cannot use \"S\" twice"));
                }
                if signed || self.brackets {
                    return Err(syntax_error(
                        "cannot use \"S\" and \"PL\"/\"MI\"/\"SG\"/\"PR\" together",
                    ));
                }
                self.anchor = Some(if self.point { Anchor::After } else { Anchor::Before });
                self.sign_digits = self.before;
                Node::Silent
            }
            Word::Minus | Word::Plus | Word::Sign => {
                let (name, node) = match word {
                    Word::Minus => ("MI", Node::Minus),
                    Word::Plus => ("PL", Node::Plus),
                    _ => ("SG", Node::Sign),
                };
                if self.anchor.is_some() {
                    return Err(syntax_error(&format!("cannot use \"S\" and \"{name}\" together")));
                }
                self.minus |= !matches!(word, Word::Plus);
                self.plus |= !matches!(word, Word::Minus);
                node
            }
            Word::Brackets => {
                if signed || self.anchor.is_some() {
                    return Err(syntax_error(
                        "cannot use \"PR\" and \"S\"/\"PL\"/\"MI\"/\"SG\" together",
                    ));
                }
                self.brackets = true;
                Node::Silent
            }
            Word::Roman => {
                self.roman = true;
                Node::Roman { lower }
            }
            Word::Ordinal => Node::Ordinal { lower },
            Word::Shift => {
                if self.point {
                    return Err(syntax_error("cannot use \"V\" and decimal point together"));
                }
                self.multiplied = true;
                Node::Silent
            }
            Word::Scientific => self.set_scientific()?,
        };
        self.nodes.push(node);
        Ok(())
    }

    fn add_nine(&mut self) -> SqlResult<Node> {
        if self.brackets {
            return Err(syntax_error("\"9\" must be ahead of \"PR\""));
        }
        if self.multiplied {
            self.shift += 1;
        } else {
            *(if self.point { &mut self.after } else { &mut self.before }) += 1;
        }
        Ok(Node::Nine)
    }

    fn add_zero(&mut self) -> SqlResult<Node> {
        if self.brackets {
            return Err(syntax_error("\"0\" must be ahead of \"PR\""));
        }
        if self.zero_start.is_none() && !self.point {
            self.zero_start = Some(self.before);
        }
        *(if self.point { &mut self.after } else { &mut self.before }) += 1;
        self.zero_end = self.before + self.after;
        Ok(Node::Zero)
    }

    fn set_scientific(&mut self) -> SqlResult<Node> {
        if self.scientific {
            return Err(syntax_error("cannot use \"EEEE\" twice"));
        }
        let signed = self.plus || self.minus || self.anchor.is_some() || self.brackets;
        if signed || self.blank || self.unfilled || self.roman || self.multiplied {
            return Err(syntax_error("\"EEEE\" is incompatible with other formats").detail(
                "\"EEEE\" may only be used together with digit and decimal point patterns.",
            ));
        }
        self.scientific = true;
        Ok(Node::Silent)
    }
}
