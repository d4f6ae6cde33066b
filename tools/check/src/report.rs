//! The events that `quorate check` sends to its client, and the aggregation of violations into a
//! bounded list of problems.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use types::{SqlError, SqlResult, sqlstate};

/// The number of example violations that are reported for each problem. Further violations are only
/// counted.
const MAXIMUM_EXAMPLES: usize = 5;
const MAXIMUM_EXAMPLE_CHARS: usize = 300;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// One message to the client of `quorate check`. The last message is `Finished` or `Failed`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    Progress(Progress),
    Problem(Problem),
    Skipped(Skipped),
    /// An object that is not damaged, but may not do what its author meant.
    Warning(Skipped),
    Restored(String),
    Finished(Totals),
    Failed {
        totals: Totals,
        sqlstate: String,
        message: String,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Progress {
    pub activity: String,
    pub totals: Totals,
    pub expected_tables: u64,
}

/// How much has been checked so far: the bytes of storage, and the number of objects of each kind.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Totals {
    pub storage_bytes: u64,
    pub databases: u64,
    pub catalog_objects: u64,
    pub tables: u64,
    pub rows: u64,
    pub indexes: u64,
    pub index_entries: u64,
    /// The bytes of rows that all replicas together have compared; `None` without a comparison.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    CorruptStorage,
    BrokenReference,
    MissingIndexEntry,
    StaleIndexEntry,
    OrphanIndexEntry,
    UniqueViolation,
    NotNullViolation,
    CheckViolation,
    ForeignKeyViolation,
    ExclusionViolation,
    PartitionViolation,
    CorruptRow,
    ExpressionError,
    ReplicasDiffer,
}

impl ProblemKind {
    pub fn description(self) -> &'static str {
        match self {
            ProblemKind::CorruptStorage => "corrupt storage",
            ProblemKind::BrokenReference => "broken catalog references",
            ProblemKind::MissingIndexEntry => "missing entries",
            ProblemKind::StaleIndexEntry => "entries that do not match their row",
            ProblemKind::OrphanIndexEntry => "entries without a row",
            ProblemKind::UniqueViolation => "duplicate keys",
            ProblemKind::NotNullViolation => "null values",
            ProblemKind::CheckViolation => "rows that fail the check",
            ProblemKind::ForeignKeyViolation => "rows without a referenced row",
            ProblemKind::ExclusionViolation => "conflicting rows",
            ProblemKind::PartitionViolation => "rows outside the partition bounds",
            ProblemKind::CorruptRow => "rows that are unreadable or stored under a wrong key",
            ProblemKind::ExpressionError => "expressions that could not be evaluated",
            ProblemKind::ReplicasDiffer => "keys on which the replicas differ",
        }
    }
}

/// All violations of one kind in one object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Problem {
    /// The database of the damaged object; `None` for a problem in the node's storage files.
    pub database: Option<String>,
    pub object: String,
    pub kind: ProblemKind,
    pub count: u64,
    pub examples: Vec<String>,
    pub repair: String,
}

/// An object that was not checked, such as a NOT VALID constraint, or that got a warning.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Skipped {
    pub database: Option<String>,
    pub object: String,
    pub reason: String,
}

/// Collects the results of a check and sends them to the client.
pub struct Reporter {
    sink: Box<dyn FnMut(Event) -> bool + Send>,
    database: Option<String>,
    /// The violations that have not been sent to the client yet: their count and some examples,
    /// keyed by the object, the kind of problem and the suggested repair.
    pending: BTreeMap<(String, ProblemKind, String), (u64, Vec<String>)>,
    totals: Totals,
    expected_tables: u64,
    last_progress: Option<Instant>,
}

impl Reporter {
    /// `sink` returns `false` once the client has disconnected, which cancels the check.
    pub fn new(sink: impl FnMut(Event) -> bool + Send + 'static) -> Reporter {
        Reporter {
            sink: Box::new(sink),
            database: None,
            pending: BTreeMap::new(),
            totals: Totals::default(),
            expected_tables: 0,
            last_progress: None,
        }
    }

