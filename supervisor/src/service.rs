//! Drives the supervisor's state machine on tokio, and executes its outputs.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::journal::BoxFuture;
use session::{ManagedProcessor, ProcessorFault, ProcessorView, QueryProcessor, Route};
use tokio::sync::{Notify, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use crate::config::SupervisorConfig;
use crate::supervisor::{Input, Machine, Output, ProcessorId};

/// Starts a query processor. The future resolves when it is ready to serve, or with the reason for
/// the failure.
pub type Factory =
    Arc<dyn Fn() -> BoxFuture<Result<Arc<dyn ManagedProcessor>, String>> + Send + Sync>;

/// The initial interval for polling the session counts of draining query processors. It doubles up
/// to `MAXIMUM_POLL_INTERVAL`.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAXIMUM_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The capacity of the event loop's inbox. It can be small, because a burst of messages consists
/// mostly of repeated crash reports.
const MAXIMUM_REQUESTS: usize = 16;

/// A message to the event loop.
enum Message {
    Input(Input),
    Started(ProcessorId, Arc<dyn ManagedProcessor>),
}

/// The status of a query processor, for operators.
#[derive(Clone, Debug)]
pub struct ProcessorStatus {
    pub view: ProcessorView,
    /// Whether the query processor takes new sessions. False while it is draining.
    pub is_serving: bool,
    pub sessions: usize,
    pub age: Duration,
}

struct Shared {
    machine: Machine,
    processors: BTreeMap<ProcessorId, Arc<dyn ManagedProcessor>>,
    ready_at: BTreeMap<ProcessorId, Instant>,
    /// The task that waits for each query processor's faults. Dropping its set ends it.
    watchers: BTreeMap<ProcessorId, JoinSet<()>>,
    started_at: Instant,
    factory: Factory,
    /// This supervisor's current contribution to the gauge of draining query processors.
    reported_draining: usize,
}

/// Keeps one query processor in service and recycles it. Implements the gateway's [`Route`].
pub struct Supervisor {
    shared: Arc<Mutex<Shared>>,
    /// The serving query processor. It is kept outside the mutex `shared`, because every new
    /// session reads it.
    current: arc_swap::ArcSwap<Arc<dyn ManagedProcessor>>,
    /// A copy of [`Machine::can_serve`], which every new session reads too.
    can_serve: AtomicBool,
    requests: mpsc::Sender<Message>,
    /// Holds a request of [`Supervisor::recycle`] until the event loop takes it. It is separate
    /// from the inbox, which may be full.
    recycle_request: Arc<Notify>,
    task: Mutex<Option<AbortHandle>>,
}

impl Supervisor {
    /// Returns when the first query processor is ready. Must be called inside a tokio runtime.
    pub async fn start(
        factory: Factory,
        config: SupervisorConfig,
    ) -> Result<Arc<Supervisor>, String> {
        let first = factory().await?;
        let mut machine = Machine::new(config);
        let (mut processors, mut watchers) = (BTreeMap::new(), BTreeMap::<_, JoinSet<()>>::new());
        let (requests, inbox) = mpsc::channel(MAXIMUM_REQUESTS);
        for output in machine.step(Duration::ZERO, rand::random(), Input::Tick) {
            if let Output::Start(id) = output {
                processors.insert(id, Arc::clone(&first));
                machine.step(Duration::ZERO, rand::random(), Input::Started(id));
                watchers.entry(id).or_default().spawn(watch(
                    id,
                    Arc::downgrade(&first),
                    requests.clone(),
                ));
            }
        }
        assert!(machine.serving().is_some(), "the machine asks for a processor at its first step");
        let started_at = Instant::now();
        let ready_at = processors.keys().map(|id| (*id, started_at)).collect();
        let shared = Shared {
            machine,
            processors,
            ready_at,
            watchers,
            started_at,
            factory,
            reported_draining: 0,
        };
        serving_gauge().increment(1.0);
        let supervisor = Arc::new(Supervisor {
            shared: Arc::new(Mutex::new(shared)),
            current: arc_swap::ArcSwap::from_pointee(first),
            can_serve: AtomicBool::new(true),
            requests,
            recycle_request: Arc::default(),
            task: Mutex::new(None),
        });
        metrics::counter!("quorate_query_processor_starts_total").increment(1);
        let recycle_request = Arc::clone(&supervisor.recycle_request);
        let task = tokio::spawn(run(Arc::downgrade(&supervisor), inbox, recycle_request));
        *supervisor.task.lock() = Some(task.abort_handle());
        Ok(supervisor)
    }

    /// Replaces the serving query processor now, regardless of its age.
    pub fn recycle(&self) {
        self.recycle_request.notify_one();
    }

    /// The serving query processor, followed by the draining ones.
    pub fn views(&self) -> Vec<ProcessorStatus> {
        let shared = self.shared.lock();
        let serving = shared.machine.serving();
        let ids = serving.into_iter().chain(shared.machine.draining());
        let running = |id: ProcessorId| {
            let processor = shared.processors.get(&id)?;
            Some(ProcessorStatus {
                view: processor.view(),
                is_serving: serving == Some(id),
                sessions: processor.sessions(),
                age: shared.ready_at.get(&id)?.elapsed(),
            })
        };
        ids.filter_map(running).collect()
    }

    /// The number of query processors that were replaced and still have sessions.
    pub fn draining(&self) -> usize {
        self.shared.lock().machine.draining().count()
    }

    /// Steps the state machine with one input and executes its outputs.
    fn apply(&self, input: Input) {
        let mut shared = self.shared.lock();
        let now = shared.started_at.elapsed();
        for output in shared.machine.step(now, rand::random(), input) {
            self.perform(&mut shared, output);
        }
        self.can_serve.store(shared.machine.can_serve(), Ordering::Release);
        let draining = shared.machine.draining().count();
        let before = std::mem::replace(&mut shared.reported_draining, draining);
        let gauge = metrics::gauge!("quorate_query_processors", "state" => "draining");
        gauge.increment(draining as f64 - before as f64);
    }

    /// False from the exit of the serving query processor until its replacement is ready.
    pub fn can_serve(&self) -> bool {
        self.can_serve.load(Ordering::Acquire)
    }

    /// The number of sessions on the serving query processor.
    pub fn sessions(&self) -> usize {
        self.current.load().sessions()
    }

    fn id_of(&self, processor: &Arc<dyn QueryProcessor>) -> Option<ProcessorId> {
        let same = |one: &Arc<dyn ManagedProcessor>| {
            std::ptr::addr_eq(Arc::as_ptr(one), Arc::as_ptr(processor))
        };
        let shared = self.shared.lock();
        shared.processors.iter().find(|(_, one)| same(one)).map(|(id, _)| *id)
    }

    /// Whether this supervisor manages `processor`.
    pub fn manages(&self, processor: &Arc<dyn QueryProcessor>) -> bool {
        self.id_of(processor).is_some()
    }

    /// Drains and retires all query processors of this supervisor. Another supervisor must exist to
    /// take their sessions.
    pub async fn shut_down(self: Arc<Self>) {
        if let Some(task) = self.task.lock().take() {
            task.abort();
        }
        let (all, limits) = {
            let shared = self.shared.lock();
            let all: Vec<Arc<dyn ManagedProcessor>> = shared.processors.values().cloned().collect();
            (all, shared.machine.limits())
        };
        all.iter().for_each(|processor| processor.drain());
        for limit in limits {
            let ends = Instant::now() + limit;
            while all.iter().any(|processor| processor.sessions() > 0) && Instant::now() < ends {
                tokio::time::sleep(FIRST_POLL_INTERVAL).await;
            }
            let left = all.iter().filter(|processor| processor.sessions() > 0);
            left.for_each(|processor| processor.terminate());
        }
        all.iter().for_each(|processor| processor.retire());
    }

    fn perform(&self, shared: &mut Shared, output: Output) {
        tracing::debug!(?output, "query processor");
        match output {
            Output::Start(id) => {
                let starting = (shared.factory)();
                let requests = self.requests.clone();
                tokio::spawn(async move {
                    let message = match starting.await {
                        Ok(processor) => Message::Started(id, processor),
                        Err(reason) => {
                            tracing::error!(reason, "could not start a query processor");
                            Message::Input(Input::StartFailed(id))
                        }
                    };
                    // The send fails only if the supervisor was dropped, and then the processor is
                    // not needed.
                    let _ = requests.send(message).await;
                });
            }
            Output::Route(id) => {
                if let Some(processor) = shared.processors.get(&id) {
                    self.current.store(Arc::new(Arc::clone(processor)));
                }
            }
            Output::Drain(id) => {
                if let Some(processor) = shared.processors.get(&id) {
                    processor.drain();
                }
            }
            Output::Terminate(id) => {
                if let Some(processor) = shared.processors.get(&id) {
                    tracing::warn!(
                        sessions = processor.sessions(),
                        "a query processor did not drain in time"
                    );
                    processor.terminate();
                }
            }
            Output::Retire(id) => {
                shared.ready_at.remove(&id);
                shared.watchers.remove(&id);
                if let Some(processor) = shared.processors.remove(&id) {
                    processor.retire();
                }
            }
        }
    }

    /// Registers a query processor that has finished starting.
    fn started(&self, id: ProcessorId, processor: Arc<dyn ManagedProcessor>) {
        metrics::counter!("quorate_query_processor_starts_total").increment(1);
        let watching = watch(id, Arc::downgrade(&processor), self.requests.clone());
        {
            let mut shared = self.shared.lock();
            shared.watchers.entry(id).or_default().spawn(watching);
            shared.processors.insert(id, processor);
            shared.ready_at.insert(id, Instant::now());
        }
        self.apply(Input::Started(id));
    }

    /// Reports the session counts of draining query processors to the state machine. Returns
    /// whether any is still draining.
    fn count_sessions(&self) -> bool {
        let counts: Vec<(ProcessorId, usize)> = {
            let shared = self.shared.lock();
            let count = |id| shared.processors.get(&id).map_or(0, |one| one.sessions());
            shared.machine.draining().map(|id| (id, count(id))).collect()
        };
        for (id, count) in counts {
            self.apply(Input::Sessions(id, count));
        }
        self.draining() > 0
    }
}

impl Route for Supervisor {
    fn current(&self) -> Arc<dyn QueryProcessor> {
        let current: Arc<dyn ManagedProcessor> = Arc::clone(&self.current.load());
        current
    }

    fn crashed(&self, processor: &Arc<dyn QueryProcessor>) {
        metrics::counter!("quorate_query_processor_crashes_total").increment(1);
        if let Some(id) = self.id_of(processor) {
            // If the inbox is full, this report is dropped, and the processor's next panic reports
            // the crash again.
            let _ = self.requests.try_send(Message::Input(Input::Crashed(id)));
        }
    }
}

fn serving_gauge() -> metrics::Gauge {
    metrics::gauge!("quorate_query_processors", "state" => "serving")
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        serving_gauge().decrement(1.0);
        if let Some(task) = self.task.lock().take() {
            task.abort();
        }
    }
}

