//! Tracks the state of each session's transaction, based on the server's answers.

use super::schedule::Step;
use crate::wire::Answer;

/// The prefix of an SQL comment in a generated statement. The comment says how much the statement
/// adds to the counter column of each changed row. The test computes the expected sum of all
/// counters from these amounts.
const ADDS: &str = "/* adds ";

#[derive(Clone, Default)]
pub struct Transaction {
    pub is_block: bool,
    /// The transaction's statements that changed or locked rows, or may have done so. Statements
    /// that were rolled back to a savepoint are included.
    pub statements: String,
    /// The number of transactions that had committed, in any session, when this transaction last
    /// declared a cursor.
    pub commits_before_cursor: usize,
    added: i64,
    /// The transaction's savepoints. Each entry is a name, and the amount that the transaction had
    /// added to the test's counters (`added`) when the savepoint was set.
    savepoints: Vec<(String, i64)>,
}

pub struct History {
    /// The current transaction of each session.
    pub open: Vec<Transaction>,
    /// The statements of each transaction whose commit was acknowledged, in commit order.
    pub commits: Vec<String>,
    /// The total amount that acknowledged commits have added to the counter columns of the test's
    /// tables.
    pub total: i64,
}

impl History {
    pub fn new(sessions: usize) -> History {
        History { open: vec![Transaction::default(); sessions], commits: Vec::new(), total: 0 }
    }

    pub fn record(&mut self, step: &Step, answer: &Answer) {
        let tag = answer.tags.last().map_or("", String::as_str);
        let transaction = &mut self.open[step.session];
        transaction.is_block = answer.state != b'I';
        if answer.error.is_none() {
            transaction.record(&step.sql, tag, self.commits.len());
        }
        if answer.state == b'I' {
            let ended = std::mem::take(transaction);
            if answer.error.is_none() && tag != "ROLLBACK" {
                self.total += ended.added;
                self.commits.push(ended.statements);
            }
        }
    }
}

impl Transaction {
    fn record(&mut self, sql: &str, tag: &str, commits: usize) {
        let count = tag.rsplit(' ').next().and_then(|count| count.parse::<i64>().ok());
        if count != Some(0) {
            self.statements.extend([sql, ";"]);
        }
        let amount = sql.split_once(ADDS).and_then(|(_, rest)| rest.split(' ').next());
        if let Some(amount) = amount {
            let amount: i64 = amount.parse().expect("the grammar has a number there");
            self.added += amount * count.expect("the statement reports its rows");
        }
        let find = |name: &str| {
            let position = self.savepoints.iter().rposition(|(known, _)| known == name);
            position.expect("the server has found the savepoint")
        };
        if let Some(name) = sql.strip_prefix("savepoint ") {
            self.savepoints.push((name.to_owned(), self.added));
        } else if let Some(name) = sql.strip_prefix("rollback to ") {
            let position = find(name);
            self.added = self.savepoints[position].1;
            self.savepoints.truncate(position + 1);
        } else if let Some(name) = sql.strip_prefix("release ") {
            let position = find(name);
            self.savepoints.truncate(position);
        } else if sql.starts_with("declare ") {
            self.commits_before_cursor = commits;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Diagnostic;

    /// Records the steps of one session, and returns the amount that the session's commits added to
    /// the counter columns. A step consists of its SQL, its command tag (`None` if the statement
    /// fails) and the transaction status after the statement.
    fn total(steps: &[(&str, Option<&str>, u8)]) -> i64 {
        let mut history = History::new(1);
        for &(sql, tag, state) in steps {
            let answer = Answer {
                tags: tag.map(str::to_owned).into_iter().collect(),
                error: tag.is_none().then(Diagnostic::default),
                state,
                ..Answer::default()
            };
            history.record(&Step { session: 0, sql: sql.to_owned() }, &answer);
        }
        history.total
    }

    #[test]
    fn interleaving_checker_sums_only_increments_of_acknowledged_commits() {
        let add = ("update /* adds -2 */", Some("UPDATE 3"), b'T');
        assert_eq!(total(&[add, ("commit", Some("COMMIT"), b'I')]), -6);
        assert_eq!(total(&[add, ("commit", Some("ROLLBACK"), b'I')]), 0);
        assert_eq!(total(&[add, ("commit", None, b'I')]), 0);
    }

    #[test]
    fn interleaving_checker_ignores_increments_rolled_back_to_a_savepoint() {
        let add = ("update /* adds 1 */", Some("UPDATE 1"), b'T');
        let savepoint = ("savepoint a", Some("SAVEPOINT"), b'T');
        let release = ("release a", Some("RELEASE"), b'T');
        let undo = ("rollback to a", Some("ROLLBACK"), b'T');
        let commit = ("commit", Some("COMMIT"), b'I');
        assert_eq!(total(&[add, savepoint, add, savepoint, add, release, undo, add, commit]), 2);
    }
}
