//! Works out what has become of the writes of each statement in a run. No I/O.
//!
//! Command tags are not enough for that: `ROLLBACK TO SAVEPOINT` has the tag of `ROLLBACK`, and a
//! statement whose session was lost has none. So the text is parsed, with the server's parser.

use pg_client::TransactionStatus;
use serde::Serialize;
use syntax::ast::{ObjectType, Statement, Transaction};

/// The SQLSTATE of a commit whose outcome the server does not know.
const RESOLUTION_UNKNOWN: &str = "08007";
/// The SQLSTATE class of the errors that a statement gets before it starts its work.
const INVALID_STATEMENT_CLASS: &str = "42";

/// What has become of a statement's writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
    Committed,
    RolledBack,
    /// They are in the open transaction.
    Open,
    /// They are in a failed transaction, which must be rolled back, wholly or to a savepoint.
    Failed,
    /// The statement has failed, but may have committed some of its work before.
    Partial,
    Unknown,
}

/// What a statement does to its transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Begin,
    Commit {
        chain: bool,
    },
    Rollback {
        chain: bool,
    },
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    /// `DO` or `CALL`. If it runs alone and outside a transaction block, it may commit.
    Routine,
    /// DDL that commits in stages, if it runs alone and outside a transaction block.
    Staged,
    /// A statement with `AS OF SYSTEM TIME`, which cannot write.
    PastRead,
    Other,
}

impl Step {
    /// The steps of `sql`; none if it has a syntax error, since the server then runs nothing.
    pub fn parse_all(sql: &str) -> Vec<Step> {
        let parsed = syntax::parse(sql).unwrap_or_default();
        parsed.iter().map(|one| Step::of(&one.statement)).collect()
    }

    fn of(statement: &Statement) -> Step {
        match statement {
            Statement::Transaction(control) => Step::of_control(control),
            Statement::Do(_) | Statement::Call(_) => Step::Routine,
            Statement::AlterTable(_) | Statement::CreateIndex(_) | Statement::Vacuum(_) => {
                Step::Staged
            }
            Statement::Drop(drop) if drop.object_type == ObjectType::Subscription => Step::Staged,
            _ if statement.as_of().is_some() => Step::PastRead,
            _ => Step::Other,
        }
    }

    fn of_control(control: &Transaction) -> Step {
        match control {
            Transaction::Begin { .. } => Step::Begin,
            Transaction::Commit { chain } => Step::Commit { chain: *chain },
            Transaction::Rollback { chain } => Step::Rollback { chain: *chain },
            Transaction::PrepareTransaction(_) => Step::Rollback { chain: false },
            Transaction::Savepoint { name, .. } => Step::Savepoint(name.clone()),
            Transaction::Release { name, .. } => Step::Release(name.clone()),
            Transaction::RollbackTo { name, .. } => Step::RollbackTo(name.clone()),
            Transaction::CommitPrepared(_)
            | Transaction::RollbackPrepared(_)
            | Transaction::Set(_)
            | Transaction::SetSnapshot(_)
            | Transaction::SetSessionCharacteristics(_) => Step::Other,
        }
    }
}

/// How a run has ended.
#[derive(Clone, Copy, Debug)]
pub enum Ending<'a> {
    /// The server is ready again. `error` is the SQLSTATE of the statement that has failed.
    Answered {
        status: TransactionStatus,
        error: Option<&'a str>,
    },
    SessionLost,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Fates {
    /// One for each statement that has completed. `BEGIN` and savepoint commands have `None`.
    pub completed: Vec<Option<Fate>>,
    /// The fate of the statement that has failed, or of all that have got no answer.
    pub unfinished: Option<Fate>,
    /// Whether the user may take a transaction block to be open, although its session is lost.
    pub has_lost_block: bool,
}

/// The transaction after the statements that have completed.
struct Progress<'a> {
    fates: Vec<Option<Fate>>,
    /// The positions of the statements whose transaction has not ended.
    pending: Vec<usize>,
    /// The savepoints that this run has set, each with the length of `pending` at that time.
    savepoints: Vec<(&'a str, usize)>,
    status: TransactionStatus,
}

