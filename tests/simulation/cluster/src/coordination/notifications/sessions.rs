//! The sessions that notify and listen. They block, so each runs in a fiber.

use std::sync::Arc;
use std::time::Duration;

use commit::{new_commit_id, request_at};
use coordination::notifications::stored::{self, Sender};
use coordination::notifications::{Host, ListenAction, Mailbox, Notifications};
use parking_lot::Mutex;
use protocol::Timestamp;
use tokio::time::{sleep, timeout};

use super::{CHANNELS, Heard, Record, Session, Subscription, UNLISTEN_FAILED};
use crate::clock::START;
use crate::fibers::block_on;
use crate::large::Stage;
use crate::node::{Node, Setup};
use crate::random::Random;
use crate::world::INITIAL_COMMIT;

const DATABASE: u32 = 5;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Client {
    pub node: Arc<Node>,
    pub setup: Setup,
    pub notifications: Arc<Notifications>,
    pub record: Arc<Mutex<Record>>,
    pub random: Random,
}

impl Client {
    fn pause(&mut self, millis_max: u64) {
        block_on(sleep(Duration::from_millis(self.random.between(1, millis_max))));
    }

    fn wait_for(&mut self, is_reached: impl Fn(Stage) -> bool) {
        while !is_reached(self.setup.stage()) {
            self.pause(200);
        }
    }

    /// The oldest snapshot that a query could get now, on any node.
    fn visible(&self) -> Timestamp {
        match self.node.others_commit() {
            true if self.node.plan.clocks_beyond => self.node.clock().now().latest,
            true => {
                Timestamp(START + self.setup.begun + self.setup.base.elapsed().as_nanos() as u64)
            }
            false => self.node.rows.watermark(),
        }
    }

    /// Commits a notification on each of `channels`. Returns the transaction's number if that is acknowledged.
    pub fn notify(&mut self, channels: Vec<&'static str>) -> Option<u64> {
        let (committer, mut record) = (&self.node.committer, self.record.lock());
        let number = record.sent.len() as u64;
        record.sent.insert(number, channels.clone());
        drop(record);
        let padding = " ".repeat(if self.random.per_mille(30) { 2_500 } else { 0 });
        let encode = |(place, channel): (usize, &str)| {
            stored::encode(channel, &format!("{number} {place}{padding}"))
        };
        let encoded: Vec<_> = channels.into_iter().enumerate().map(encode).collect();
        let snapshot = block_on(committer.fresh_snapshot_above_watermark(INITIAL_COMMIT)).ok()?;
        let now = self.node.clock().now().latest;
        let sender = Sender { transaction: new_commit_id(now), process_id: 0, database: DATABASE };
        let id = (u128::from(now.0) << 64 | u128::from(number)).to_be_bytes();
        let writes = stored::writes(id, sender, &encoded);
        let committing = committer.commit_visibly(request_at(sender.transaction, snapshot, writes));
        let tau = block_on(timeout(COMMIT_TIMEOUT, committing)).ok()?.ok()?;
        block_on(self.notifications.deliver_after_commit(&*self.node, 0, snapshot, tau));
        Some(number)
    }

    pub fn send_until_ending(&mut self) {
        self.wait_for(|stage| stage != Stage::Forming);
        while self.setup.stage() == Stage::Running {
            let count = self.random.between(1, 3);
            let channels = (0..count).map(|_| self.random.pick(&CHANNELS)).collect();
            self.notify(channels);
            self.pause(500);
        }
    }

    /// The mailbox's process id is one more than the session's place in the record.
    pub fn connect(&self) -> Arc<Mailbox> {
        let sessions = &mut self.record.lock().sessions;
        sessions.push(Session { node: self.node.number, ..Session::default() });
        self.notifications.mailbox(sessions.len() as i32, DATABASE)
    }

    fn with_session<T>(&self, mailbox: &Mailbox, work: impl FnOnce(&mut Session) -> T) -> T {
        work(&mut self.record.lock().sessions[mailbox.process_id() as usize - 1])
    }

