//! The node's code that starts and monitors query processors in child processes.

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
use limits::shared::Mutex;
use protocol::TransactionId;
use protocol::journal::BoxFuture;
use serde::de::DeserializeOwned;
use session::{
    ClientConnection, ManagedProcessor, ProcessorFault, ProcessorView, QueryProcessor, Served,
    SessionHandle, SessionStart, SessionState, StopReason,
};
use tokio::sync::{oneshot, watch};

use crate::admission::UsageByRole;
use crate::process::control_socket::ControlSocket;
use crate::process::messages::{Activities, Call, HELLO, NodeProgress, Report, protocol};
use crate::process::relay;
use crate::process::rpc::RpcSocket;
use crate::process::rpc_server::{serve_async, serve_blocking};
use crate::services::Services;
use crate::services::node::ProcessorConfig;
use crate::services::peers::SessionSource;
use crate::services::pressure::Pressure;

/// How long a new process may take to send its hello message, and then to load the catalog.
const HELLO_LIMIT: Duration = Duration::from_secs(30);
const READY_LIMIT: Duration = Duration::from_mins(2);
/// How long all processes together may take to report their sessions' activity.
const ACTIVITY_LIMIT: Duration = Duration::from_secs(2);
/// How often a process's memory use is sampled: every `MEMORY_TICK` while it uses up to half of its
/// limit, and every `SHORT_MEMORY_TICK` above that.
const MEMORY_TICK: Duration = Duration::from_millis(250);
const SHORT_MEMORY_TICK: Duration = Duration::from_millis(50);
/// A query processor process is killed if it exceeds its memory limit by more than `limit /
/// GRACE_PART`. If it exceeds the limit by less, it is replaced gracefully.
const GRACE_PART: u64 = 4;

/// The arguments and the memory limit of a query processor process.
#[derive(Clone, Debug)]
pub struct Launch {
    /// The hidden subcommand `query-processor` and its options.
    pub arguments: Vec<String>,
    /// The limit on the process's resident memory, in bytes.
    pub memory: Option<u64>,
}

/// Starts the query processors of a node.
pub struct Host {
    processes: Arc<ProcessSet>,
    services: Arc<Services>,
    launch: Launch,
    started: AtomicU64,
}

/// The node's running query processor processes.
#[derive(Default)]
pub struct ProcessSet {
    children: Mutex<Vec<Weak<Child>>>,
}

impl ProcessSet {
    fn running_children(&self) -> Vec<Arc<Child>> {
        let mut children = self.children.lock();
        children.retain(|child| child.strong_count() > 0);
        children.iter().filter_map(Weak::upgrade).collect()
    }

    /// Sends `call` to every process, and returns the answers that arrive in time.
    fn ask<T: DeserializeOwned>(&self, call: &Call) -> Vec<(Arc<Child>, T)> {
        let deadline = Instant::now() + ACTIVITY_LIMIT;
        let pending: Vec<(Arc<Child>, UnixStream)> = self
            .running_children()
            .into_iter()
            .filter_map(|child| {
                let (ours, theirs) = UnixStream::pair().ok()?;
                child.control.send(call, Some(theirs.as_fd()), false).ok()?;
                Some((child, ours))
            })
            .collect();
        let mut answers = Vec::new();
        for (child, stream) in pending {
            let left = deadline.saturating_duration_since(Instant::now());
            let timeout = Some(left.max(Duration::from_millis(1)));
            let answer =
                stream.set_read_timeout(timeout).and_then(|()| RpcSocket::new(stream).receive());
            let Ok(Some(answer)) = answer else { continue };
            answers.extend(postcard::from_bytes(&answer).ok().map(|answer| (child, answer)));
        }
        answers
    }
}

impl SessionSource for ProcessSet {
    fn role_usage(&self) -> Vec<UsageByRole> {
        self.ask(&Call::RoleUsage).into_iter().map(|(_, usage)| usage).collect()
    }