impl<'a> Progress<'a> {
    fn apply(&mut self, step: &'a Step) {
        let position = self.fates.len();
        self.fates.push(None);
        match step {
            Step::Begin => self.status = TransactionStatus::InTransaction,
            Step::Commit { chain } if self.status != TransactionStatus::Failed => {
                self.end_block(position, Fate::Committed, *chain);
            }
            Step::Commit { chain } | Step::Rollback { chain } => {
                self.end_block(position, Fate::RolledBack, *chain);
            }
            Step::Savepoint(name) => self.savepoints.push((name.as_str(), self.pending.len())),
            Step::Release(name) => {
                let released = self.find(name).unwrap_or(0);
                self.savepoints.truncate(released);
            }
            Step::RollbackTo(name) => {
                // A savepoint of an earlier run precedes everything in this one.
                let found = self.find(name);
                let kept = found.map_or(0, |at| self.savepoints[at].1);
                self.savepoints.truncate(found.map_or(0, |at| at + 1));
                self.decide(kept, Fate::RolledBack);
                self.status = TransactionStatus::InTransaction;
            }
            Step::Routine | Step::Staged | Step::PastRead | Step::Other => {
                self.pending.push(position)
            }
        }
    }

    fn find(&self, name: &str) -> Option<usize> {
        self.savepoints.iter().rposition(|(own, _)| *own == name)
    }

    /// Gives `fate` to the pending statements, except the first `kept`.
    fn decide(&mut self, kept: usize, fate: Fate) {
        for position in self.pending.drain(kept..) {
            self.fates[position] = Some(fate);
        }
    }

    fn end_block(&mut self, position: usize, fate: Fate, chain: bool) {
        self.pending.push(position);
        self.decide(0, fate);
        self.savepoints.clear();
        self.status =
            if chain { TransactionStatus::InTransaction } else { TransactionStatus::Idle };
    }
}

/// The fates of a run of `steps` that began in `before`, and of which `completed` have completed.
pub fn judge(
    steps: &[Step],
    before: TransactionStatus,
    completed: usize,
    ending: Ending<'_>,
) -> Fates {
    let Some((done, rest)) = steps.split_at_checked(completed) else {
        // The server has read the text differently, as one of another release may.
        let unknown = Some(Fate::Unknown);
        let completed = vec![unknown; completed];
        return Fates { completed, unfinished: unknown, has_lost_block: true };
    };
    let mut progress =
        Progress { fates: Vec::new(), pending: Vec::new(), savepoints: Vec::new(), status: before };
    done.iter().for_each(|step| progress.apply(step));
    let has_block = progress.status != TransactionStatus::Idle || rest.contains(&Step::Begin);
    let fate = match ending {
        Ending::Answered { error: Some(RESOLUTION_UNKNOWN), .. } => Fate::Unknown,
        Ending::Answered { status: TransactionStatus::InTransaction, .. } => Fate::Open,
        Ending::Answered { status: TransactionStatus::Failed, .. } => Fate::Failed,
        Ending::Answered { status: TransactionStatus::Idle, error: None } => Fate::Committed,
        Ending::Answered { status: TransactionStatus::Idle, error: Some(code) } => match steps {
            [Step::Routine] => Fate::Partial,
            [Step::Staged] if !code.starts_with(INVALID_STATEMENT_CLASS) => Fate::Partial,
            _ => Fate::RolledBack,
        },
        Ending::SessionLost => {
            let leaves_block =
                |step: &Step| matches!(step, Step::Commit { .. } | Step::Rollback { .. });
            let cannot_commit = has_block && !rest.iter().any(leaves_block);
            if cannot_commit { Fate::RolledBack } else { Fate::Unknown }
        }
    };
    progress.decide(0, fate);
    let (unfinished, has_lost_block) = match ending {
        Ending::Answered { error, .. } => (error.and(Some(fate)), false),
        Ending::SessionLost => (Some(fate), has_block),
    };
    Fates { completed: progress.fates, unfinished, has_lost_block }
}

/// Like [`judge`], for a run that only asks for a plan, and so leaves no writes.
pub fn judge_plan(before: TransactionStatus, completed: usize, ending: Ending<'_>) -> Fates {
    let unfinished = match ending {
        Ending::Answered { status: TransactionStatus::Failed, .. } => Some(Fate::Failed),
        Ending::Answered { .. } => None,
        Ending::SessionLost => Some(Fate::RolledBack),
    };
    let has_lost_block = matches!(ending, Ending::SessionLost) && before != TransactionStatus::Idle;
    Fates { completed: vec![Some(Fate::RolledBack); completed], unfinished, has_lost_block }
}
