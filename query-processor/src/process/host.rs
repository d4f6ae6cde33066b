//! Starts and monitors query processor processes, in the node.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use catalog::SessionActivity;
use dashmap::DashMap;
use parking_lot::Mutex;
use protocol::TransactionId;
use protocol::journal::BoxFuture;
use session::{
    ClientConnection, Greet, ManagedProcessor, ProcessorView, QueryProcessor, Served,
    SessionHandle, SessionState, StopReason, Trouble,
};
use tokio::sync::{oneshot, watch};

use crate::process::control_socket::ControlSocket;
use crate::process::messages::{Activities, Call, HELLO, NodeProgress, Report, protocol};
use crate::process::relay;
use crate::process::rpc::RpcSocket;
use crate::process::rpc_server::{serve_async, serve_blocking};
use crate::services::Services;
use crate::services::node::ProcessorConfig;
use crate::services::peers::SessionSource;

/// How long a new process may take to say who it is, and then to read the catalog.
const HELLO_LIMIT: Duration = Duration::from_secs(30);
const READY_LIMIT: Duration = Duration::from_secs(120);
/// How long all processors together may take to say what their sessions do.
const ACTIVITY_LIMIT: Duration = Duration::from_secs(2);
/// How often a process's memory is looked at: while it is far from its limit, and from half of it on.
const MEMORY_TICK: Duration = Duration::from_millis(250);
const SHORT_MEMORY_TICK: Duration = Duration::from_millis(50);
/// A processor above its limit is replaced. One that goes on to grow by this part of it is killed.
const GRACE_PART: u64 = 4;

/// What a processor is started with.
#[derive(Clone, Debug)]
pub struct Launch {
    pub program: PathBuf,
    /// The hidden command and its options.
    pub arguments: Vec<String>,
    /// Bytes that a process may keep in memory.
    pub memory: Option<u64>,
}

/// Starts the query processors of a node.
pub struct Host {
    processes: Arc<ProcessSet>,
    services: Arc<Services>,
    launch: Mutex<Launch>,
    started: AtomicU64,
}

/// All processors that run.
#[derive(Default)]
pub struct ProcessSet {
    children: Mutex<Vec<Weak<Child>>>,
}

impl ProcessSet {
    fn living(&self) -> Vec<Arc<Child>> {
        let mut children = self.children.lock();
        children.retain(|child| child.strong_count() > 0);
        children.iter().filter_map(Weak::upgrade).collect()
    }
}

impl SessionSource for ProcessSet {
    fn sessions(&self) -> Vec<SessionActivity> {
        let deadline = Instant::now() + ACTIVITY_LIMIT;
        let asked: Vec<(Arc<Child>, UnixStream)> = self
            .living()
            .into_iter()
            .filter_map(|child| {
                let (ours, theirs) = UnixStream::pair().ok()?;
                child.control.send(&Call::Activity, Some(theirs.as_fd()), false).ok()?;
                Some((child, ours))
            })
            .collect();
        let mut sessions = HashMap::new();
        for (child, stream) in asked {
            let left = deadline.saturating_duration_since(Instant::now());
            let patience = Some(left.max(Duration::from_millis(1)));
            let answer =
                stream.set_read_timeout(patience).and_then(|()| RpcSocket::new(stream).receive());
            let Ok(Some(answer)) = answer else { continue };
            let shown: Activities = postcard::from_bytes(&answer).unwrap_or_default();
            // One that has moved on may still be known where it was.
            let own = shown.into_iter().filter(|one| child.sessions.contains_key(&one.process_id));
            sessions.extend(own.map(|one| (one.process_id, one)));
        }
        sessions.into_values().collect()
    }
}

/// The last commit that a session tried since it was idle.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    pub id: TransactionId,
    /// Among the commits of its processor.
    pub number: u64,
    /// It, or one before it, may have happened.
    pub is_open: bool,
}

