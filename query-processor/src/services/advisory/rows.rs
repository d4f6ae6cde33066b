//! The system rows in which a cluster stores its advisory locks.
//!
//! ```text
//!  locks ‖ 1 ‖ database ‖ key    a [`Lock`]: the holders with their counts, then the wait queue
//! ```
//!
//! A lock without holders and waiters has no row. Reads leave out the sessions whose lease is no
//! longer valid.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::AdvisoryKey;
use protocol::Timestamp;
use protocol::key::PREFIX_BYTES;
use protocol::transaction::{ConflictClass, Write};
use types::SqlResult;

use crate::services::Services;
use crate::services::advisory::lease::{LOCK_ROW, Leases, corrupt, key};
use crate::services::advisory::{Lock, LockName, LockOwner};

fn lock_key(name: LockName) -> Bytes {
    let AdvisoryKey { class, object, part } = name.key;
    key(&[
        &[LOCK_ROW],
        &name.database.to_be_bytes(),
        &class.to_be_bytes(),
        &object.to_be_bytes(),
        &part.to_be_bytes(),
    ])
}

fn name_of(key: &[u8]) -> Option<LockName> {
    let number = |at: usize| -> Option<u32> {
        let at = PREFIX_BYTES + 1 + at;
        Some(u32::from_be_bytes(key.get(at..at + 4)?.try_into().ok()?))
    };
    let part = i16::from_be_bytes(key.get(PREFIX_BYTES + 13..)?.try_into().ok()?);
    let key = AdvisoryKey { class: number(4)?, object: number(8)?, part };
    Some(LockName { database: number(0)?, key })
}

fn decode(value: &[u8], has_lease: impl Fn(LockOwner) -> bool) -> SqlResult<Lock> {
    let mut lock: Lock = postcard::from_bytes(value).map_err(|_| corrupt())?;
    lock.retain_holders(&has_lease);
    lock.retain_waiters(&has_lease);
    Ok(lock)
}

/// The write that stores a lock, or deletes its row if it is unused.
pub fn write(name: LockName, lock: &Lock) -> Write {
    let encode = || postcard::to_stdvec(lock).expect("plain numbers always serialize").into();
    let value = (!lock.is_unused()).then(encode);
    Write { key: lock_key(name), value, class: Some(ConflictClass::Exclusive) }
}

/// Reads one advisory lock as of `tau`. `leases` must have been read at the same timestamp.
pub fn read(
    services: &Services,
    leases: &Leases,
    name: LockName,
    tau: Timestamp,
) -> SqlResult<Lock> {
    match services.read_row(&lock_key(name), tau)? {
        Some(value) => decode(&value, |owner| leases.covers(owner)),
        None => Ok(Lock::default()),
    }
}

/// Reads all advisory locks as of `tau`, as [`read`] does for one.
pub fn read_all(
    services: &Services,
    leases: &Leases,
    tau: Timestamp,
) -> SqlResult<BTreeMap<LockName, Lock>> {
    let mut locks = BTreeMap::new();
    for row in services.rows_with_prefix(key(&[&[LOCK_ROW]]).to_vec(), tau)? {
        let name = name_of(&row.key).ok_or_else(corrupt)?;
        locks.insert(name, decode(&row.value, |owner| leases.covers(owner))?);
    }
    Ok(locks)
}

#[cfg(test)]
mod tests {
    use locks::advisory::Mode::{Exclusive, Shared};
    use locks::advisory::Scope::{Session, Transaction};
    use locks::advisory::Waiter;

    use super::*;

    const ONE: LockOwner = LockOwner { node: 1, epoch: 5, process_id: 9 };
    const TWO: LockOwner = LockOwner { node: 2, epoch: 6, process_id: 9 };
    const NAME: LockName =
        LockName { database: 5, key: AdvisoryKey { class: 3, object: 7, part: 1 } };

    fn stored(lock: &Lock) -> Bytes {
        write(NAME, lock).value.expect("the lock is in use")
    }

    fn loaded(value: &[u8], has_lease: impl Fn(LockOwner) -> bool) -> Lock {
        decode(value, has_lease).expect("written by the test")
    }

    #[test]
    fn advisory_lock_row_key_round_trips() {
        assert_eq!(name_of(&lock_key(NAME)), Some(NAME));
    }

    #[test]
    fn advisory_lock_row_encoding_is_backward_compatible() {
        let mut lock = Lock::default();
        for scope in [Session, Session, Transaction] {
            assert!(lock.try_acquire(ONE, Exclusive, scope));
        }
        lock.enqueue(Waiter { owner: TWO, mode: Shared, since: 3 });
        // The row holds the list of holders, then the list of waiters. Here each list has one
        // entry, so its bytes are: the list's length, node, epoch, process id (zigzag-encoded) and
        // mode. A holder ends with its session and transaction counts, a waiter with `since`
        // (zigzag-encoded).
        let released = [&[1, 1, 5, 18, 1, 2, 1][..], &[1, 2, 6, 18, 0, 6]].concat();
        assert_eq!(stored(&lock), released);
        assert_eq!(loaded(&released, |_| true), lock);
    }

    #[test]
    fn advisory_lock_blocks_other_nodes_until_release_or_lease_expiry() {
        let mut lock = Lock::default();
        assert!(lock.try_acquire(ONE, Exclusive, Session));
        let before = loaded(&stored(&lock), |_| true);
        let mut lock = before.clone();
        assert!(!lock.try_acquire(TWO, Exclusive, Session));
        assert_eq!(lock, before, "a failed attempt changes nothing");
        let waiter = Waiter { owner: TWO, mode: Exclusive, since: 1 };
        lock.enqueue(waiter);
        let value = stored(&lock);

        let mut lock = loaded(&value, |_| true);
        assert!(!lock.try_acquire(TWO, Exclusive, Transaction));
        lock.enqueue(waiter);
        assert_eq!(lock.waiters(), [waiter], "a session is queued only once");
        assert!(lock.release(ONE, Exclusive, Session));
        assert!(lock.try_acquire(TWO, Exclusive, Transaction));
        assert!(lock.waiters().is_empty());

        // Second case: node 1 does not release the lock, but its lease expires.
        let mut lock = loaded(&value, |owner| owner.node != 1);
        assert!(lock.try_acquire(TWO, Exclusive, Transaction));
        assert!(lock.release(TWO, Exclusive, Transaction));
        assert_eq!(write(NAME, &lock).value, None, "a free lock has no row");
    }
}
