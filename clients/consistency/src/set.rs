//! The set workload: clients insert distinct rows, and scan the newest ones.
//!
//! Each element is a list that gets one append, so the list checker applies. Inserts never conflict,
//! and each scan covers those in flight. That exposes lost inserts, stale reads, and scans that
//! disagree on the order of two inserts.

use std::cell::Cell;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::lists::Lists;
use crate::session::Session;

/// A scan covers this many elements that were sent before it, and this many that were not.
const BEHIND: u64 = 8;
const AHEAD: u64 = 2;

pub struct Set {
    pub lists: Lists,
    next: Cell<u64>,
}

impl Set {
    pub fn new(lists: Lists) -> Set {
        Set { lists, next: Cell::new(0) }
    }

    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        let next = self.next.get();
        if session.is_read_only || random.random_bool(0.5) {
            self.lists.read_range(session, next.saturating_sub(BEHIND)..next + AHEAD).await;
        } else {
            self.next.set(next + 1);
            self.lists.append(session, next, next).await;
        }
    }

    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        self.lists.read_all(session, self.next.get()).await
    }
}