/// A query processor in a process of its own, as the node sees it.
pub struct Child {
    pub services: Arc<Services>,
    pub processes: Arc<ProcessSet>,
    pub control: ControlSocket,
    pub sessions: DashMap<i32, SessionHandle>,
    /// By session; gone when the session is idle.
    pub attempts: DashMap<i32, Attempt>,
    /// Snapshots of the past that it reads, by its own numbers.
    pub pins: DashMap<u64, protocol::storage::HoldGuard>,
    pub draining: watch::Sender<bool>,
    pub ended: watch::Sender<bool>,
    /// Set when the process has ended and everything that it ever asked for is answered.
    pub over: watch::Sender<bool>,
    /// Set when it is to be replaced because of its memory.
    large: watch::Sender<bool>,
    /// That is why it was killed.
    pub was_too_large: AtomicBool,
    /// As it last reported.
    heap_bytes: AtomicUsize,
    pid: u32,
    version: String,
    /// Its end is no trouble.
    is_retired: AtomicBool,
    /// Not reaped yet, so that its number is nobody else's.
    is_running: Mutex<bool>,
}

impl Child {
    pub fn kill(&self) {
        let running = self.is_running.lock();
        let pid = i32::try_from(self.pid).ok().and_then(rustix::process::Pid::from_raw);
        if *running && let Some(pid) = pid {
            // It may have ended by itself.
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
    }

    /// Records the processor's memory use, and tells it the budget and what the rest of the node uses.
    fn exchange_memory(&self, heap_bytes: usize) {
        self.heap_bytes.store(heap_bytes, Ordering::Relaxed);
        let running = self.processes.living().into_iter().filter(|child| !*child.ended.borrow());
        limits::set_other_processes_bytes(
            running.map(|child| child.heap_bytes.load(Ordering::Relaxed)).sum(),
        );
        let limits::Budget { statement_bytes, node_bytes } = limits::Budget::installed();
        let other_bytes = limits::node_bytes().saturating_sub(heap_bytes);
        // The next exchange replaces a message that finds no room.
        let _ = self.control.send(
            &Call::Memory { statement_bytes, node_bytes, other_bytes },
            None,
            false,
        );
    }

    /// Bytes of memory that are its own: not those of its program.
    fn memory_bytes(&self) -> Option<u64> {
        let text = std::fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
        let own = text.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
        let kibibytes: u64 = own.split_whitespace().next()?.parse().ok()?;
        Some(kibibytes * 1_024)
    }
}

/// What the gateway and the supervisor hold. The process ends with it.
pub struct IsolatedProcessor {
    child: Arc<Child>,
}

impl Drop for IsolatedProcessor {
    fn drop(&mut self) {
        self.retire();
    }
}

impl QueryProcessor for IsolatedProcessor {
    fn serve(
        &self,
        connection: Box<ClientConnection>,
        state: Box<SessionState>,
        handle: SessionHandle,
        greet: Greet,
    ) -> BoxFuture<Served> {
        let child = Arc::clone(&self.child);
        // Counted from now on: a drain must not miss it.
        child.sessions.insert(handle.process_id, handle.clone());
        Box::pin(relay::serve(child, connection, state, handle, greet))
    }
}

impl ManagedProcessor for IsolatedProcessor {
    fn drain(&self) {
        self.child.draining.send_replace(true);
    }

    fn sessions(&self) -> usize {
        self.child.sessions.len()
    }

    fn terminate(&self) {
        let handles: Vec<SessionHandle> =
            self.child.sessions.iter().map(|entry| entry.value().clone()).collect();
        handles.iter().for_each(|handle| handle.stop(StopReason::Terminate));
    }

    fn retire(&self) {
        self.child.is_retired.store(true, Ordering::SeqCst);
        self.child.kill();
    }

