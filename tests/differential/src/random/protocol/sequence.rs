//! Generates a sequence of frontend messages, and of actions of other connections, from a seed.
//!
//! The generator does not predict the replies. It only remembers the names that it has used, so
//! that most messages are valid.

use std::collections::BTreeMap;
use std::fmt;

use pg_client::frontend;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};

use crate::random::grammar::Grammar;

const STATEMENT_NAMES: [&str; 4] = ["", "", "s1", "s2"];
const PORTAL_NAMES: [&str; 5] = ["", "", "", "p1", "p2"];
const INT4_OID: u32 = 23;
const INT8_OID: u32 = 20;
const TEXT_OID: u32 = 25;
const BINARY_COPY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";

/// A frontend message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Query(String),
    Parse { name: &'static str, sql: String, types: Vec<u32> },
    Bind { portal: &'static str, statement: &'static str, values: Values, results: Vec<i16> },
    Describe(char, &'static str),
    Execute(&'static str, i32),
    Close(char, &'static str),
    Flush,
    Sync,
    CopyData(Vec<u8>),
    CopyDone,
    CopyFail,
}

/// The parameters of a Bind message, each with its format.
type Values = Vec<(i16, Option<Vec<u8>>)>;

impl Request {
    pub fn encode(&self) -> Vec<u8> {
        let encoded = match self {
            Request::Query(sql) => frontend::query(sql),
            Request::Parse { name, sql, types } => frontend::parse(name, sql, types),
            Request::Bind { portal, statement, values, results } => {
                let (formats, values): (Vec<i16>, Vec<_>) =
                    values.iter().map(|(format, value)| (format, value.as_deref())).unzip();
                frontend::bind(portal, statement, &formats, &values, results)
            }
            Request::Describe(kind, name) => frontend::describe(*kind as u8, name),
            Request::Execute(portal, limit) => frontend::execute(portal, *limit),
            Request::Close(kind, name) => frontend::close(*kind as u8, name),
            Request::Flush => Ok(frontend::flush()),
            Request::Sync => Ok(frontend::sync()),
            Request::CopyData(bytes) => Ok(frontend::copy_data(bytes)),
            Request::CopyDone => Ok(frontend::copy_done()),
            Request::CopyFail => frontend::copy_fail("the client gave up"),
        };
        encoded.expect("no generated string contains a NUL")
    }
}

impl fmt::Display for Request {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Request::CopyData(bytes) => write!(out, "CopyData(\"{}\")", bytes.escape_ascii()),
            other => write!(out, "{other:?}"),
        }
    }
}

/// A lock that another connection holds, so that the session waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lock {
    Advisory,
    Row,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The client sends these messages and pauses. `packet_seed` divides their bytes into packets.
    Send { requests: Vec<Request>, packet_seed: u64 },
    /// Another connection releases the lock that the session waits for, if any.
    Release,
    /// Another connection runs this statement, if the session is idle. `in_block` also allows a
    /// session that is idle in a transaction block.
    Other { sql: String, in_block: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sequence {
    /// The session's `quorate.concurrency`.
    pub mode: &'static str,
    /// The statements that give the tables their first contents.
    pub reset: Vec<String>,
    /// The locks that another connection holds at the start.
    pub locks: Vec<Lock>,
    pub steps: Vec<Step>,
    /// The step that leaves any COPY and transaction, and reads the tables.
    pub ending: Step,
}

impl Sequence {
    pub fn generate(grammar: &Grammar<'_>, seed: u64) -> Result<Sequence, String> {
        let mut random = StdRng::seed_from_u64(seed);
        let theme = grammar.expand("{theme}", &mut random)?;
        let mut generator = Generator {
            grammar,
            random,
            theme: &theme,
            steps: Vec::new(),
            unsent: Vec::new(),
            statements: BTreeMap::new(),
            portals: BTreeMap::new(),
            may_suspend_writes: false,
            next_key: 100,
        };
        let mut reset = vec![generator.expand("reset")?];
        match theme.as_str() {
            "retyping" => reset.push(generator.expand("reset_shape")?),
            "listening" => generator.push(Request::Query("listen news".to_owned())),
            _ => {}
        }
        if generator.chance(if theme == "cursors" { 80 } else { 25 }) {
            generator.push(Request::Query("begin".to_owned()));
        }
        for _ in 0..generator.random.random_range(2..=9) {
            generator.exchange()?;
        }
        generator.pause();
        let locks = match theme.as_str() {
            "advisory_waits" | "large" => vec![Lock::Advisory],
            "row_waits" => vec![Lock::Advisory, Lock::Row],
            _ => Vec::new(),
        };
        let is_locking = locks.contains(&Lock::Row) || generator.chance(30);
        let last = ["rollback".to_owned(), generator.expand("contents")?].map(Request::Query);
        let requests = [[Request::CopyFail, Request::Sync], last].concat();
        let sequence = Sequence {
            mode: if is_locking { "locking" } else { "optimistic" },
            reset,
            locks,
            steps: generator.steps,
            ending: Step::Send { requests, packet_seed: seed },
        };
        Ok(sequence.without_crashes())
    }

    /// Removes the messages that could reach the unnamed portal of a failed Query message.
    /// PostgreSQL 16 keeps that portal in a failed block, and reads freed memory when it runs it.
    pub fn without_crashes(mut self) -> Sequence {
        let (mut has_queried, mut is_bound) = (false, false);
        for step in &mut self.steps {
            let Step::Send { requests, .. } = step else { continue };
            requests.retain(|request| {
                match request {
                    Request::Query(sql) => {
                        (has_queried, is_bound) = (has_queried || sql != "begin", false);
                    }
                    // If the Bind fails, the messages up to the next Sync are skipped.
                    Request::Bind { portal: "", .. } => is_bound = true,
                    Request::Sync => is_bound = false,
                    Request::Execute("", _) | Request::Describe('P', "") => {
                        return is_bound || !has_queried;
                    }
                    _ => {}
                }
                true
            });
        }
        self
    }
}

struct Generator<'a> {
    grammar: &'a Grammar<'a>,
    random: StdRng,
    theme: &'a str,
    steps: Vec<Step>,
    /// The messages since the last pause.
    unsent: Vec<Request>,
    /// The SQL that was last given to each statement and portal.
    statements: BTreeMap<&'static str, String>,
    portals: BTreeMap<&'static str, String>,
    may_suspend_writes: bool,
    /// The key of the next row for COPY.
    next_key: i32,
}

impl Generator<'_> {
    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.random).expect("there is a choice").clone()
    }

    fn expand(&mut self, rule: &str) -> Result<String, String> {
        self.grammar.expand(&format!("{{{rule}}}"), &mut self.random)
    }

    fn push(&mut self, request: Request) {
        let expects_reply = matches!(request, Request::Query(_) | Request::Sync | Request::Flush);
        self.unsent.push(request);
        if self.chance(if expects_reply { 45 } else { 12 }) {
            self.pause();
        }
    }

    fn push_sometimes(&mut self, percent: u32, request: Request) {
        if self.chance(percent) {
            self.push(request);
        }
    }

    fn pause(&mut self) {
        if !self.unsent.is_empty() {
            let requests = std::mem::take(&mut self.unsent);
            self.steps.push(Step::Send { requests, packet_seed: self.random.random() });
            // Otherwise the client sends more while the session waits.
            if self.chance(75) {
                self.steps.push(Step::Release);
            }
        }
    }

    /// Adds a few related messages, as a driver would send for one call.
    fn exchange(&mut self) -> Result<(), String> {
        self.interfere()?;
        let statement = self.statements.keys().copied().choose(&mut self.random);
        let portal = self.portals.keys().copied().choose(&mut self.random);
        let reuse = if self.theme == "retyping" { 70 } else { 36 };
        match (self.random.random_range(0..100), statement, portal) {
            (0..22, ..) => return self.query(),
            (draw, Some(statement), _) if draw < reuse => self.bind(statement),
            (36..50, _, Some(portal)) => self.execute(portal),
            (92.., ..) => self.stray_message(),
            _ => self.parse()?,
        }
        self.push_sometimes(20, Request::Flush);
        self.push_sometimes(65, Request::Sync);
        Ok(())
    }

    /// Adds what the theme does between the exchanges.
    fn interfere(&mut self) -> Result<(), String> {
        let (rule, in_block) = match self.theme {
            "listening" => ("notify", true),
            "retyping" => ("shape_change", false),
            _ => return Ok(()),
        };
        if self.chance(30) {
            self.push(Request::Sync);
            self.pause();
            let sql = self.expand(rule)?;
            self.steps.push(Step::Other { sql, in_block });
        }
        if in_block && self.chance(25) {
            let sql = self.expand("block_end")?;
            self.push(Request::Query(sql));
        }
        Ok(())
    }

    fn query(&mut self) -> Result<(), String> {
        let count = self.pick(&[1, 1, 1, 2, 3]);
        let statements: Result<Vec<_>, _> = (0..count).map(|_| self.expand(self.theme)).collect();
        let statements = statements?;
        let mut sql = statements.join("; ");
        if self.chance(95) {
            sql = sql.replace("$1", "2").replace("$2", "'two'");
        }
        self.push(Request::Query(sql));
        statements.iter().for_each(|sql| self.copy_input(sql));
        Ok(())
    }

    fn parse(&mut self) -> Result<(), String> {
        let (name, sql) = (self.pick(&STATEMENT_NAMES), self.expand(self.theme)?);
        if !name.is_empty() && self.statements.contains_key(name) {
            self.push_sometimes(85, Request::Close('S', name));
        }
        let declared = [&[][..], &[], &[], &[0], &[INT4_OID], &[INT4_OID, TEXT_OID], &[INT8_OID]];
        let types = self.pick(&declared).iter().copied().take(parameter_count(&sql)).collect();
        self.statements.insert(name, sql.clone());
        self.may_suspend_writes |= sql.contains("returning");
        self.push(Request::Parse { name, sql, types });
        self.push_sometimes(30, Request::Describe('S', name));
        self.push_sometimes(12, Request::Sync);
        if self.chance(92) {
            self.bind(name);
        }
        Ok(())
    }

    fn bind(&mut self, statement: &'static str) {
        let portal = self.pick(&PORTAL_NAMES);
        if !portal.is_empty() && self.portals.contains_key(portal) {
            self.push_sometimes(70, Request::Close('P', portal));
        }
        let sql = self.statements.get(statement).cloned().unwrap_or_default();
        let count = if self.chance(2) { 3 } else { parameter_count(&sql) };
        let values = (0..count).map(|index| self.value(index)).collect();
        let results = match self.chance(3) {
            true => vec![1, 0],
            false => self.pick(&[&[][..], &[0], &[1]]).to_vec(),
        };
        self.portals.insert(portal, sql);
        self.push(Request::Bind { portal, statement, values, results });
        self.push_sometimes(50, Request::Describe('P', portal));
        for _ in 0..self.pick(&[0, 1, 1, 1, 1, 1, 1, 1, 2, 2, 3]) {
            self.execute(portal);
        }
        self.push_sometimes(8, Request::Close('P', portal));
    }

    fn value(&mut self, index: usize) -> (i16, Option<Vec<u8>>) {
        let number: i32 = self.random.random_range(1..=7);
        match self.random.random_range(0..20) {
            0 => (0, None),
            1 => (self.pick(&[0, 1]), Some(b"wrong".to_vec())),
            _ if index > 0 => (self.pick(&[0, 1]), Some(b"text".to_vec())),
            2..10 => (1, Some(number.to_be_bytes().to_vec())),
            _ => (0, Some(number.to_string().into_bytes())),
        }
    }

    fn execute(&mut self, portal: &'static str) {
        let limit = self.pick(&[0, 0, 0, 0, 1, 1, 2, 2, 3, 100]);
        self.push(Request::Execute(portal, limit));
        self.copy_input(&self.portals.get(portal).cloned().unwrap_or_default());
        // PostgreSQL hides the writes of a suspended portal until its end or a Sync.
        if limit > 0 && self.may_suspend_writes {
            match self.chance(40) {
                true => self.push(Request::Sync),
                false => self.execute(portal),
            }
        }
    }

    /// Adds a message that may well be out of place.
    fn stray_message(&mut self) {
        let (statement, portal) = (self.pick(&STATEMENT_NAMES), self.pick(&PORTAL_NAMES));
        match self.random.random_range(0..9) {
            0 => self.push(Request::Describe('S', statement)),
            1 => self.push(Request::Describe('P', portal)),
            2 => self.push(Request::Close('S', statement)),
            3 => self.push(Request::Close('P', portal)),
            4 => self.bind(statement),
            5 | 6 => self.execute(portal),
            7 => self.push(Request::CopyDone),
            _ => self.push(Request::CopyFail),
        }
    }

    /// Adds the input of `sql` if it is a COPY FROM.
    fn copy_input(&mut self, sql: &str) {
        if !sql.contains("from stdin") {
            return;
        }
        // libpq sends Sync before it learns that the statement is a COPY.
        self.push_sometimes(30, Request::Sync);
        let first = self.next_key;
        self.next_key += self.random.random_range(0..4);
        let mut keys: Vec<Option<i32>> = (first..self.next_key).map(Some).collect();
        let is_valid = self.chance(75);
        if !is_valid {
            keys.push(self.pick(&[Some(1), None]));
        }
        let mut rest = &copy_bytes(&keys, sql.contains("binary"))[..];
        while !rest.is_empty() {
            let length = self.random.random_range(1..=2 * rest.len()).min(rest.len());
            self.push(Request::CopyData(rest[..length].to_vec()));
            self.push_sometimes(10, Request::Flush);
            rest = &rest[length..];
        }
        // A server may find an invalid row at any time up to CopyDone, so nothing else may end such
        // input.
        match self.random.random_range(0..20) {
            0..3 if is_valid => self.push(Request::CopyFail),
            3 if is_valid => self.push(Request::Close('P', "")),
            _ => self.push(Request::CopyDone),
        }
    }
}

