//! A session that uses the sequences. It blocks, so it runs in a fiber.

use std::sync::Arc;
use std::time::Duration;

use commit::uncertain_reads::UncertainReads;
use coordination::sequences::ordered::{self, OrderedRequest, ValuesRequest};
use coordination::sequences::{Draw, Draws, FetchedValues, Sequence};
use parking_lot::Mutex;
use protocol::Timestamp;
use tokio::time::{sleep, timeout};
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::host::Sequences;
use super::{Call, ERA, ORDERED, PLAIN, Record, SET, TIMED_OUT};
use crate::fibers::block_on;
use crate::large::Stage;
use crate::node::Setup;
use crate::random::Random;
use crate::world::INITIAL_COMMIT;

pub(super) struct Session {
    sequences: Arc<Sequences>,
    setup: Setup,
    record: Arc<Mutex<Record>>,
    random: Random,
    fetched: FetchedValues,
}

fn within<T>(setup: &Setup, millis: u64, call: impl Future<Output = SqlResult<T>>) -> SqlResult<T> {
    block_on(timeout(Duration::from_millis(millis), call)).unwrap_or_else(|_| {
        setup.trace.mark(TIMED_OUT);
        Err(SqlError::new(sqlstate::QUERY_CANCELED, "timed out"))
    })
}

/// A step that fails has met a fault or a timeout.
impl Session {
    pub fn new(
        sequences: Arc<Sequences>,
        setup: Setup,
        record: Arc<Mutex<Record>>,
        random: Random,
    ) -> Session {
        Session { sequences, setup, record, random, fetched: FetchedValues::default() }
    }

    fn pause(&mut self, millis_max: u64) {
        block_on(sleep(Duration::from_millis(self.random.between(1, millis_max))));
    }

    fn any_timeout(&mut self) -> u64 {
        if self.random.per_mille(100) { self.random.between(1, 50) } else { 3_000 }
    }

    fn true_time(&self) -> u64 {
        self.setup.begun + self.setup.base.elapsed().as_nanos() as u64
    }

    fn call(&self, sequence: Oid, value: i64, began: u64) -> Call {
        Call { node: self.setup.node, sequence, value, began, ended: self.true_time() }
    }

    fn sequence(&self, oid: Oid) -> Sequence<'static> {
        super::sequence(oid, self.record.lock().generation)
    }

    fn snapshot(&self) -> SqlResult<Timestamp> {
        let reads = self.setup.plan.has_short_lead().then(UncertainReads::default);
        block_on(self.sequences.node.committer.fresh_snapshot_for(INITIAL_COMMIT, reads.as_ref()))
    }

    /// Draws some values at once and gives back the rest, as a query processor process does.
    fn draw_plain(&mut self) -> SqlResult<()> {
        let (began, millis, wanted) =
            (self.true_time(), self.any_timeout(), self.random.between(1, 12));
        let snapshot = self.snapshot()?;
        let (host, sequence) = (self.sequences.clone(), self.sequence(PLAIN));
        let drawing = host.blocks.next_values(&*host, sequence, wanted as i64, snapshot);
        let mut values = within(&self.setup, millis, drawing)?;
        while !values.is_empty() && self.random.per_mille(800) {
            let call = self.call(PLAIN, values.take_one(), began);
            self.record.lock().drawn.push(call);
        }
        self.pause(60);
        block_on(host.blocks.give_back(PLAIN, values));
        Ok(())
    }

    /// Runs a statement that draws ordered values. Its transaction may have begun long ago.
    fn draw_ordered(&mut self) -> SqlResult<()> {
        let (rows, millis) = (self.random.between(1, 4) as i64, self.any_timeout());
        let expected = rows + self.random.pick(&[0, 0, 5]);
        let (snapshot, mut lock_horizon) = (INITIAL_COMMIT, Timestamp::ZERO);
        let (mut began, sequence) = (self.true_time(), self.sequence(ORDERED));
        for made in 0..rows {
            if made > 0 && self.random.per_mille(200) {
                // Any session may have held the lock for which the statement waits here.
                self.pause(150);
                began = self.true_time();
                lock_horizon = self.snapshot()?.max(lock_horizon.next());
            }
            let (Sequence { oid, name, definition }, host) = (sequence, &*self.sequences);
            let (generation, draws) =
                (definition.generation, Draws { made, expected: expected - made });
            let draw = Draw { sequence: oid, generation, draws, snapshot, lock_horizon };
            let (value, _) = self.fetched.next(draw, |left_over, wanted| {
                let name = name.to_owned();
                let values = ValuesRequest { sequence: oid, name, definition, left_over, wanted };
                let request = OrderedRequest { values, home: None };
                within(&self.setup, millis, ordered::allocate(host, &host.blocks, request))
            })?;
            let call = self.call(ORDERED, value, began);
            self.record.lock().drawn.push(call);
        }
        self.record.lock().moves_from =
            self.random.per_mille(600).then_some((self.setup.node, ORDERED));
        Ok(())
    }

    fn set(&mut self) -> SqlResult<()> {
        let (oid, is_called) = (self.random.pick(&[PLAIN, ORDERED]), self.random.per_mille(500));
        let (began, millis, mut record) =
            (self.true_time(), self.any_timeout(), self.record.lock());
        record.last_era += 1;
        let value = record.last_era * ERA;
        drop(record);
        let (host, sequence) = (&*self.sequences, self.sequence(oid));
        within(&self.setup, millis, host.blocks.set_value(host, sequence, value, is_called))?;
        self.setup.trace.mark(SET);
        let call = self.call(oid, value, began);
        self.record.lock().set.push(call);
        // The leader may not have applied the commit yet.
        if self.setup.plan.has_short_lead() {
            self.record.lock().moves_from = Some((self.setup.node, oid));
        }
        Ok(())
    }

    /// Pauses. If a client comes from another node, returns its sequence early.
    fn wait_for_client(&mut self) -> Option<Oid> {
        (0..self.random.between(1, 120)).find_map(|_| {
            block_on(sleep(Duration::from_millis(5)));
            let moved = self.record.lock().moves_from.take_if(|(node, _)| *node != self.setup.node);
            moved.map(|(_, sequence)| sequence)
        })
    }

    pub fn run(&mut self) {
        loop {
            let client = self.wait_for_client();
            match self.setup.stage() {
                Stage::Forming => continue,
                Stage::Running => {}
                Stage::Ending | Stage::Auditing => return,
            }
            let _failed = match self.random.below(100) {
                _ if client == Some(PLAIN) => self.draw_plain(),
                _ if client == Some(ORDERED) => self.draw_ordered(),
                0..=1 => self.set(),
                90.. if self.setup.plan.has_short_lead() => self.set(),
                2 => {
                    self.record.lock().generation += 1;
                    Ok(())
                }
                3..=39 => self.draw_plain(),
                40.. => self.draw_ordered(),
            };
        }
    }

    /// Waits until both sequences give values again.
    pub fn audit(&mut self) {
        while self.setup.stage() != Stage::Auditing
            || self.draw_plain().and_then(|()| self.draw_ordered()).is_err()
        {
            self.pause(400);
        }
        self.record.lock().audited.push(self.setup.node);
    }
}
