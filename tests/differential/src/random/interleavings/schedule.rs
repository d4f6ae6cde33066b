//! Generates a random test from the grammars in `tests/differential/interleavings`: its tables, and
//! the order in which the sessions run their statements.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::Mode;
use crate::random::grammar::{self, Grammar};

/// The role that all sessions use, except for the administrator's session.
pub const ROLE: &str = "diff_interleavings_user";
/// The topics for which schedules of interleaved statements are generated. Consecutive seeds cycle
/// through them.
const TOPICS: [&str; 6] =
    ["foreign-keys", "unique-keys", "counters", "pending-checks", "exclusion", "batches"];
const EPISODES_PER_ROUND: usize = 10;
/// The maximum number of interfering scripts: statement sequences that other sessions run during
/// the main transaction. With more of them, the main transaction would usually fail early.
const MOST_INTERFERENCES: usize = 4;
/// In a script of `lock-order.grammar`, a step that lets the other sessions get ahead.
const PAUSE: &str = "pause";
/// An SQL comment that moves a generated statement to a third session. That session runs neither
/// the main transaction nor the script that contains the statement.
const THIRD_SESSION: &str = "/* third session */";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub session: usize,
    pub sql: String,
}

/// A short sequence of statements in several sessions. It starts from known table contents, with no
/// transaction open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Episode {
    /// The SQL that resets the rows of all tables before the episode's steps run.
    pub reset: String,
    pub steps: Vec<Step>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Client {
    pub concurrency: String,
    /// Whether the client sets a savepoint after each statement of a transaction block, and rolls
    /// back to it after an error.
    pub recovers: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Schedule {
    pub setup: String,
    /// The client sessions, by index. There is also an administrator's session, whose index is
    /// `clients.len()`.
    pub clients: Vec<Client>,
    pub deadlock_timeout: &'static str,
    pub episodes: Vec<Episode>,
    /// The SQL query that returns the rows of all tables.
    pub contents: String,
    /// A query that returns a row for each broken invariant.
    pub violations: String,
    /// The SQL query that sums the counter columns of the test's tables. `None` if the tables have
    /// no counters.
    pub total: Option<String>,
}

impl Schedule {
    /// Generates a random schedule of interleaved statements on one topic, such as foreign keys.
    /// `seed` selects the topic from `only`, or from all topics if `only` is empty.
    pub fn generate(mode: Mode, only: &[String], seed: u64) -> Result<Schedule, String> {
        let topics: Vec<&str> = if only.is_empty() {
            TOPICS.to_vec()
        } else {
            only.iter().map(String::as_str).collect()
        };
        let topic = format!("topics/{}", topics[(seed % topics.len() as u64) as usize]);
        let files: &[&str] = match mode {
            Mode::Locking => &["sessions", "locking", &topic],
            Mode::Mixed => &["sessions", "mixed", &topic],
            Mode::LockOrder => &["lock-order"],
        };
        let read = |name| grammar::read(&format!("interleavings/{name}"));
        let text = files.iter().map(read).collect::<Result<String, _>>()?;
        let mut grammar = Grammar::parse(&text, &[("role", ROLE)]);
        let random = &mut StdRng::seed_from_u64(seed);
        grammar.fix_choices("fixed", random)?;
        let setup = expand_all(&grammar, "setup", ";\n", random)?;
        let contents = expand_all(&grammar, "contents", " union all ", random)?;
        let violations = expand_all(&grammar, "violations", " union all ", random)?;
        let has_total = grammar.alternatives("total").is_ok();
        let total = has_total.then(|| grammar.expand("{total}", random)).transpose()?;
        let mut clients = Vec::new();
        let is_sorted = mode == Mode::LockOrder;
        let client_count = match is_sorted {
            true => grammar.alternatives("scripts")?.len(),
            false => 3 - usize::from(random.random_ratio(1, 3)),
        };
        for _ in 0..client_count {
            let concurrency = grammar.expand("{concurrency}", random)?;
            clients.push(Client { concurrency, recovers: random.random_bool(0.5) });
        }
        // Where deadlocks are expected, the test breaks them itself, because the server's choice of
        // a victim depends on timing.
        let deadlock_timeout = if is_sorted { "200ms" } else { "1h" };
        let episode = if is_sorted { sorted_episode } else { episode };
        let episodes = (0..EPISODES_PER_ROUND).map(|_| episode(&grammar, clients.len(), random));
        let episodes = episodes.collect::<Result<_, _>>()?;
        Ok(Schedule { setup, clients, deadlock_timeout, episodes, contents, violations, total })
    }

    /// Returns the schema and the sessions' concurrency modes as text. The report of a failure
    /// prints this before the failing steps.
    pub fn describe(&self) -> String {
        let modes: Vec<&str> = self.clients.iter().map(|one| one.concurrency.as_str()).collect();
        format!("{};\n-- sessions from 0: {}, administrator", self.setup, modes.join(", "))
    }
}

fn expand_all(
    grammar: &Grammar<'_>,
    rule: &str,
    separator: &str,
    random: &mut StdRng,
) -> Result<String, String> {
    let parts = grammar.alternatives(rule)?.iter().map(|one| grammar.expand(one, random));
    Ok(parts.collect::<Result<Vec<_>, _>>()?.join(separator))
}

fn episode(grammar: &Grammar<'_>, clients: usize, random: &mut StdRng) -> Result<Episode, String> {
    let script = |template: &str, random: &mut StdRng| -> Result<Vec<String>, String> {
        Ok(grammar.expand(template, random)?.split(" ;; ").map(str::to_owned).collect())
    };
    let main = random.random_range(0..clients);
    let step = |own: usize, sql: String| {
        let session = if sql.starts_with("grant ") || sql.starts_with("revoke ") {
            clients
        } else if sql.contains(THIRD_SESSION) {
            (0..clients).find(|third| ![main, own].contains(third)).unwrap_or(clients)
        } else {
            own
        };
        Step { session, sql }
    };
    let transaction = script("{transaction}", random)?;
    let mut scripts: Vec<Vec<String>> = vec![Vec::new(); clients];
    for _ in 0..random.random_range(1..=MOST_INTERFERENCES) {
        let other = (main + random.random_range(1..clients)) % clients;
        scripts[other].extend(script("{interference}", random)?);
    }
    // Steps are ordered by a logical time. The main transaction's steps get the times 0, 100, 200
    // and so on. Other sessions' steps get random times between its first statement and its end.
    let end = (transaction.len() - 1) * 100;
    let mut timed: Vec<(usize, Step)> = Vec::new();
    timed.extend((0..).step_by(100).zip(transaction.into_iter().map(|sql| step(main, sql))));
    for (session, statements) in scripts.into_iter().enumerate() {
        // Half of the time, place all of this session's steps close to one statement of the main
        // transaction. Many bugs need such timing, and uniformly random times rarely produce it.
        let step_time = random.random_range(1..=end / 100) * 100;
        let span = match random.random_bool(0.5) {
            true => (step_time - 100).max(100)..(step_time + 100).min(end),
            false => 100..end,
        };
        let mut times: Vec<usize> =
            statements.iter().map(|_| random.random_range(span.clone())).collect();
        times.sort_unstable();
        timed.extend(times.into_iter().zip(statements.into_iter().map(|sql| step(session, sql))));
    }
    timed.sort_by_key(|(time, _)| *time);
    let steps = timed.into_iter().map(|(_, step)| step).collect();
    Ok(Episode { reset: expand_all(grammar, "reset", ";\n", random)?, steps })
}

/// Gives each session a script of its own, and merges the scripts by a logical time.
fn sorted_episode(
    grammar: &Grammar<'_>,
    clients: usize,
    random: &mut StdRng,
) -> Result<Episode, String> {
    let mut timed: Vec<(usize, Step)> = Vec::new();
    for (session, template) in (0..clients).zip(grammar.alternatives("scripts")?) {
        let mut time = session * 100;
        let script = number_keys(&grammar.expand(template, random)?, random)?;
        for sql in script.split(";;").map(str::trim) {
            if sql == PAUSE {
                time += random.random_range(0..1_500);
            } else if !sql.is_empty() {
                time += random.random_range(0..80);
                timed.push((time, Step { session, sql: sql.to_owned() }));
            }
        }
    }
    timed.sort_by_key(|(time, _)| *time);
    let steps = timed.into_iter().map(|(_, step)| step).collect();
    Ok(Episode { reset: expand_all(grammar, "reset", ";\n", random)?, steps })
}

/// Replaces the placeholders for keys with ascending numbers, as `lock-order.grammar` describes.
fn number_keys(script: &str, random: &mut StdRng) -> Result<String, String> {
    let mut pieces = script.split('@');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    let mut key: u32 = 0;
    for piece in pieces {
        let rest = piece.trim_start_matches(char::is_alphabetic);
        let next = key + random.random_range(1..=3);
        key = match &piece[..piece.len() - rest.len()] {
            "same" => key,
            "any" => next,
            "odd" => next | 1,
            "even" => next.next_multiple_of(2),
            "far" => (next + 3).next_multiple_of(2),
            other => return Err(format!("no key placeholder @{other}")),
        };
        text.extend([&key.to_string(), rest]);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_generation_is_deterministic_for_every_topic_and_mode() {
        for mode in [Mode::Locking, Mode::Mixed, Mode::LockOrder] {
            for seed in 0..60 {
                let schedule =
                    Schedule::generate(mode, &[], seed).expect("the grammar is complete");
                assert!(schedule.episodes.iter().all(|episode| episode.steps.len() >= 3));
                assert_eq!(Schedule::generate(mode, &[], seed), Ok(schedule));
            }
        }
    }
}
