//! Random scripts from a grammar, run in one session on both servers. After each step, its result
//! and the contents of all tables are compared.
//!
//! A round ends at its first difference, because later steps would only repeat it.

use std::ops::Range;

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::grammar::{self, Grammar};
use super::{INTERNAL_ERROR, Servers, Side};
use crate::wire::{Answer, Diagnostic};

/// A generator of scripts. Its grammar has the rules `setup`, `step` and `contents`.
pub struct Kind {
    pub flag: &'static str,
    grammar: &'static str,
    steps_per_round: usize,
    /// Whether notices and SQLSTATEs are compared. The grammar must then define their order, and
    /// give a statement at most one way to fail.
    compares_diagnostics: bool,
}

pub const CHANGES: Kind = Kind {
    flag: "--random-changes",
    grammar: "changes",
    steps_per_round: 120,
    compares_diagnostics: false,
};
pub const PROGRAMS: Kind = Kind {
    flag: "--programs",
    grammar: "programs",
    steps_per_round: 40,
    compares_diagnostics: true,
};
pub const EFFECTS: Kind =
    Kind { flag: "--effects", grammar: "effects", steps_per_round: 60, compares_diagnostics: true };

/// The marks around a part of a step that the shrinker may remove. They are not sent to a server.
const PART_MARKS: [char; 2] = ['«', '»'];
/// The SQLSTATEs of PostgreSQL's implementation limits and bugs. A step that fails with one of
/// these changes nothing in PostgreSQL, so it is not sent to Quorate.
const POSTGRES_LIMITS: [&str; 3] = ["0A000", "55006", INTERNAL_ERROR];

#[derive(Default)]
pub struct Summary {
    pub steps: u64,
    pub refused: u64,
    pub difference: Option<String>,
}

/// Runs one round. If the servers differ and `shrink` is set, the reported difference includes a
/// short script that reproduces it.
pub fn run(
    kind: &Kind,
    seed: u64,
    schema: &str,
    servers: &Servers,
    shrink: bool,
) -> Result<Summary, String> {
    let text = grammar::read(kind.grammar)?;
    let role = &format!("{schema}_user");
    let grammar = Grammar::parse(&text, &[("schema", schema), ("role", role)]);
    let random = &mut StdRng::seed_from_u64(seed);
    let setup = grammar.alternatives("setup")?;
    let templates = setup.iter().chain(std::iter::repeat_n(&"{step}", kind.steps_per_round));
    let mut steps: Vec<String> =
        templates.map(|template| grammar.expand(template, random)).collect::<Result<_, _>>()?;
    let runner =
        Runner { kind, servers, schema, role, contents: &grammar.expand("{contents}", random)? };
    let mut summary = runner.run(&steps)?;
    if shrink && summary.difference.is_some() {
        steps.truncate(summary.steps as usize);
        let steps = runner.shrink_parts(runner.shrink(steps, setup.len())?)?;
        let difference = runner.run(&steps)?.difference.or(summary.difference);
        let script = steps[..steps.len() - 1].join(";\n").replace(PART_MARKS, "");
        summary.difference = difference.map(|difference| format!("{script};\n{difference}"));
    }
    Ok(summary)
}

struct Runner<'a> {
    kind: &'a Kind,
    servers: &'a Servers,
    schema: &'a str,
    role: &'a str,
    contents: &'a str,
}

