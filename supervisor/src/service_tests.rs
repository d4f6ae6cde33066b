//! Tests of [`Supervisor`] with fake query processors.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use protocol::journal::BoxFuture;
use session::{ClientConnection, Served, SessionHandle, SessionStart, SessionState};

use super::*;

#[derive(Default)]
pub(crate) struct Fake {
    pub sessions: AtomicUsize,
    pub drained: AtomicBool,
    pub retired: AtomicBool,
    terminated: AtomicBool,
    /// Ends the fake's process.
    pub exit: Arc<Notify>,
}

impl QueryProcessor for Fake {
    fn serve(
        &self,
        _: Box<ClientConnection>,
        _: Box<SessionState>,
        _: SessionHandle,
        _: SessionStart,
    ) -> BoxFuture<Served> {
        Box::pin(async { Served::Closed })
    }
}

impl ManagedProcessor for Fake {
    fn drain(&self) {
        self.drained.store(true, Ordering::SeqCst);
    }

    fn sessions(&self) -> usize {
        self.sessions.load(Ordering::SeqCst)
    }

    fn terminate(&self) {
        self.terminated.store(true, Ordering::SeqCst);
    }

    fn retire(&self) {
        self.retired.store(true, Ordering::SeqCst);
    }

    fn view(&self) -> ProcessorView {
        ProcessorView { pid: 1, version: "1".to_owned() }
    }

    fn next_fault(&self) -> BoxFuture<session::ProcessorFault> {
        let exit = Arc::clone(&self.exit);
        Box::pin(async move {
            exit.notified().await;
            ProcessorFault::Exited
        })
    }
}

/// Returns a factory of fakes, and the list of all fakes that it has created.
pub(crate) fn factory() -> (Factory, Arc<Mutex<Vec<Arc<Fake>>>>) {
    let created: Arc<Mutex<Vec<Arc<Fake>>>> = Arc::default();
    let inside = Arc::clone(&created);
    let factory: Factory = Arc::new(move || {
        let fake = Arc::new(Fake::default());
        inside.lock().push(Arc::clone(&fake));
        let fake: Arc<dyn ManagedProcessor> = fake;
        Box::pin(std::future::ready(Ok(fake)))
    });
    (factory, created)
}

async fn start(config: SupervisorConfig) -> (Arc<Supervisor>, Arc<Mutex<Vec<Arc<Fake>>>>) {
    let (factory, created) = factory();
    let supervisor = Supervisor::start(factory, config).await;
    (supervisor.expect("nothing fails here"), created)
}

#[tokio::test(start_paused = true)]
async fn supervisor_recycles_an_idle_query_processor_hourly() {
    let (supervisor, created) = start(SupervisorConfig::default()).await;
    tokio::time::sleep(Duration::from_mins(53)).await;
    assert_eq!(created.lock().len(), 1);
    tokio::time::sleep(Duration::from_mins(14)).await;
    assert_eq!(created.lock().len(), 2);
    assert!(created.lock()[0].drained.load(Ordering::SeqCst));
    assert_eq!(supervisor.draining(), 0, "it had no session and was retired");
    assert!(std::ptr::addr_eq(Arc::as_ptr(&supervisor.current()), Arc::as_ptr(&created.lock()[1])));
}

#[tokio::test(start_paused = true)]
async fn supervisor_terminates_remaining_sessions_at_the_drain_limit() {
    let (supervisor, created) = start(SupervisorConfig::default()).await;
    let first = Arc::clone(&created.lock()[0]);
    first.sessions.store(1, Ordering::SeqCst);
    supervisor.recycle();
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert_eq!(supervisor.draining(), 1);
    assert!(!first.terminated.load(Ordering::SeqCst));
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert!(first.terminated.load(Ordering::SeqCst));
    first.sessions.store(0, Ordering::SeqCst);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(supervisor.draining(), 0);
}

#[tokio::test(start_paused = true)]
async fn crashed_processor_is_replaced_immediately() {
    let (supervisor, created) = start(SupervisorConfig::default()).await;
    let broken = supervisor.current();
    supervisor.crashed(&broken);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(created.lock().len(), 2);
    supervisor.crashed(&broken);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(created.lock().len(), 2, "the broken one is out of service already");
}

#[tokio::test(start_paused = true)]
async fn recycle_request_is_kept_while_the_inbox_is_full() {
    let (supervisor, created) = start(SupervisorConfig::default()).await;
    while supervisor.requests.try_send(Message::Input(Input::Tick)).is_ok() {}
    supervisor.recycle();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(created.lock().len(), 2);
}