/// Forwards a query processor's faults to the event loop.
async fn watch(
    id: ProcessorId,
    processor: Weak<dyn ManagedProcessor>,
    requests: mpsc::Sender<Message>,
) {
    loop {
        let Some(fault) = processor.upgrade().map(|processor| processor.next_fault()) else {
            return;
        };
        let fault = fault.await;
        let input = match fault {
            ProcessorFault::OverMemoryLimit => Input::Recycle,
            ProcessorFault::Exited => {
                metrics::counter!("quorate_query_processor_crashes_total").increment(1);
                Input::Exited(id)
            }
        };
        if requests.send(Message::Input(input)).await.is_err() || fault == ProcessorFault::Exited {
            return;
        }
    }
}

/// The event loop. It sleeps until the state machine's next deadline or the next message. While a
/// query processor is draining, it also wakes up to poll the session counts.
async fn run(
    supervisor: Weak<Supervisor>,
    mut inbox: mpsc::Receiver<Message>,
    recycle_request: Arc<Notify>,
) {
    let mut poll_interval = FIRST_POLL_INTERVAL;
    loop {
        let (deadline, draining) = {
            let Some(supervisor) = supervisor.upgrade() else { return };
            let shared = supervisor.shared.lock();
            let deadline = shared.machine.next_deadline().map(|at| shared.started_at + at);
            (deadline, shared.machine.draining().next().is_some())
        };
        let count_at = draining.then(|| Instant::now() + poll_interval);
        let wake = deadline.into_iter().chain(count_at).min();
        let sleep = async {
            match wake {
                Some(wake) => tokio::time::sleep_until(wake).await,
                None => std::future::pending().await,
            }
        };
        let message = tokio::select! {
            request = inbox.recv() => match request {
                Some(message) => message,
                None => return,
            },
            () = recycle_request.notified() => Message::Input(Input::Recycle),
            () = sleep => Message::Input(Input::Tick),
        };
        let Some(supervisor) = supervisor.upgrade() else { return };
        let is_tick = matches!(message, Message::Input(Input::Tick));
        match message {
            Message::Input(input) => supervisor.apply(input),
            Message::Started(id, processor) => supervisor.started(id, processor),
        }
        poll_interval = match supervisor.count_sessions() && is_tick {
            true => (poll_interval * 2).min(MAXIMUM_POLL_INTERVAL),
            false => FIRST_POLL_INTERVAL,
        };
    }
}

#[cfg(test)]
#[path = "service_tests.rs"]
pub(crate) mod tests;