impl Runner<'_> {
    fn run(&self, steps: &[String]) -> Result<Summary, String> {
        let open =
            |address| Side::open(address, self.schema).map(|side| Client { side, in_block: false });
        let Servers { postgres, quorate } = self.servers;
        let mut clients = [open(&postgres.address)?, open(&quorate.address)?];
        for client in &mut clients {
            // Ignore an SQL error here: except in the first round, the role still exists from the
            // previous round.
            client.send(&format!("create role {}", self.role))?;
        }
        let mut summary = Summary::default();
        for (position, step) in steps.iter().enumerate() {
            let sql = &step.replace(PART_MARKS, "");
            summary.steps += 1;
            match self.step(&mut clients, sql, &steps[..position]) {
                Ok(is_refused) => summary.refused += u64::from(is_refused),
                Err(difference) => {
                    summary.difference = Some(format!("{sql};\n    {difference}"));
                    break;
                }
            }
        }
        clients.into_iter().for_each(|mut client| client.side.clean());
        Ok(summary)
    }

    /// Runs one step on both servers, and returns whether PostgreSQL rejected it. If the servers
    /// differ, returns an error that describes the difference.
    fn step(
        &self,
        [postgres, quorate]: &mut [Client; 2],
        sql: &str,
        earlier: &[String],
    ) -> Result<bool, String> {
        let expected = postgres.step(sql)?;
        if expected.error.as_ref().is_some_and(|error| may_be_accepted(error, sql, earlier)) {
            return Ok(true);
        }
        self.compare("result", &expected, &quorate.step(sql)?)?;
        self.compare("contents", &postgres.send(self.contents)?, &quorate.send(self.contents)?)?;
        Ok(expected.error.is_some())
    }

    /// Shortens a failing script by removing steps, as long as the last step still shows a
    /// difference. The first `setup` steps are always kept.
    fn shrink(&self, mut steps: Vec<String>, setup: usize) -> Result<Vec<String>, String> {
        let mut chunk = steps.len().saturating_sub(setup + 1).next_power_of_two();
        while chunk > 0 {
            let mut at = setup;
            while at + 1 < steps.len() {
                let shorter = [&steps[..at], &steps[(at + chunk).min(steps.len() - 1)..]].concat();
                if self.differs_at_end(&shorter)? {
                    steps = shorter;
                } else {
                    at += chunk;
                }
            }
            chunk /= 2;
        }
        Ok(steps)
    }

    /// Removes the marked parts of the steps that the difference does not need.
    fn shrink_parts(&self, mut steps: Vec<String>) -> Result<Vec<String>, String> {
        for index in (0..steps.len()).rev() {
            let mut from = 0;
            while let Some(part) = next_part(&steps[index], from) {
                let mut shorter = steps.clone();
                shorter[index].replace_range(part.clone(), "");
                if self.differs_at_end(&shorter)? {
                    steps = shorter;
                } else {
                    from = part.start + PART_MARKS[0].len_utf8();
                }
            }
        }
        Ok(steps)
    }

    fn differs_at_end(&self, steps: &[String]) -> Result<bool, String> {
        let summary = self.run(steps)?;
        Ok(summary.difference.is_some() && summary.steps as usize == steps.len())
    }

    fn compare(&self, what: &str, postgres: &Answer, quorate: &Answer) -> Result<(), String> {
        let (expected, actual) = (lines(postgres), lines(quorate));
        // Error texts are left to the corpus. So are SQLSTATEs other than that of an internal
        // error, if a statement may have several faults: SQL does not specify which is reported.
        let errors_agree =
            postgres.error.as_ref().zip(quorate.error.as_ref()).is_some_and(|(one, two)| {
                two.code != INTERNAL_ERROR
                    && (one.code == two.code || !self.kind.compares_diagnostics)
            });
        if self.kind.compares_diagnostics {
            let (expected, actual) = (notices(postgres), notices(quorate));
            if expected != actual {
                let same = expected.iter().zip(&actual).take_while(|(one, two)| one == two).count();
                let [expected, actual] =
                    [(expected, postgres), (actual, quorate)].map(|(notices, answer)| {
                        let end = || format!("none; {}", lines(answer).join("  "));
                        notices.get(same).cloned().unwrap_or_else(end)
                    });
                return Err(describe(&format!("notice {}", same + 1), &expected, &actual));
            }
        }
        if expected == actual || errors_agree {
            return Ok(());
        }
        Err(describe(what, &without(&expected, &actual), &without(&actual, &expected)))
    }
}

