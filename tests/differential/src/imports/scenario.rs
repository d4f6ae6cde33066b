//! Draws an import from a seed, with `imports.grammar`.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::random::grammar::{self, Grammar};
use crate::reference_plan::tables::{Schema, Step};

/// The role of `changes.grammar`.
const ROLE: &str = "clerk";
/// The most statements that a client writes during one step.
const WRITES_PER_STEP: usize = 200;
const CHANGES_BEFORE_IMPORT: usize = 30;
/// Many schema changes fail. This many are drawn for each that is wanted.
const CANDIDATES: usize = 8;

/// Where a schema change is made that the other database does not get until a cut-over is refused.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Drift {
    Source,
    Target,
    /// On the source, after the cut-over has compared the schemas.
    DuringSwitch,
}

pub struct Scenario {
    /// Statements for the source's server, which end with CREATE DATABASE.
    pub server: Vec<String>,
    pub setup: Vec<Step>,
    /// Parts of the findings that the dry run may have.
    pub listed: Vec<String>,
    /// The statements of the client during the copy, the cut-over and the retreat.
    pub writes: [Vec<String>; 3],
    /// Schema changes for both databases, between the copy and the cut-over.
    pub migrations: Vec<String>,
    /// The first of these statements that the source accepts is the drift.
    pub drift: Option<(Drift, Vec<String>)>,
    /// Whether the command runs without a step after the migrations.
    pub refreshes: bool,
    /// Whether the command compares checksums at the cut-over, instead of after the copy.
    pub verifies: bool,
    pub retreats: bool,
    /// Whether the command gets the source's own `pg_dump`, and not a newer one.
    pub uses_own_pg_dump: bool,
}

/// The text of the grammar.
pub fn grammar() -> Result<String, String> {
    Ok(grammar::read("changes")? + &grammar::read("imports")?)
}

struct Generator<'a> {
    grammar: Grammar<'a>,
    random: StdRng,
    /// The parts of the source, each of which has rules for writes and changes. A part that is listed
    /// several times is drawn more often.
    parts: Vec<&'a str>,
}

impl Generator<'_> {
    fn expand(&mut self, template: &str) -> Result<String, String> {
        self.grammar.expand(template, &mut self.random)
    }

    /// Expands each line of a rule.
    fn lines(&mut self, rule: &str, may_fail: bool) -> Result<Vec<Step>, String> {
        let lines = self.grammar.alternatives(rule)?.to_vec();
        lines.into_iter().map(|line| Ok(Step { sql: self.expand(line)?, may_fail })).collect()
    }

    /// Draws statements of the parts' rules `PART_kind`.
    fn statements(&mut self, kind: &str, count: usize) -> Result<Vec<String>, String> {
        let mut draw = || {
            let part = *self.parts.choose(&mut self.random).expect("there are parts");
            self.expand(&format!("{{{part}_{kind}}}"))
        };
        (0..count).map(|_| draw()).collect()
    }

    fn setup(&mut self, seed: u64) -> Result<Vec<Step>, String> {
        let mut steps = self.lines("roles", false)?;
        if self.random.random_bool(0.7) {
            steps.extend(self.lines("setup", true)?);
            self.parts.extend(["changes"; 4]);
        } else {
            // Old versions of PostgreSQL lack some of the types.
            let typed = Schema::draw(seed, &mut self.random).steps.into_iter();
            steps.extend(typed.map(|step| Step { may_fail: true, ..step }));
            self.parts.extend(["typed"; 2]);
        }
        for feature in self.grammar.alternatives("features")?.to_vec() {
            if self.random.random_bool(0.3) {
                steps.extend(self.lines(feature, false)?);
                self.parts.push(feature);
            }
        }
        for _ in 0..self.random.random_range(0..=CHANGES_BEFORE_IMPORT) {
            let both = [self.statements("change", 1)?, self.statements("write", 1)?].concat();
            steps.extend(both.into_iter().map(|sql| Step { sql, may_fail: true }));
        }
        Ok(steps)
    }

    /// Schema changes during the import, without those that a dry run would report: a generated column
    /// in a table without a key, and a domain's constraint that is not valid.
    fn changes(&mut self, count: usize) -> Result<Vec<String>, String> {
        let mut changes = self.statements("change", count)?;
        changes.retain(|sql| !(sql.starts_with("alter table h") && sql.ends_with(" stored")));
        changes.retain(|sql| !(sql.starts_with("alter domain") && sql.ends_with("not valid")));
        // Only PostgreSQL prints the implicit cast of a row's field, so the import would report a
        // difference. The manual says to write that cast.
        for sql in changes.iter_mut().filter(|sql| sql.contains("pair default row(")) {
            *sql = sql.replace(" row(", " row(cast(").replace(", 'y')", " as small), 'y')");
        }
        Ok(changes)
    }

    fn drift(&mut self) -> Result<Option<(Drift, Vec<String>)>, String> {
        let kinds = [Drift::Source, Drift::Source, Drift::Target, Drift::DuringSwitch];
        let kind = *kinds.choose(&mut self.random).expect("there are kinds");
        let mut candidates = self.changes(CANDIDATES)?;
        // The import does not compare whether a constraint is validated.
        candidates.retain(|sql| !sql.contains("validate constraint"));
        Ok(self.random.random_bool(0.6).then_some((kind, candidates)))
    }
}

impl Scenario {
    pub fn draw(text: &str, seed: u64) -> Result<Scenario, String> {
        let grammar = Grammar::parse(text, &[("schema", "app"), ("role", ROLE)]);
        let listed = grammar.alternatives("listed")?.iter().map(ToString::to_string).collect();
        let mut generator =
            Generator { grammar, random: StdRng::seed_from_u64(seed), parts: vec!["roles"] };
        let mut server = Vec::new();
        for _ in 0..generator.random.random_range(0..=3) {
            server.push(generator.expand("alter system set {default}")?);
        }
        server.push(generator.expand("create database shop {database_options}")?);
        let mut setup = generator.setup(seed)?;
        let mut writes = || generator.statements("write", WRITES_PER_STEP);
        let writes = [writes()?, writes()?, writes()?];
        let count = generator.random.random_range(0..=CANDIDATES);
        let (migrations, drift) = (generator.changes(count)?, generator.drift()?);
        let [refreshes, verifies, retreats, uses_own_pg_dump] =
            [0.3, 0.5, 0.4, 0.5].map(|chance| generator.random.random_bool(chance));
        // In a table without a key, PostgreSQL's subscription may change a row with 1.00 for one with 1.
        for step in
            setup.iter_mut().filter(|step| retreats && step.sql.starts_with("create table lines "))
        {
            step.sql = step.sql.replacen("amount numeric", "amount numeric(9, 2)", 1);
        }
        Ok(Scenario {
            server,
            setup,
            listed,
            writes,
            migrations,
            drift,
            refreshes,
            verifies,
            retreats,
            uses_own_pg_dump,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_grammar_has_the_rules_of_every_feature() {
        let text = grammar().expect("the grammars exist");
        for seed in 0..30 {
            let scenario = Scenario::draw(&text, seed).expect("the grammar is complete");
            assert!(scenario.writes.iter().all(|writes| writes.len() == WRITES_PER_STEP));
        }
    }
}
