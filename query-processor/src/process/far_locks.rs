//! Advisory locks of a query processor in a process of its own: the node has the table.

use std::io::{self, Write};
use std::time::Duration;

use catalog::AdvisoryLock;
use types::{SqlError, SqlResult};

use crate::advisory::{Mode, Waiter, Wanted};
use crate::process::interrupts::InterruptibleRequests;
use crate::process::lines::{Gone, Lines};
use crate::process::messages::{FarLock, FarSqlError, Question, ShownLock};

/// How often a waiter looks whether it was cancelled.
const WAITING_TICK: Duration = Duration::from_millis(50);

pub fn far(wanted: &Wanted, for_transaction: bool) -> FarLock {
    FarLock {
        process_id: wanted.process_id,
        database: wanted.database,
        key: wanted.key,
        is_shared: wanted.mode == Mode::Shared,
        word: wanted.word.to_owned(),
        for_transaction,
    }
}

/// Takes a lock as [`crate::advisory::AdvisoryLocks`] does.
pub fn obtain(
    lines: &Lines,
    requests: &InterruptibleRequests,
    wanted: &Wanted,
    for_transaction: bool,
    waiter: Option<Waiter<'_>>,
) -> SqlResult<bool> {
    let lock = far(wanted, for_transaction);
    let ask = |waits, timeout_millis, now| Question::Lock {
        lock: lock.clone(),
        waits,
        timeout_millis,
        now,
    };
    // Nearly always somebody can have it at once.
    let taken: bool = requests.ask(lines, &ask(false, None, 0))?;
    let Some(waiter) = waiter.filter(|_| !taken) else { return Ok(taken) };
    let millis = |timeout: Duration| u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    let question = ask(true, waiter.timeout.map(millis), waiter.now);
    let (answer, interrupted) = wait(lines, &question, &waiter).map_err(Gone::from)?;
    match interrupted {
        None => Ok(answer?),
        Some(interrupted) => {
            // It may have come at the last moment.
            if let Ok(true) = answer {
                lines.ask::<bool>(&Question::Unlock { lock })?;
            }
            Err(interrupted)
        }
    }
}

type Answer = (Result<bool, FarSqlError>, Option<SqlError>);

/// Waits on a line of its own, which ends with this.
fn wait(lines: &Lines, question: &Question, waiter: &Waiter<'_>) -> io::Result<Answer> {
    let mut line = lines.line()?;
    line.send(&[], question)?;
    line.stream().set_read_timeout(Some(WAITING_TICK))?;
    let mut interrupted = None;
    loop {
        match line.receive() {
            Ok(Some(answer)) => return Ok((lines.read(&answer)?, interrupted)),
            Ok(None) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        if interrupted.is_none()
            && let Err(error) = (waiter.interrupted)()
        {
            interrupted = Some(error);
            line.stream().write_all(&[0])?;
        }
    }
}

/// What `pg_locks` shows.
pub fn shown(lines: &Lines) -> Vec<AdvisoryLock> {
    let locks: Vec<ShownLock> = lines.ask(&Question::Locks).unwrap_or_default();
    let lock = |(process_id, database, key, mode, waiting_since): ShownLock| AdvisoryLock {
        process_id,
        database,
        key,
        mode: word(&mode),
        waiting_since,
    };
    locks.into_iter().map(lock).collect()
}

/// The modes that locks are shown with.
const WORDS: [&str; 5] = [
    "ExclusiveLock",
    "ShareLock",
    "ShareRowExclusiveLock",
    "AccessExclusiveLock",
    "ShareUpdateExclusiveLock",
];

/// The word as this program has it.
pub fn word(given: &str) -> &'static str {
    WORDS.into_iter().find(|word| *word == given).unwrap_or(WORDS[0])
}
