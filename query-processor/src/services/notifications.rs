//! Connects sessions to the node's [`Notifications`], which a query processor process reaches by RPC.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ::commit::Committer;
use coordination::notifications::Host;
pub(crate) use coordination::notifications::{ListenAction, Listening, Mailbox, Notifications};
use protocol::Timestamp;
use protocol::delivery::DeliverySink;
use protocol::storage::ReadStorage;
use runtime::Clock;
use types::{Oid, SqlResult};

use crate::services::Services;

/// How often the mailboxes of sessions that have ended between two query processors are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// What a session needs of [`Notifications`], whose methods have the same names.
pub(crate) trait NotificationService: Send + Sync {
    /// `None` in a query processor process.
    fn local(&self) -> Option<Arc<Notifications>>;

    fn has_pending(&self) -> bool;

    fn mailbox(&self, process_id: i32, database: Oid) -> Arc<Mailbox>;

    fn channels(&self, mailbox: &Mailbox) -> Vec<String>;

    fn listen(
        &self,
        services: &Services,
        mailbox: &Arc<Mailbox>,
        actions: &[ListenAction],
    ) -> SqlResult<Listening>;

    fn unlisten(&self, mailbox: &Mailbox, actions: &[ListenAction]);

    fn usage(&self) -> f64;
}

#[derive(Default)]
pub(crate) struct LocalNotifications(Arc<Notifications>);

impl NotificationService for LocalNotifications {
    fn local(&self) -> Option<Arc<Notifications>> {
        Some(Arc::clone(&self.0))
    }

    fn has_pending(&self) -> bool {
        self.0.has_pending()
    }

    fn mailbox(&self, process_id: i32, database: Oid) -> Arc<Mailbox> {
        self.0.mailbox(process_id, database)
    }

    fn channels(&self, mailbox: &Mailbox) -> Vec<String> {
        mailbox.channels()
    }

    fn listen(
        &self,
        services: &Services,
        mailbox: &Arc<Mailbox>,
        actions: &[ListenAction],
    ) -> SqlResult<Listening> {
        let listening = self.0.listen(services, mailbox, actions);
        services.check_listener_role(mailbox.process_id());
        Ok(listening)
    }

    fn unlisten(&self, mailbox: &Mailbox, actions: &[ListenAction]) {
        self.0.unlisten(mailbox, actions, None);
    }

    fn usage(&self) -> f64 {
        self.0.usage()
    }
}

impl Host for Services {
    fn storage(&self) -> &dyn ReadStorage {
        &*self.storage
    }

    fn committer(&self) -> &Arc<Committer> {
        &self.committer
    }

    fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    fn others_commit(&self) -> bool {
        self.node.others_commit()
    }
}

/// Starts the node's delivery of notifications. `subscribe` connects it to the crossbar, and returns the
/// timestamp after which it gets every commit.
pub fn start(
    services: &Arc<Services>,
    subscribe: impl FnOnce(Weak<dyn DeliverySink>) -> Timestamp,
) {
    let notifications = services.shared.notifications.local().expect("the node's own services");
    let subscribed_at = subscribe(Arc::<Notifications>::downgrade(&notifications));
    services.spawn(Arc::clone(&notifications).start(services.clone(), subscribed_at));
    let registry = Arc::clone(&services.registry);
    services.spawn(async move {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let ended = notifications.sessions().into_iter().filter(|id| !registry.contains(*id));
            ended.for_each(|process_id| notifications.forget(process_id));
        }
    });
}

/// See [`Notifications::deliver_after_commit`]. For a query processor process, the node does this before
/// it acknowledges the commit.
pub(crate) async fn deliver_after_commit(
    services: &Services,
    process_id: i32,
    snapshot: Timestamp,
    tau: Timestamp,
) {
    if let Some(notifications) = services.shared.notifications.local() {
        notifications.deliver_after_commit(services, process_id, snapshot, tau).await;
    }
}