    /// Runs a transaction with `actions`, as a query processor does.
    fn change(&mut self, mailbox: &Arc<Mailbox>, actions: &[ListenAction], commits: bool) {
        let listening = self.notifications.listen(&*self.node, mailbox, actions);
        block_on(self.node.committer.wait_until_past(listening.since));
        if self.random.per_mille(200) {
            self.pause(200);
        }
        self.notifications.unlisten(mailbox, if commits { actions } else { &listening.undo }, None);
        if !commits {
            if actions.iter().any(|action| !matches!(action, ListenAction::Begin(_))) {
                self.node.trace.mark(UNLISTEN_FAILED);
            }
            return;
        }
        let visible = self.visible();
        self.with_session(mailbox, |Session { subscriptions, heard, .. }| {
            for channel in CHANNELS {
                let decide = |action: &ListenAction| match action {
                    ListenAction::Begin(name) => (name == channel).then_some(true),
                    ListenAction::End(name) => (name == channel).then_some(false),
                    ListenAction::EndAll => Some(false),
                };
                let is_open =
                    |one: &Subscription| one.channel == channel && one.ended_after.is_none();
                match (
                    actions.iter().rev().find_map(decide),
                    subscriptions.iter().rposition(is_open),
                ) {
                    (Some(true), None) => {
                        subscriptions.push(Subscription { channel, visible, ended_after: None });
                    }
                    (Some(false), Some(open)) => {
                        subscriptions[open].ended_after = Some(heard.len())
                    }
                    (Some(true), Some(_)) | (Some(false), None) | (None, _) => {}
                }
            }
        });
    }

    /// Stays idle until a notification arrives, for at most `millis`.
    fn hear(&self, mailbox: &Mailbox, millis: u64) {
        let _ = block_on(timeout(Duration::from_millis(millis), mailbox.arrived()));
        let (trace, number) = (&self.node.trace, self.node.number);
        let taken = match mailbox.take(None) {
            Ok(taken) => taken,
            Err(error) => {
                return trace.fault(format!("Notification error on node {number}: {error}"));
            }
        };
        let (visible, watermark) = (self.visible(), self.node.rows.watermark());
        self.with_session(mailbox, |session| {
            for notification in taken {
                let mut numbers = notification.payload.split_whitespace().map(str::parse::<u64>);
                let mut next = || numbers.next().and_then(Result::ok).expect("a sender's payload");
                let (sent, channel) = ((next(), next() as usize), &notification.channel);
                let is_open =
                    |one: &Subscription| one.channel == channel && one.ended_after.is_none();
                if !session.subscriptions.iter().any(is_open) {
                    trace.fault(format!("Notification unwanted: node {number} hears {sent:?}"));
                }
                session.heard.push(Heard { sent, visible, watermark });
            }
        });
    }

    fn any_action(&mut self) -> ListenAction {
        let channel = self.random.pick(&CHANNELS).to_owned();
        match self.random.below(10) {
            0 => ListenAction::EndAll,
            1..=3 => ListenAction::End(channel),
            4.. => ListenAction::Begin(channel),
        }
    }

    pub fn listen_and_audit(&mut self) {
        self.wait_for(|stage| stage != Stage::Forming);
        let mut mailbox = self.connect();
        while self.setup.stage() == Stage::Running {
            match self.random.below(100) {
                0 => {
                    self.notifications.forget(mailbox.process_id());
                    mailbox = self.connect();
                }
                1..=4 => self.pause(300),
                5..=29 => {
                    let actions: Vec<_> =
                        (0..self.random.between(1, 2)).map(|_| self.any_action()).collect();
                    let commits = self.random.per_mille(800);
                    self.change(&mailbox, &actions, commits);
                }
                30.. => {
                    let millis = self.random.between(1, 60);
                    self.hear(&mailbox, millis);
                }
            }
        }
        self.wait_for(|stage| stage == Stage::Auditing);
        self.audit(&mailbox);
    }

    /// Waits until the session has heard a last commit of its own.
    pub fn audit(&mut self, mailbox: &Arc<Mailbox>) {
        self.change(mailbox, &CHANNELS.map(|name| ListenAction::Begin(name.to_owned())), true);
        let last = loop {
            self.pause(100);
            if let Some(number) = self.notify(vec![CHANNELS[0]]) {
                break (number, 0);
            }
        };
        while !self
            .with_session(mailbox, |session| session.heard.iter().any(|one| one.sent == last))
        {
            self.hear(mailbox, 500);
        }
        self.record.lock().audited.insert(self.node.number);
    }
}