/// Whether Quorate may accept a step that PostgreSQL refused with `error` after the `earlier` steps.
/// See docs/reference/postgres-differences.md.
fn may_be_accepted(error: &Diagnostic, sql: &str, earlier: &[String]) -> bool {
    let follows = |text: &str| earlier.iter().any(|step| step.contains(text));
    let depends_on_index_order =
        error.message.starts_with("ON CONFLICT does not support deferrable")
            && (follows(" alter id type ") || follows(" alter k type "));
    let repeats_inherited_check = error.code == "42710"
        && sql.split_once(" add constraint ").is_some_and(|(target, definition)| {
            let definition = definition.trim_end().trim_end_matches("not valid");
            definition.contains(" check ")
                && ["alter table p", "alter table p2"].into_iter().any(|parent| {
                    target != parent
                        && target.starts_with(parent)
                        && follows(&format!("{parent} add constraint {definition}"))
                })
        });
    POSTGRES_LIMITS.contains(&&*error.code) || depends_on_index_order || repeats_inherited_check
}

/// Finds the first marked part that starts at or after `from`, with its marks and inner parts.
fn next_part(step: &str, from: usize) -> Option<Range<usize>> {
    let start = from + step[from..].find(PART_MARKS[0])?;
    let mut depth = 0;
    let (end, mark) = step[start..].match_indices(PART_MARKS).find(|(_, mark)| {
        depth += if mark.starts_with(PART_MARKS[0]) { 1 } else { -1 };
        depth == 0
    })?;
    Some(start..start + end + mark.len())
}

struct Client {
    side: Side,
    in_block: bool,
}

impl Client {
    fn send(&mut self, sql: &str) -> Result<Answer, String> {
        let answer = self.side.run(|open| open.simple(sql, None))?;
        self.in_block = answer.state != b'I';
        Ok(answer)
    }

    /// Runs a step. A failure rolls back only that step, including any transaction block that the
    /// step began.
    fn step(&mut self, sql: &str) -> Result<Answer, String> {
        let was_in_block = self.in_block;
        if was_in_block {
            self.send("savepoint step")?;
        }
        let answer = self.send(sql)?;
        if self.in_block && answer.error.is_some() {
            self.send(if was_in_block { "rollback to step" } else { "rollback" })?;
        }
        Ok(answer)
    }
}

fn describe(what: &str, postgres: &str, quorate: &str) -> String {
    format!("{what} of postgres  {postgres}\n    {what} of quorate   {quorate}")
}

/// The notices up to Quorate's limit for one statement; see docs/reference/limits.md.
fn notices(answer: &Answer) -> Vec<String> {
    answer.notices.iter().take(1_000).map(ToString::to_string).collect()
}

/// Formats an answer as lines for comparison: its error if it has one, and otherwise its command
/// tags and rows, sorted.
fn lines(answer: &Answer) -> Vec<String> {
    if let Some(error) = &answer.error {
        return vec![error.to_string()];
    }
    let rows = answer.rows.iter().map(|row| {
        let fields =
            row.iter().map(|field| String::from_utf8_lossy(field.as_deref().unwrap_or(b"\\N")));
        fields.collect::<Vec<_>>().join("|")
    });
    let mut lines: Vec<String> = rows.chain(answer.tags.iter().cloned()).collect();
    lines.sort();
    lines
}

fn without(lines: &[String], others: &[String]) -> String {
    let mut rest = lines.to_vec();
    for other in others {
        if let Ok(at) = rest.binary_search(other) {
            rest.remove(at);
        }
    }
    rest.join("  ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_grammars_expand_to_steps_with_balanced_marks() {
        for kind in [CHANGES, PROGRAMS, EFFECTS] {
            let text = grammar::read(kind.grammar).expect("the grammar exists");
            let grammar = Grammar::parse(&text, &[("schema", "s"), ("role", "r")]);
            let random = &mut StdRng::seed_from_u64(1);
            for _ in 0..2_000 {
                let mut step = grammar.expand("{step}", random).expect("the grammar is complete");
                while let Some(part) = next_part(&step, 0) {
                    step.replace_range(part, "");
                }
                assert!(!step.contains(PART_MARKS), "{step}");
            }
        }
    }
}
