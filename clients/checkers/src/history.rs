//! A history as the clients saw it: transactions that read lists and append to them, in the order
//! in which a single observer logged them.

use std::collections::{HashMap, HashSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A transaction's outcome, as reported to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// The commit was acknowledged to the client.
    Committed,
    /// The transaction certainly aborted.
    Failed,
    /// The transaction may have committed or aborted. This is also the status of a transaction that
    /// never completed.
    Unknown,
}

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    /// Appends a value that is unique for this key.
    Append { key: u64, value: u64 },
    /// Reads the whole list, including the values that this transaction has appended. Only the
    /// reads of committed transactions are checked.
    Read { key: u64, list: Box<[u64]> },
}

impl Operation {
    pub fn key(&self) -> u64 {
        match self {
            Operation::Append { key, .. } | Operation::Read { key, .. } => *key,
        }
    }
}

/// One transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Transaction {
    /// The client that ran the transaction. Each client runs one transaction at a time.
    pub process: u32,
    pub status: Status,
    /// The index of the event that was recorded just before the client sent the transaction.
    pub invoked: u32,
    /// The index of the event that recorded the transaction's outcome.
    pub completed: Option<u32>,
    pub operations: Vec<Operation>,
}

/// All transactions, in order of invocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    pub transactions: Vec<Transaction>,
    /// The number of events. Every `invoked` and `completed` is below it.
    pub events: u32,
}

/// Records a history as it happens.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    history: History,
}

impl Recorder {
    /// Records a transaction before it is sent, so that its appends are known even if it never
    /// completes.
    pub fn invoke(&mut self, process: u32, operations: Vec<Operation>) -> usize {
        let invoked = self.event();
        self.history.transactions.push(Transaction {
            process,
            status: Status::Unknown,
            invoked,
            completed: None,
            operations,
        });
        self.history.transactions.len() - 1
    }

    /// Records the outcome. For a committed transaction, `operations` includes the results of its
    /// reads.
    pub fn complete(&mut self, transaction: usize, status: Status, operations: Vec<Operation>) {
        let completed = self.event();
        let one = &mut self.history.transactions[transaction];
        one.status = status;
        one.completed = Some(completed);
        one.operations = operations;
    }

    /// The number of transactions so far, which is the index of the next one.
    pub fn count(&self) -> usize {
        self.history.transactions.len()
    }

    pub fn finish(self) -> History {
        self.history
    }

    fn event(&mut self) -> u32 {
        self.history.events += 1;
        self.history.events - 1
    }
}

/// A history that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the history cannot be read: {0}")]
pub struct Malformed(pub String);

/// The checkers take quadratic time in the number of operations of one transaction.
const MAX_OPERATIONS: usize = 10_000;

impl History {
    /// Builds a history from transactions that no [`Recorder`] has just produced, and verifies what
    /// the checkers assume about them.
    pub fn from_transactions(transactions: Vec<Transaction>) -> Result<History, Malformed> {
        let events = u32::try_from(transactions.len() * 2)
            .map_err(|_| Malformed("too many transactions".to_owned()))?;
        let (mut appended, mut previous) = (HashSet::new(), None);
        for (index, one) in transactions.iter().enumerate() {
            let malformed = |what| Err(Malformed(format!("T{index} {what}")));
            let is_ordered = match one.completed {
                Some(completed) => one.invoked < completed && completed < events,
                None => one.invoked < events && one.status == Status::Unknown,
            };
            if !is_ordered || previous.replace(one.invoked) >= Some(one.invoked) {
                return malformed("has events that are out of order");
            }
            if one.operations.len() > MAX_OPERATIONS {
                return malformed("has too many operations");
            }
            for operation in &one.operations {
                if let Operation::Append { key, value } = operation
                    && !appended.insert((*key, *value))
                {
                    return malformed("appends a value that is not unique");
                }
            }
        }
        Ok(History { transactions, events })
    }

    /// Parses a history in the format of `corpus/corpus.jsonl`, which is a JSON array of events.
    /// Each event has a `process`, a `type` (`invoke`, `ok`, `fail` or `info`) and a `value`. The
    /// value is a list of operations, each either `["append", key, value]` or `["r", key, list or
    /// null]`.
    pub fn from_json(events: &Value) -> Result<History, Malformed> {
        let events = events.as_array().ok_or_else(|| Malformed("no array of events".to_owned()))?;
        let mut recorder = Recorder::default();
        let mut open: HashMap<u64, usize> = HashMap::new();
        for event in events {
            let process = number(&event["process"])?;
            let operations = operations(&event["value"])?;
            let status = match event["type"].as_str() {
                Some("invoke") => {
                    let process_id = u32::try_from(process)
                        .map_err(|_| Malformed(format!("process {process} is too high")))?;
                    let transaction = recorder.invoke(process_id, operations);
                    if open.insert(process, transaction).is_some() {
                        return Err(Malformed(format!("process {process} runs two at once")));
                    }
                    continue;
                }
                Some("ok") => Status::Committed,
                Some("fail") => Status::Failed,
                Some("info") => Status::Unknown,
                other => return Err(Malformed(format!("an event of type {other:?}"))),
            };
            let transaction = open.remove(&process).ok_or_else(|| {
                Malformed(format!("process {process} completes what it never invoked"))
            })?;
            recorder.complete(transaction, status, operations);
        }
        Ok(recorder.finish())
    }
}

fn number(value: &Value) -> Result<u64, Malformed> {
    value.as_u64().ok_or_else(|| Malformed(format!("{value} is not a number")))
}

fn operations(value: &Value) -> Result<Vec<Operation>, Malformed> {
    let all = value.as_array().ok_or_else(|| Malformed(format!("{value} is not a list")))?;
    all.iter()
        .map(|one| {
            let key = number(&one[1])?;
            match one[0].as_str() {
                Some("append") => Ok(Operation::Append { key, value: number(&one[2])? }),
                Some("r") => {
                    let list = match &one[2] {
                        Value::Null => Ok(Box::default()),
                        Value::Array(list) => list.iter().map(number).collect(),
                        other => Err(Malformed(format!("{other} is not a list"))),
                    };
                    Ok(Operation::Read { key, list: list? })
                }
                _ => Err(Malformed(format!("{one} is not an operation"))),
            }
        })
        .collect()
}