    fn pressure(&self) -> Vec<Pressure> {
        let running = self.running_children().into_iter().filter(|child| !*child.ended.borrow());
        running.map(|child| child.pressure.lock().clone()).collect()
    }

    fn sessions(&self) -> Vec<SessionActivity> {
        let mut sessions = HashMap::new();
        for (child, shown) in self.ask::<Activities>(&Call::Activity) {
            // Keep only the sessions that this process still serves. It may also list one that has
            // moved to another process.
            let own = shown.into_iter().filter(|one| child.sessions.contains_key(&one.process_id));
            sessions.extend(own.map(|one| (one.process_id, one)));
        }
        sessions.into_values().collect()
    }
}

/// The most recent commit request of a session since the session was last idle.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    pub id: TransactionId,
    /// The commit's sequence number within its query processor process.
    pub number: u64,
    /// Whether this commit, or an earlier one since the session was last idle, may have taken
    /// effect. If the query processor crashes while this is set, the client is told that the
    /// outcome is unknown.
    pub is_open: bool,
}

/// A query processor in a process of its own, as the node sees it.
pub struct Child {
    pub services: Arc<Services>,
    pub processes: Arc<ProcessSet>,
    pub control: ControlSocket,
    pub sessions: DashMap<i32, SessionHandle>,
    /// The last commit that each session has submitted, by the session's process id. An entry is
    /// removed when the session becomes idle.
    pub attempts: DashMap<i32, Attempt>,
    /// The snapshots that the node has pinned for this process's historical reads, keyed by a
    /// number that the process chose for each pin.
    pub pins: DashMap<u64, protocol::storage::SnapshotPin>,
    pub scans: crate::process::pushed_scans::PushedScans,
    pub draining: watch::Sender<bool>,
    pub ended: watch::Sender<bool>,
    /// Set when the process has exited and all of its requests have been served.
    pub requests_done: watch::Sender<bool>,
    /// Set when the process exceeds its memory limit and should be replaced.
    exceeds_limit: watch::Sender<bool>,
    /// The process was killed for exceeding its memory limit.
    pub was_too_large: AtomicBool,
    /// The heap size in the process's last report.
    heap_bytes: AtomicUsize,
    pressure: Mutex<Pressure>,
    pid: u32,
    version: String,
    /// Whether the node has stopped the process on purpose, so that its exit is not a failure.
    is_retired: AtomicBool,
    /// True until the process is reaped. While it is true, the pid cannot have been reused.
    is_running: Mutex<bool>,
}

impl Child {
    pub fn kill(&self) {
        let running = self.is_running.lock();
        let pid = i32::try_from(self.pid).ok().and_then(rustix::process::Pid::from_raw);
        if *running && let Some(pid) = pid {
            // The process may have exited already.
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
    }

    /// Records the memory use of this child process. Sends the child the node's memory limits, and
    /// the amount that the rest of the node uses.
    fn exchange_memory(&self, heap_bytes: usize) {
        self.heap_bytes.store(heap_bytes, Ordering::Relaxed);
        let running =
            self.processes.running_children().into_iter().filter(|child| !*child.ended.borrow());
        limits::set_other_processes_bytes(
            running.map(|child| child.heap_bytes.load(Ordering::Relaxed)).sum(),
        );
        let limits::Budget { statement_bytes, node_bytes } = limits::Budget::installed();
        let other_bytes = limits::node_bytes().saturating_sub(heap_bytes);
        // A message is dropped if the socket is full; the next one supersedes it.
        let _ = self.control.send(
            &Call::Memory { statement_bytes, node_bytes, other_bytes },
            None,
            false,
        );
    }

    fn memory_bytes(&self) -> Option<u64> {
        crate::admission::memory::resident_bytes(self.pid)
    }
}

/// A query processor in a child process, as the gateway and the supervisor use it. Dropping this
/// handle kills the process.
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
        session_start: SessionStart,
    ) -> BoxFuture<Served> {
        let child = Arc::clone(&self.child);
        // Register the session now rather than inside the future, so that a concurrent drain of
        // this process cannot miss it.
        child.sessions.insert(handle.process_id, handle.clone());
        Box::pin(relay::serve(child, connection, state, handle, session_start))
    }
}