    pub fn totals(&mut self) -> &mut Totals {
        &mut self.totals
    }

    pub(super) fn expect_tables(&mut self, count: u64) {
        self.expected_tables = count;
    }

    pub(super) fn begin_database(&mut self, name: &str) {
        self.database = Some(name.to_owned());
        self.totals.databases += 1;
    }

    pub fn send(&mut self, event: Event) -> SqlResult<()> {
        match (self.sink)(event) {
            true => Ok(()),
            false => Err(SqlError::new(sqlstate::QUERY_CANCELED, "the check was canceled")),
        }
    }

    /// Sends a progress event. Calls within `PROGRESS_INTERVAL` of the last event do nothing, so it
    /// may be called often.
    pub fn progress(&mut self, activity: &str) -> SqlResult<()> {
        if self.last_progress.is_some_and(|last| last.elapsed() < PROGRESS_INTERVAL) {
            return Ok(());
        }
        self.last_progress = Some(Instant::now());
        let activity = match &self.database {
            Some(database) => format!("{database}: {activity}"),
            None => activity.to_owned(),
        };
        let (totals, expected_tables) = (self.totals, self.expected_tables);
        self.send(Event::Progress(Progress { activity, totals, expected_tables }))
    }

    pub fn skipped(&mut self, object: String, reason: &str) -> SqlResult<()> {
        let database = self.database.clone();
        self.send(Event::Skipped(Skipped { database, object, reason: reason.to_owned() }))
    }

    pub fn warning(&mut self, object: String, reason: String) -> SqlResult<()> {
        self.send(Event::Warning(Skipped { database: self.database.clone(), object, reason }))
    }

    /// Counts one violation. It is sent by the next [`Reporter::flush`].
    pub fn violation(&mut self, object: &str, kind: ProblemKind, repair: &str, example: &str) {
        let key = (object.to_owned(), kind, repair.to_owned());
        let (count, examples) = self.pending.entry(key).or_default();
        *count += 1;
        if examples.len() < MAXIMUM_EXAMPLES {
            let example: String = example.chars().take(MAXIMUM_EXAMPLE_CHARS).collect();
            if !examples.contains(&example) {
                examples.push(example);
            }
        }
    }

    /// Records `error`, which an expression of `object` raised, as a violation. If the error comes
    /// from a failure of the node or the cluster, or from corrupt data, returns the error instead.
    pub(super) fn expression_error(
        &mut self,
        object: &str,
        context: &str,
        error: SqlError,
    ) -> SqlResult<()> {
        if super::is_operational(&error) || error.sqlstate() == sqlstate::DATA_CORRUPTED {
            return Err(error);
        }
        let repair = "fix the expression, the functions that it calls, or the rows";
        let example = format!("{context}: {}", error.message());
        self.violation(object, ProblemKind::ExpressionError, repair, &example);
        Ok(())
    }

    pub fn corrupt_storage(&mut self, object: &str, reason: &str) {
        let repair = "check again after the automatic repair; otherwise replace the node, or restore a backup";
        self.violation(object, ProblemKind::CorruptStorage, repair, reason);
    }

    pub fn flush(&mut self) -> SqlResult<()> {
        for ((object, kind, repair), (count, examples)) in std::mem::take(&mut self.pending) {
            let database = self.database.clone();
            self.send(Event::Problem(Problem { database, object, kind, count, examples, repair }))?;
        }
        Ok(())
    }

    /// Discards the violations recorded since the last flush and resets the totals to `totals`, so
    /// that the check of a table can start over.
    pub(super) fn roll_back(&mut self, totals: Totals) {
        self.pending.clear();
        self.totals = totals;
    }

    /// Flushes the pending output, and sends the event that ends the check: `Finished` or `Failed`.
    pub fn finish(mut self, result: SqlResult<()>) {
        let (flushed, totals) = (self.flush(), self.totals);
        (self.sink)(match result.and(flushed) {
            Ok(()) => Event::Finished(totals),
            Err(error) => Event::Failed {
                totals,
                sqlstate: error.sqlstate().to_owned(),
                message: error.message().to_owned(),
            },
        });
    }
}