fn parameter_count(sql: &str) -> usize {
    ["$1", "$2"].iter().filter(|name| sql.contains(**name)).count()
}

/// The input of a COPY into one integer column. `None` stands for a value that is not an integer.
fn copy_bytes(keys: &[Option<i32>], is_binary: bool) -> Vec<u8> {
    let row = |key: &Option<i32>| match (key, is_binary) {
        (Some(key), true) => [&[0, 1, 0, 0, 0, 4][..], &key.to_be_bytes()].concat(),
        (None, true) => b"\0\x01\0\0\0\x05wrong".to_vec(),
        (Some(key), false) => format!("{key}\n").into_bytes(),
        (None, false) => b"wrong\n".to_vec(),
    };
    let rows: Vec<u8> = keys.iter().flat_map(row).collect();
    if is_binary { [BINARY_COPY_HEADER, &rows, &[0xff, 0xff]].concat() } else { rows }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::grammar;

    #[test]
    fn protocol_sequence_depends_only_on_its_seed() {
        let text = grammar::read("protocol").expect("the grammar is readable");
        let grammar = Grammar::parse(&text, &[]);
        for seed in 0..500 {
            let generate = || Sequence::generate(&grammar, seed).expect("every rule exists");
            assert_eq!(generate(), generate());
        }
    }
}