impl ManagedProcessor for IsolatedProcessor {
    fn drain(&self) {
        // The relays take the idle sessions, also from a process that does not answer. Only the
        // process knows when one of the others is between transactions.
        self.child.draining.send_replace(true);
        let child = Arc::clone(&self.child);
        runtime::spawn(async move {
            if let Err(error) = relay::send_control(&child, &Call::Drain, None).await {
                tracing::debug!(%error, "could not ask a query processor to drain");
            }
        });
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

    fn next_fault(&self) -> BoxFuture<ProcessorFault> {
        let mut ended = self.child.ended.subscribe();
        let mut exceeds_limit = self.child.exceeds_limit.subscribe();
        let child = Arc::downgrade(&self.child);
        Box::pin(async move {
            tokio::select! {
                has_ended = ended.wait_for(|ended| *ended) => drop(has_ended),
                grown = exceeds_limit.wait_for(|exceeds_limit| *exceeds_limit) => {
                    drop(grown);
                    if let Some(child) = child.upgrade() {
                        child.exceeds_limit.send_replace(false);
                    }
                    return ProcessorFault::OverMemoryLimit;
                }
            }
            if child.upgrade().is_none_or(|child| child.is_retired.load(Ordering::SeqCst)) {
                std::future::pending::<()>().await;
            }
            ProcessorFault::Exited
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
        let processes = Arc::new(ProcessSet::default());
        services.peers.use_processes(processes.clone());
        Host { processes, services, launch, started: AtomicU64::new(0) }
    }

    /// Starts a query processor from the binary `program`.
    pub async fn start(&self, program: PathBuf) -> Result<Arc<dyn ManagedProcessor>, String> {
        let number = self.started.fetch_add(1, Ordering::Relaxed) + 1;
        let mut config = self.services.config.clone();
        // Give the process its own spill directory, which is removed when the process exits.
        config.spill_directory = config.spill_directory.join(format!("processor-{number}"));
        let launcher = Launcher {
            program,
            launch: self.launch.clone(),
            config,
            services: Arc::clone(&self.services),
            processes: Arc::clone(&self.processes),
            runtime: tokio::runtime::Handle::current(),
        };
        let (ready_sender, ready) = oneshot::channel();
        std::thread::Builder::new()
            .name(format!("processor-{number}"))
            .spawn(move || launcher.run(ready_sender))
            .map_err(|error| format!("could not start a thread: {error}"))?;
        let child = ready.await.unwrap_or_else(|_| Err("the launcher thread exited".to_owned()))?;
        Ok(Arc::new(IsolatedProcessor { child }))
    }
}

/// Starts one process and serves it until it exits. This needs a dedicated thread, because Linux
/// sends the child its parent-death signal as soon as the *thread* that started it ends.
struct Launcher {
    program: PathBuf,
    launch: Launch,
    config: ProcessorConfig,
    services: Arc<Services>,
    processes: Arc<ProcessSet>,
    runtime: tokio::runtime::Handle,
}

type ReadySender = oneshot::Sender<Result<Arc<Child>, String>>;

impl Launcher {
    fn run(self, ready_sender: ReadySender) {
        let spill = self.config.spill_directory.clone();
        match self.start() {
            Err(error) => {
                let _ = ready_sender.send(Err(error.to_string()));
            }
            Ok((mut process, control)) => {
                let (rpc_servers, rpc_guard) = watch::channel(());
                let child = match self.handshake(control, process.id(), &rpc_guard) {
                    Ok(child) => child,
                    Err(reason) => {
                        // The handshake failed, so the process has exited or is unusable. Kill and
                        // reap it.
                        let _ = process.kill();
                        let _ = process.wait();
                        let _ = ready_sender.send(Err(reason));
                        let _ = std::fs::remove_dir_all(spill);
                        return;
                    }
                };
                self.processes.children.lock().push(Arc::downgrade(&child));
                let limit = self.launch.memory;
                let (runtime, watched) = (self.runtime.clone(), Arc::downgrade(&child));
                let watching = runtime.spawn(watch_memory(watched, limit));
                // Kill the process if the caller has stopped waiting for it, because nothing else
                // would stop it.
                let unwanted = ready_sender.send(Ok(Arc::clone(&child))).is_err();
                if unwanted {
                    child.kill();
                }
                self.serve_control(&child, &rpc_guard);
                drop(rpc_guard);
                watching.abort();
                // Reap the process and clear `is_running` under one lock, so that nobody signals
                // the pid once it can be reused.
                {
                    let mut running = child.is_running.lock();
                    let _ = process.kill();
                    let _ = process.wait();
                    *running = false;
                }
                child.ended.send_replace(true);
                // Wait until all RPC requests that the dead process had sent have been served. Only
                // then may its sessions report the crash, because one of those requests may be a
                // commit.
                self.runtime.block_on(rpc_servers.closed());
                child.requests_done.send_replace(true);
            }
        }
        // Ignore a failure to remove the spill directory: the node removes what is left when it
        // next starts.
        let _ = std::fs::remove_dir_all(spill);
    }

    fn start(&self) -> io::Result<(std::process::Child, ControlSocket)> {
        std::fs::create_dir_all(&self.config.spill_directory)?;
        let (control, theirs) = ControlSocket::pair()?;
        let process = Command::new(&self.program)
            .arg0("quorate-query-processor")
            .args(&self.launch.arguments)
            .stdin(Stdio::from(theirs))
            .stdout(Stdio::null())
            // Ctrl-C signals the node's process group, and the node then needs its children to drain.
            .process_group(0)
            .spawn()?;
        Ok((process, control))
    }

    /// Checks the process's hello message, sends its configuration, and waits until it is ready.
    fn handshake(
        &self,
        control: ControlSocket,
        pid: u32,
        rpc_guard: &watch::Receiver<()>,
    ) -> Result<Arc<Child>, String> {
        let describe = |error: io::Error| match error.kind() {
            io::ErrorKind::WouldBlock => "timed out waiting for the process".to_owned(),
            _ => error.to_string(),
        };
        control.set_timeout(Some(HELLO_LIMIT)).map_err(describe)?;
        let hello = control.receive_bytes().map_err(describe)?;
        let (hello, _) = hello.ok_or("the process exited; is it a quorate binary?")?;
        let version = check_hello(&String::from_utf8_lossy(&hello))?;
        let config = Box::new(self.config.clone());
        let node = self.services.node.number();
        let begin = Call::Begin { node, config, progress: NodeProgress::now(&self.services) };
        control.send(&begin, None, true).map_err(describe)?;
        let child = Arc::new(Child {
            services: Arc::clone(&self.services),
            processes: Arc::clone(&self.processes),
            control,
            sessions: DashMap::new(),
            attempts: DashMap::new(),
            pins: DashMap::new(),
            scans: Default::default(),
            draining: watch::Sender::new(false),
            ended: watch::Sender::new(false),
            requests_done: watch::Sender::new(false),
            exceeds_limit: watch::Sender::new(false),
            was_too_large: AtomicBool::new(false),
            heap_bytes: AtomicUsize::new(0),
            pressure: Mutex::default(),
            pid,
            version,
            is_retired: AtomicBool::new(false),
            is_running: Mutex::new(true),
        });
        child.exchange_memory(0);
        child.control.set_timeout(Some(READY_LIMIT)).map_err(describe)?;
        loop {
            match child.control.receive::<Report>().map_err(describe)? {
                Some((Report::Ready, _)) => break,
                Some((report, socket)) => self.handle_report(&child, rpc_guard, report, socket),
                None => return Err("the process exited during startup".to_owned()),
            }
        }
        child.control.set_timeout(None).map_err(describe)?;
        Ok(child)
    }

    /// Handles the reports on the control socket until the process exits.
    fn serve_control(&self, child: &Arc<Child>, rpc_guard: &watch::Receiver<()>) {
        loop {
            match child.control.receive::<Report>() {
                Ok(Some((report, socket))) => self.handle_report(child, rpc_guard, report, socket),
                Ok(None) => return,
                Err(error) => {
                    return tracing::error!(%error, "invalid message from a query processor");
                }
            }
        }
    }

    /// Handles one message from the child process. If the message carries a new RPC socket, the
    /// thread that serves the socket keeps a clone of `rpc_guard` until the socket closes. After
    /// the process exits, the node can then wait for all of those threads.
    fn handle_report(
        &self,
        child: &Arc<Child>,
        rpc_guard: &watch::Receiver<()>,
        report: Report,
        socket: Option<OwnedFd>,
    ) {
        if let Report::Memory { heap_bytes } = report {
            return child.exchange_memory(heap_bytes);
        }
        if let Report::Pressure(pressure) = report {
            *child.pressure.lock() = pressure;
            return;
        }
        let Some(stream) = socket.map(UnixStream::from) else { return };
        let (serving, rpc_guard) = (Arc::clone(child), rpc_guard.clone());
        match report {
            Report::Ready | Report::Memory { .. } | Report::Pressure(_) => {}
            Report::BlockingSocket => {
                let runtime = self.runtime.clone();
                let answering = std::thread::Builder::new().name("answers".to_owned());
                // On a smaller stack, each program of a scan would first map a new one.
                let spawned = answering.stack_size(limits::STACK_BYTES).spawn(move || {
                    // Enter the tokio runtime on this thread, because serving some requests spawns
                    // tasks.
                    let _entered = runtime.enter();
                    serve_blocking(&serving, stream);
                    drop(rpc_guard);
                });
                if let Err(error) = spawned {
                    tracing::warn!(%error, "could not start an RPC thread");
                }
            }
            Report::AsyncSocket => {
                let _entered = self.runtime.enter();
                match crate::process::stream::split(stream) {
                    Ok(stream) => drop(self.runtime.spawn(async move {
                        serve_async(serving, stream).await;
                        drop(rpc_guard);
                    })),
                    Err(error) => tracing::warn!(%error, "could not register an RPC socket"),
                }
            }
        }
    }
}

/// Parses a query processor's hello message and returns the version of its binary. Fails unless the
/// process uses the same RPC protocol as this node.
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

/// Raises the limit on open files to its maximum, because each session needs sockets in both the
/// node and the query processor process.
pub fn raise_file_limit() -> io::Result<()> {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    Ok(setrlimit(Resource::Nofile, files)?)
}

/// Requests the replacement of a process that exceeds its memory limit, and kills it if it keeps
/// growing.
async fn watch_memory(child: Weak<Child>, limit: Option<u64>) {
    let Some(limit) = limit else { return };
    let mut is_reported = false;
    let mut tick = SHORT_MEMORY_TICK;
    loop {
        tokio::time::sleep(tick).await;
        let Some(child) = child.upgrade() else { return };
        let Some(bytes) = child.memory_bytes() else { continue };
        tick = if bytes > limit / 2 { SHORT_MEMORY_TICK } else { MEMORY_TICK };
        if bytes > limit && !std::mem::replace(&mut is_reported, true) {
            tracing::warn!(
                pid = child.pid,
                bytes,
                limit,
                "query processor exceeds its memory limit"
            );
            child.exceeds_limit.send_replace(true);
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
    fn node_rejects_a_query_processor_whose_rpc_protocol_differs() {
        let hello = |protocol: &str| format!("{HELLO} {protocol} 9.9.9");
        assert_eq!(check_hello(&hello(&protocol())), Ok("9.9.9".to_owned()));
        let refused = check_hello(&hello("0-0")).expect_err("another protocol");
        assert!(refused.contains("9.9.9") && refused.contains("restart"), "{refused}");
        assert!(check_hello("hello").is_err());
    }
}
