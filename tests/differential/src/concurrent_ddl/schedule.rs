//! Draws the statements of two sessions from `concurrent-ddl.txt`.

use std::collections::BTreeMap;

use launch::workspace;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

/// The lines of each section of the file.
pub struct Vocabulary(BTreeMap<String, Vec<String>>);

impl Vocabulary {
    pub fn read() -> Result<Vocabulary, String> {
        let path = workspace::root().join("tests/differential/concurrent-ddl.txt");
        let text = std::fs::read_to_string(&path);
        let text = text.map_err(|error| format!("{}: {error}", path.display()))?;
        let sections = text.split("\n[").filter_map(|section| {
            let (name, body) = section.split_once("]\n")?;
            let lines = body.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            Some((name.to_owned(), lines.map(str::to_owned).collect()))
        });
        Ok(Vocabulary(sections.collect()))
    }

    pub fn text(&self, section: &str) -> String {
        self.0[section].join("\n")
    }

    /// Each statement of the setup, after the word for its object.
    fn setup(&self) -> Vec<(&str, &str)> {
        self.0["setup"].iter().filter_map(|line| line.split_once(':')).collect()
    }
}

fn has_word(sql: &str, word: &str) -> bool {
    sql.split(|letter: char| !letter.is_alphabetic()).any(|one| one == word)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Locking,
    Optimistic,
}

impl Mode {
    pub fn name(self) -> &'static str {
        match self {
            Mode::Locking => "locking",
            Mode::Optimistic => "optimistic",
        }
    }
}

pub struct Schedule {
    pub mode: Mode,
    /// Whether all operations commute.
    pub is_independent: bool,
    /// Replaces the schema by one with the objects that the statements use.
    pub setup: String,
    pub statements: [Vec<String>; 2],
    /// The session that sends each statement. A session that waits leaves its turn to the other.
    pub turns: Vec<usize>,
}

impl Schedule {
    /// Most operations have the word `subject`. Without one, it is drawn too.
    pub fn draw(vocabulary: &Vocabulary, seed: u64, subject: Option<&str>) -> Schedule {
        let mode = if seed % 2 == 1 { Mode::Locking } else { Mode::Optimistic };
        let mut random = StdRng::seed_from_u64(seed);
        let is_independent = random.random_bool(0.3);
        let objects = vocabulary.setup();
        let subject = subject.unwrap_or(objects[random.random_range(0..objects.len())].0);
        let mut generator =
            Generator { vocabulary, subject, random, is_independent, operations: 0 };
        let mut statements = [generator.block(0), generator.transactions(1)];
        // The first session's block has begun and taken its snapshot before the second starts.
        let mut turns = [vec![0; statements[0].len()], vec![1; statements[1].len()]].concat();
        if mode == Mode::Optimistic && generator.random.random_bool(0.5) {
            // A write fixes that snapshot, and the second session ends before the first goes on. So
            // no lease orders the two, and the first can commit only by a merge.
            statements[0].insert(1, "create sequence first".to_owned());
            turns.insert(0, 0);
            turns[2..].reverse();
        } else {
            turns[2..].shuffle(&mut generator.random);
        }
        let mut setup = vec!["drop schema if exists s cascade; create schema s"];
        let is_used = |word| statements.iter().flatten().any(|sql| has_word(sql, word));
        setup.extend(objects.iter().filter(|(word, _)| is_used(*word)).map(|(_, sql)| *sql));
        Schedule { mode, is_independent, setup: setup.join(";"), statements, turns }
    }
}

struct Generator<'v> {
    vocabulary: &'v Vocabulary,
    /// The word that most operations have.
    subject: &'v str,
    random: StdRng,
    is_independent: bool,
    operations: usize,
}

impl Generator<'_> {
    fn transactions(&mut self, session: usize) -> Vec<String> {
        let mut statements = Vec::new();
        for _ in 0..self.random.random_range(1..=2) {
            statements.extend(match self.random.random_range(0..10) {
                0 => self.operation_from("alone", session),
                1..=5 => self.operation(session),
                _ => self.block(session),
            });
        }
        statements
    }

    fn block(&mut self, session: usize) -> Vec<String> {
        let mut statements = vec!["begin".to_owned()];
        for _ in 0..self.random.random_range(1..=3) {
            let is_undone = self.random.random_bool(0.1);
            statements.extend(is_undone.then(|| "savepoint s".to_owned()));
            statements.extend(self.operation(session));
            statements.extend(is_undone.then(|| "rollback to s".to_owned()));
        }
        statements
            .push(if self.random.random_bool(0.95) { "commit" } else { "rollback" }.to_owned());
        statements
    }

    fn operation(&mut self, session: usize) -> Vec<String> {
        let is_independent = self.is_independent || self.random.random_bool(0.3);
        self.operation_from(if is_independent { "independent" } else { "conflicting" }, session)
    }

    fn operation_from(&mut self, section: &str, session: usize) -> Vec<String> {
        self.operations += 1;
        let all = &self.vocabulary.0[section];
        let related: Vec<&String> =
            all.iter().filter(|line| has_word(line, self.subject)).collect();
        let line = match related.choose(&mut self.random) {
            Some(line) if self.random.random_bool(0.8) => *line,
            _ => &all[self.random.random_range(0..all.len())],
        };
        let (number, session) = ((10 + self.operations).to_string(), (session + 1).to_string());
        let mut line = line.replace('%', &number).replace('@', &session);
        while let Some((before, rest)) = line.split_once('{')
            && let Some((choices, after)) = rest.split_once('}')
        {
            let choices: Vec<&str> = choices.split('|').collect();
            line = [before, choices[self.random.random_range(0..choices.len())], after].concat();
        }
        line.split(';').map(|sql| sql.trim().to_owned()).collect()
    }
}
