//! Random DDL and DML on both servers, with the contents of all tables compared after each step.
//!
//! A round ends at its first difference, because later steps would only repeat it.

use launch::workspace;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::grammar::Grammar;
use super::{INTERNAL_ERROR, Servers, Side};
use crate::wire::Answer;

const GRAMMAR: &str = "tests/differential/changes.grammar";
const STEPS_PER_ROUND: usize = 120;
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
pub fn run(seed: u64, schema: &str, servers: &Servers, shrink: bool) -> Result<Summary, String> {
    let text = std::fs::read_to_string(workspace::root().join(GRAMMAR))
        .map_err(|error| format!("{GRAMMAR}: {error}"))?;
    let role = &format!("{schema}_user");
    let grammar = Grammar::parse(&text, &[("schema", schema), ("role", role)]);
    let random = &mut StdRng::seed_from_u64(seed);
    let setup = grammar.alternatives("setup")?;
    let templates = setup.iter().chain(&["{step}"; STEPS_PER_ROUND]);
    let mut steps: Vec<String> =
        templates.map(|template| grammar.expand(template, random)).collect::<Result<_, _>>()?;
    let runner = Runner { servers, schema, role, contents: &grammar.expand("{contents}", random)? };
    let mut summary = runner.run(&steps)?;
    if shrink && summary.difference.is_some() {
        steps.truncate(summary.steps as usize);
        let steps = runner.shrink(steps, setup.len())?;
        let difference = runner.run(&steps)?.difference.or(summary.difference);
        let script = steps[..steps.len() - 1].join(";\n");
        summary.difference = difference.map(|difference| format!("{script};\n{difference}"));
    }
    Ok(summary)
}

struct Runner<'a> {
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
        for sql in steps {
            summary.steps += 1;
            match self.step(&mut clients, sql) {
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
    fn step(&self, [postgres, quorate]: &mut [Client; 2], sql: &str) -> Result<bool, String> {
        let expected = postgres.step(sql)?;
        if expected.error.as_ref().is_some_and(|error| POSTGRES_LIMITS.contains(&&*error.code)) {
            return Ok(true);
        }
        compare("result", &expected, &quorate.step(sql)?)?;
        compare("contents", &postgres.send(self.contents)?, &quorate.send(self.contents)?)?;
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
                let summary = self.run(&shorter)?;
                if summary.difference.is_some() && summary.steps as usize == shorter.len() {
                    steps = shorter;
                } else {
                    at += chunk;
                }
            }
            chunk /= 2;
        }
        Ok(steps)
    }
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

fn compare(what: &str, postgres: &Answer, quorate: &Answer) -> Result<(), String> {
    // Treat any two errors as equal, unless one is an internal error. A random statement often has
    // several faults, and SQL does not specify which one is reported.
    let fails =
        |answer: &Answer| answer.error.as_ref().is_some_and(|one| one.code != INTERNAL_ERROR);
    let (expected, actual) = (lines(postgres), lines(quorate));
    if expected == actual || (fails(postgres) && fails(quorate)) {
        return Ok(());
    }
    let (missing, extra) = (without(&expected, &actual), without(&actual, &expected));
    Err(format!("{what} of postgres  {missing}\n    {what} of quorate   {extra}"))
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
