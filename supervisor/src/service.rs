//! Does what the state machine says, with tokio's clock.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::journal::BoxFuture;
use session::{ManagedProcessor, ProcessorView, QueryProcessor, Route, Trouble};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::config::SupervisorConfig;
use crate::supervisor::{Input, Machine, Output, ProcessorId};

/// Makes a query processor; it is ready to serve when the future resolves. An error says why there is none.
pub type Factory =
    Arc<dyn Fn() -> BoxFuture<Result<Arc<dyn ManagedProcessor>, String>> + Send + Sync>;

/// Sessions of draining query processors are counted this often at first, and ever more rarely.
const FIRST_COUNT: Duration = Duration::from_millis(20);
const LATER_COUNT: Duration = Duration::from_secs(1);
/// Requests that wait for the loop; more of the same kind would change nothing.
const MAXIMUM_REQUESTS: usize = 16;

/// What the loop is told.
enum Message {
    Input(Input),
    Started(ProcessorId, Arc<dyn ManagedProcessor>),
}

/// A query processor as an operator sees it.
#[derive(Clone, Debug)]
pub struct Running {
    pub view: ProcessorView,
    /// Otherwise it drains.
    pub is_serving: bool,
    pub sessions: usize,
    pub age: Duration,
}

struct Shared {
    machine: Machine,
    processors: BTreeMap<ProcessorId, Arc<dyn ManagedProcessor>>,
    ready_at: BTreeMap<ProcessorId, Instant>,
    started_at: Instant,
    factory: Factory,
    /// Draining ones that the metrics know of.
    told_draining: usize,
}

/// Keeps a fresh query processor in service; the gateway's [`Route`].
pub struct Supervisor {
    shared: Arc<Mutex<Shared>>,
    /// The one that serves; read by every new session, so apart from the lock.
    current: arc_swap::ArcSwap<Arc<dyn ManagedProcessor>>,
    requests: mpsc::Sender<Message>,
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
        let mut processors = BTreeMap::new();
        let (requests, inbox) = mpsc::channel(MAXIMUM_REQUESTS);
        for output in machine.step(Duration::ZERO, rand::random(), Input::Tick) {
            if let Output::Start(id) = output {
                processors.insert(id, Arc::clone(&first));
                machine.step(Duration::ZERO, rand::random(), Input::Started(id));
                tokio::spawn(watch(id, Arc::downgrade(&first), requests.clone()));
            }
        }
        assert!(machine.serving().is_some(), "the machine asks for a processor at its first step");
        let started_at = Instant::now();
        let ready_at = processors.keys().map(|id| (*id, started_at)).collect();
        let shared =
            Shared { machine, processors, ready_at, started_at, factory, told_draining: 0 };
        serving_gauge().increment(1.0);
        let supervisor = Arc::new(Supervisor {
            shared: Arc::new(Mutex::new(shared)),
            current: arc_swap::ArcSwap::from_pointee(first),
            requests,
            task: Mutex::new(None),
        });
        metrics::counter!("quorate_query_processor_starts_total").increment(1);
        let task = tokio::spawn(run(Arc::downgrade(&supervisor), inbox));
        *supervisor.task.lock() = Some(task.abort_handle());
        Ok(supervisor)
    }

    /// Asks for a fresh query processor now, whatever the age of the one that serves.
    pub fn recycle(&self) {
        // A full inbox holds such a request already.
        let _ = self.requests.try_send(Message::Input(Input::Recycle));
    }

    /// The query processor that serves, and behind it those that drain.
    pub fn views(&self) -> Vec<Running> {
        let shared = self.shared.lock();
        let serving = shared.machine.serving();
        let ids = serving.into_iter().chain(shared.machine.draining());
        let running = |id: ProcessorId| {
            let processor = shared.processors.get(&id)?;
            Some(Running {
                view: processor.view(),
                is_serving: serving == Some(id),
                sessions: processor.sessions(),
                age: shared.ready_at.get(&id)?.elapsed(),
            })
        };
        ids.filter_map(running).collect()
    }

    /// Query processors that were replaced and still have sessions.
    pub fn draining(&self) -> usize {
        self.shared.lock().machine.draining().count()
    }

    /// Tells one input to the machine and does what it answers.
    fn apply(&self, input: Input) {
        let mut shared = self.shared.lock();
        let now = shared.started_at.elapsed();
        for output in shared.machine.step(now, rand::random(), input) {
            self.perform(&mut shared, output);
        }
        let draining = shared.machine.draining().count();
        let before = std::mem::replace(&mut shared.told_draining, draining);
        let gauge = metrics::gauge!("quorate_query_processors", "state" => "draining");
        gauge.increment(draining as f64 - before as f64);
    }

    /// Sessions of the one that serves.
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

    /// Whether it is one of this supervisor's.
    pub fn has(&self, processor: &Arc<dyn QueryProcessor>) -> bool {
        self.id_of(processor).is_some()
    }

    /// Sends all sessions away at their transactions' boundaries and ends. There has to be another supervisor for them.
    pub async fn leave(self: Arc<Self>) {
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
                tokio::time::sleep(FIRST_COUNT).await;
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
                    // Without a supervisor nobody needs it.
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
                if let Some(processor) = shared.processors.remove(&id) {
                    processor.retire();
                }
            }
        }
    }

    /// One that was asked for is ready.
    fn started(&self, id: ProcessorId, processor: Arc<dyn ManagedProcessor>) {
        metrics::counter!("quorate_query_processor_starts_total").increment(1);
        tokio::spawn(watch(id, Arc::downgrade(&processor), self.requests.clone()));
        {
            let mut shared = self.shared.lock();
            shared.processors.insert(id, processor);
            shared.ready_at.insert(id, Instant::now());
        }
        self.apply(Input::Started(id));
    }

    /// Counts the sessions of draining query processors; whether any still drains.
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
            // When the inbox is full, the next panic will report it again.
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