    fn trouble(&self) -> BoxFuture<Trouble> {
        let mut ended = self.child.ended.subscribe();
        let mut large = self.child.large.subscribe();
        let child = Arc::downgrade(&self.child);
        Box::pin(async move {
            tokio::select! {
                has_ended = ended.wait_for(|ended| *ended) => drop(has_ended),
                grown = large.wait_for(|large| *large) => {
                    drop(grown);
                    if let Some(child) = child.upgrade() {
                        child.large.send_replace(false);
                    }
                    return Trouble::Large;
                }
            }
            match child.upgrade() {
                Some(child) if !child.is_retired.load(Ordering::SeqCst) => Trouble::Dead,
                _ => std::future::pending().await,
            }
        })
    }

    fn view(&self) -> ProcessorView {
        ProcessorView { pid: self.child.pid, version: self.child.version.clone() }
    }
}

impl Host {
    pub fn new(services: Arc<Services>, launch: Launch) -> Host {
        if let Err(error) = raise_file_limit() {
            tracing::warn!(%error, "sessions may run out of file descriptors");
        }
        let launch = Mutex::new(launch);
        let processes = Arc::new(ProcessSet::default());
        services.peers.use_processes(processes.clone());
        Host { processes, services, launch, started: AtomicU64::new(0) }
    }

    /// Starts a query processor from the program that is in force.
    pub async fn start(&self) -> Result<Arc<dyn ManagedProcessor>, String> {
        let launch = self.launch.lock().clone();
        self.start_as(launch).await
    }

    /// Starts one from another program, which is in force from then on if it works; the version of that.
    pub async fn upgrade(&self, program: PathBuf) -> Result<String, String> {
        let launch = Launch { program, ..self.launch.lock().clone() };
        let tried = self.start_as(launch.clone()).await?;
        *self.launch.lock() = launch;
        Ok(tried.view().version)
    }

    async fn start_as(&self, launch: Launch) -> Result<Arc<dyn ManagedProcessor>, String> {
        let number = self.started.fetch_add(1, Ordering::Relaxed) + 1;
        let mut config = self.services.config.clone();
        // Whatever it leaves there ends with it.
        config.spill_directory = config.spill_directory.join(format!("processor-{number}"));
        let launcher = Launcher {
            launch,
            config,
            services: Arc::clone(&self.services),
            processes: Arc::clone(&self.processes),
            runtime: tokio::runtime::Handle::current(),
        };
        let (told, ready) = oneshot::channel();
        std::thread::Builder::new()
            .name(format!("processor-{number}"))
            .spawn(move || launcher.run(told))
            .map_err(|error| format!("could not start a thread: {error}"))?;
        let child = ready.await.unwrap_or_else(|_| Err("the launcher thread exited".to_owned()))?;
        Ok(Arc::new(IsolatedProcessor { child }))
    }
}

/// A process from before its start to its end, on a thread that does nothing else: Linux tells a process of its parent's
/// death when the *thread* ends that started it.
struct Launcher {
    launch: Launch,
    config: ProcessorConfig,
    services: Arc<Services>,
    processes: Arc<ProcessSet>,
    runtime: tokio::runtime::Handle,
}

type ReadySender = oneshot::Sender<Result<Arc<Child>, String>>;

impl Launcher {
    fn run(self, told: ReadySender) {
        let spill = self.config.spill_directory.clone();
        let program = self.launch.program.display().to_string();
        match self.start() {
            Err(error) => {
                let _ = told.send(Err(format!("{program}: {error}")));
            }
            Ok((mut process, control)) => {
                let (asking, asked) = watch::channel(());
                let child = match self.greet(control, process.id(), &asked) {
                    Ok(child) => child,
                    Err(reason) => {
                        // Already ended, or of no use.
                        let _ = process.kill();
                        let _ = process.wait();
                        let _ = told.send(Err(format!("{program}: {reason}")));
                        return;
                    }
                };
                self.processes.children.lock().push(Arc::downgrade(&child));
                let limit = self.launch.memory;
                let (runtime, watched) = (self.runtime.clone(), Arc::downgrade(&child));
                let watching = runtime.spawn(watch_memory(watched, limit));
                // Dropped if nobody waits any more, and the process with it.
                let unwanted = told.send(Ok(Arc::clone(&child))).is_err();
                if unwanted {
                    child.kill();
                }
                self.serve_control(&child, &asked);
                drop(asked);
                watching.abort();
                // Reaped and marked at once: its number may be given to another process from then on.
                {
                    let mut running = child.is_running.lock();
                    let _ = process.kill();
                    let _ = process.wait();
                    *running = false;
                }
                child.ended.send_replace(true);
                // Whatever it asked for on its sockets is read and answered before its sessions hear of its end.
                self.runtime.block_on(asking.closed());
                child.over.send_replace(true);
            }
        }
        // Best effort: the next start of the node removes what is left.
        let _ = std::fs::remove_dir_all(spill);
    }

