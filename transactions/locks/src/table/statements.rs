//! The requests that save a distant session round trips: all row locks of a statement at once, and a
//! choice among the candidates of SKIP LOCKED.

use protocol::Timestamp;

use super::{Claim, LockTable};
use crate::message::{Choice, Chosen, Grant, Owner, RowLock, Status, Verdict};

impl LockTable {
    fn is_busy(&self, owner: Owner, wanted: &RowLock) -> bool {
        let lock = self.locks.get(&wanted.key);
        lock.is_some_and(|lock| lock.holders_against(owner, wanted.mode).next().is_some())
    }

    fn take(&mut self, owner: Owner, wanted: &RowLock) {
        let claim = Claim { owner, sequence: wanted.sequence, mode: wanted.mode };
        let is_held = self.locks.get(&wanted.key).is_some_and(|lock| lock.is_held_as(claim));
        if wanted.is_kept && !wanted.mode.is_probe() && !is_held {
            self.leases.grant(owner, self.lease_end());
            self.hold(claim, &wanted.key);
        }
    }

    /// Takes all `locks` if all are free, and otherwise none. So it cannot cause a deadlock, whatever
    /// their order.
    pub fn acquire_all(&mut self, owner: Owner, locks: &[RowLock]) -> Grant {
        let mut horizon = Timestamp::ZERO;
        if let Some(position) = locks.iter().position(|wanted| self.is_busy(owner, wanted)) {
            return Grant { granted: position, horizon, status: Status::Busy };
        }
        if self.held_bytes >= self.maximum_bytes {
            return Grant { granted: 0, horizon, status: Status::Full };
        }
        for wanted in locks {
            self.take(owner, wanted);
            horizon = horizon.max(self.horizons.of(&wanted.key, wanted.mode));
        }
        Grant { granted: locks.len(), horizon, status: Status::Granted }
    }

    /// Examines the candidates in order, until enough are granted or the table is full.
    pub fn choose(&mut self, choice: &Choice) -> Chosen {
        let verdicts = vec![Verdict::NotExamined; choice.candidates.len()];
        let (mut chosen, mut left) = (Chosen { verdicts, horizon: Timestamp::ZERO }, choice.count);
        for (wanted, verdict) in choice.candidates.iter().zip(&mut chosen.verdicts) {
            if left == 0 || self.held_bytes >= self.maximum_bytes {
                break;
            }
            if self.is_busy(choice.owner, wanted) {
                *verdict = Verdict::Busy;
                continue;
            }
            let horizon = self.horizons.of(&wanted.key, wanted.mode);
            chosen.horizon = chosen.horizon.max(horizon);
            if horizon > choice.since {
                *verdict = Verdict::MayHaveChanged;
                continue;
            }
            self.take(choice.owner, wanted);
            (*verdict, left) = (Verdict::Granted, left - 1);
        }
        chosen
    }

    /// How many candidates [`LockTable::choose`] would examine.
    pub(crate) fn reach(&self, choice: &Choice) -> usize {
        let mut left = choice.count;
        let examined = choice.candidates.iter().take_while(|wanted| {
            let is_examined = left > 0;
            if is_examined && !self.is_busy(choice.owner, wanted) {
                left -= usize::from(self.horizons.of(&wanted.key, wanted.mode) <= choice.since);
            }
            is_examined
        });
        examined.count()
    }
}