/// Tells the loop of a query processor's trouble.
async fn watch(
    id: ProcessorId,
    processor: Weak<dyn ManagedProcessor>,
    requests: mpsc::Sender<Message>,
) {
    loop {
        let Some(trouble) = processor.upgrade().map(|processor| processor.trouble()) else {
            return;
        };
        let trouble = trouble.await;
        let input = match trouble {
            Trouble::Large => Input::Recycle,
            Trouble::Dead => {
                metrics::counter!("quorate_query_processor_crashes_total").increment(1);
                Input::Crashed(id)
            }
        };
        if requests.send(Message::Input(input)).await.is_err() || trouble == Trouble::Dead {
            return;
        }
    }
}

/// Sleeps until the machine's next deadline, a request, or, while query processors drain, the next count.
async fn run(supervisor: Weak<Supervisor>, mut inbox: mpsc::Receiver<Message>) {
    let mut count_after = FIRST_COUNT;
    loop {
        let (deadline, draining) = {
            let Some(supervisor) = supervisor.upgrade() else { return };
            let shared = supervisor.shared.lock();
            let deadline = shared.machine.next_deadline().map(|at| shared.started_at + at);
            (deadline, shared.machine.draining().next().is_some())
        };
        let count_at = draining.then(|| Instant::now() + count_after);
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
            () = sleep => Message::Input(Input::Tick),
        };
        let Some(supervisor) = supervisor.upgrade() else { return };
        let is_tick = matches!(message, Message::Input(Input::Tick));
        match message {
            Message::Input(input) => supervisor.apply(input),
            Message::Started(id, processor) => supervisor.started(id, processor),
        }
        count_after = match supervisor.count_sessions() && is_tick {
            true => (count_after * 2).min(LATER_COUNT),
            false => FIRST_COUNT,
        };
    }
}

#[cfg(test)]
#[path = "service_tests.rs"]
pub(crate) mod tests;