    fn start(&self) -> io::Result<(std::process::Child, ControlSocket)> {
        std::fs::create_dir_all(&self.config.spill_directory)?;
        let (control, theirs) = ControlSocket::pair()?;
        let process = Command::new(&self.launch.program)
            .arg0("quorate-query-processor")
            .args(&self.launch.arguments)
            .stdin(Stdio::from(theirs))
            .stdout(Stdio::null())
            .spawn()?;
        Ok((process, control))
    }

    /// Hears who it is, tells it what it needs, and waits until it is ready.
    fn greet(
        &self,
        control: ControlSocket,
        pid: u32,
        asked: &watch::Receiver<()>,
    ) -> Result<Arc<Child>, String> {
        let broke = |error: io::Error| match error.kind() {
            io::ErrorKind::WouldBlock => "timed out waiting for the process".to_owned(),
            _ => error.to_string(),
        };
        control.set_timeout(Some(HELLO_LIMIT)).map_err(broke)?;
        let hello = control.receive_bytes().map_err(broke)?;
        let (hello, _) = hello.ok_or("the process exited; is it a quorate binary?")?;
        let version = check_hello(&String::from_utf8_lossy(&hello))?;
        let config = Box::new(self.config.clone());
        let node = self.services.node.number();
        let begin = Call::Begin { node, config, progress: NodeProgress::now(&self.services) };
        control.send(&begin, None, true).map_err(broke)?;
        let child = Arc::new(Child {
            services: Arc::clone(&self.services),
            processes: Arc::clone(&self.processes),
            control,
            sessions: DashMap::new(),
            attempts: DashMap::new(),
            pins: DashMap::new(),
            draining: watch::Sender::new(false),
            ended: watch::Sender::new(false),
            over: watch::Sender::new(false),
            large: watch::Sender::new(false),
            was_too_large: AtomicBool::new(false),
            heap_bytes: AtomicUsize::new(0),
            pid,
            version,
            is_retired: AtomicBool::new(false),
            is_running: Mutex::new(true),
        });
        child.exchange_memory(0);
        child.control.set_timeout(Some(READY_LIMIT)).map_err(broke)?;
        loop {
            match child.control.receive::<Report>().map_err(broke)? {
                Some((Report::Ready, _)) => break,
                Some((report, socket)) => self.handle_report(&child, asked, report, socket),
                None => return Err("the process exited during startup".to_owned()),
            }
        }
        child.control.set_timeout(None).map_err(broke)?;
        Ok(child)
    }

    /// Takes new sockets until the process ends.
    fn serve_control(&self, child: &Arc<Child>, asked: &watch::Receiver<()>) {
        loop {
            match child.control.receive::<Report>() {
                Ok(Some((report, socket))) => self.handle_report(child, asked, report, socket),
                Ok(None) => return,
                Err(error) => {
                    return tracing::error!(%error, "invalid message from a query processor");
                }
            }
        }
    }

    /// `asked` is held as long as somebody may ask on the socket.
    fn handle_report(
        &self,
        child: &Arc<Child>,
        asked: &watch::Receiver<()>,
        report: Report,
        socket: Option<OwnedFd>,
    ) {
        if let Report::Memory { heap_bytes } = report {
            return child.exchange_memory(heap_bytes);
        }
        let Some(stream) = socket.map(UnixStream::from) else { return };
        let (serving, asked) = (Arc::clone(child), asked.clone());
        match report {
            Report::Ready | Report::Memory { .. } => {}
            Report::BlockingSocket => {
                let runtime = self.runtime.clone();
                let answering = std::thread::Builder::new().name("answers".to_owned());
                let spawned = answering.spawn(move || {
                    // Some answers start tasks.
                    let _entered = runtime.enter();
                    serve_blocking(&serving, RpcSocket::new(stream));
                    drop(asked);
                });
                if let Err(error) = spawned {
                    tracing::warn!(%error, "could not start an RPC thread");
                }
            }
            Report::AsyncSocket => {
                let _entered = self.runtime.enter();
                let stream = stream
                    .set_nonblocking(true)
                    .and_then(|()| tokio::net::UnixStream::from_std(stream));
                match stream {
                    Ok(stream) => drop(self.runtime.spawn(async move {
                        serve_async(serving, stream).await;
                        drop(asked);
                    })),
                    Err(error) => tracing::warn!(%error, "could not register an RPC socket"),
                }
            }
        }
    }
}

/// The version of a processor that speaks as this node does.
fn check_hello(hello: &str) -> Result<String, String> {
    let rest = hello.strip_prefix(HELLO).ok_or("not a query processor")?;
    let (theirs, version) = rest.trim_start().split_once(' ').unwrap_or((rest.trim(), "?"));
    let ours = protocol();
    match theirs == ours {
        true => Ok(version.to_owned()),
        false => Err(format!(
            "version {version} uses RPC protocol {theirs}, but this node uses {ours}: restart the node with that \
             binary instead"
        )),
    }
}

/// Each session takes sockets on both sides: as many as the system lets a process have.
pub fn raise_file_limit() -> io::Result<()> {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    Ok(setrlimit(Resource::Nofile, files)?)
}

/// Has a process replaced that uses more than it may, and kills it if it goes on to grow.
async fn watch_memory(child: Weak<Child>, limit: Option<u64>) {
    let Some(limit) = limit else { return };
    let mut is_told = false;
    let mut tick = SHORT_MEMORY_TICK;
    loop {
        tokio::time::sleep(tick).await;
        let Some(child) = child.upgrade() else { return };
        let Some(bytes) = child.memory_bytes() else { continue };
        tick = if bytes > limit / 2 { SHORT_MEMORY_TICK } else { MEMORY_TICK };
        if bytes > limit && !std::mem::replace(&mut is_told, true) {
            tracing::warn!(
                pid = child.pid,
                bytes,
                limit,
                "query processor exceeds its memory limit"
            );
            child.large.send_replace(true);
        }
        if bytes > limit + limit / GRACE_PART {
            tracing::error!(
                pid = child.pid,
                bytes,
                limit,
                "killing a query processor that exceeds its memory limit"
            );
            metrics::counter!("quorate_query_processor_memory_kills_total").increment(1);
            child.was_too_large.store(true, Ordering::SeqCst);
            return child.kill();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_processor_of_another_protocol_is_refused_with_its_version() {
        let hello = |protocol: &str| format!("{HELLO} {protocol} 9.9.9");
        assert_eq!(check_hello(&hello(&protocol())), Ok("9.9.9".to_owned()));
        let refused = check_hello(&hello("0-0")).expect_err("another");
        assert!(refused.contains("9.9.9") && refused.contains("restart"), "{refused}");
        assert!(check_hello("hello").is_err());
    }
}
