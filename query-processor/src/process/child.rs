//! The main loop of a query processor process.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use session::{
    CancelKey, CancelRegistry, ClientConnection, SessionHandle, SessionStart, StopReason,
};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::process::channel::Channel;
use crate::process::control_socket::ControlSocket;
use crate::process::host::raise_file_limit;
use crate::process::messages::{Activities, AsyncRequest, Call, HELLO, Report, protocol};
use crate::process::metrics_buffer::MetricsBuffer;
use crate::process::remote_commit::{RemoteCommit, RemoteNodeView};
use crate::process::remote_storage::RemoteStorage;
use crate::process::rpc::{RpcClient, encode};
use crate::processor;
use crate::services::Services;
use crate::services::pressure::Pressure;
use crate::session::state_sync::StateReporter;

/// The size limit of the pool of each runtime in `Process::threads`. Admission decides which
/// statements get a thread, so the pool must never make one wait.
const BLOCKING_THREADS: usize = 1 << 16;
/// How often the process checks whether the node's status needs a new report.
const PRESSURE_TICK: Duration = Duration::from_millis(500);
/// How often the process checks whether the node has newer planner statistics.
const STATISTICS_TICK: Duration = Duration::from_secs(1);
/// How often this process reports its heap size to the node.
const MEMORY_TICK: Duration = Duration::from_millis(100);

/// The state that the sessions of this process share.
struct Process {
    services: Arc<Services>,
    rpc: Arc<RpcClient>,
    registry: Arc<CancelRegistry>,
    /// The runtimes that run sessions. There is one per core, and each has a single worker thread.
    /// The gateway runs its connections in the same way.
    threads: Vec<Runtime>,
    next_thread: AtomicUsize,
    draining: Arc<AtomicBool>,
}

/// Makes this process exit when the node does, forbids it to gain privileges or write core files,
/// and raises its open-file limit.
fn drop_privileges() -> io::Result<()> {
    use rustix::process::{Resource, Rlimit, setrlimit};
    // Have the kernel kill this process when its parent ends. Linux sends that signal when the
    // parent *thread* ends, so the node keeps that thread running for the life of this process.
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    rustix::thread::set_no_new_privs(true)?;
    // Disable core dumps, because this process's memory holds rows and password verifiers.
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    raise_file_limit()
}

/// Serves requests from the node. Standard input is a socket to the node, and this function returns
/// when the node closes it.
pub fn run(runtime: &Handle) -> io::Result<()> {
    drop_privileges()?;
    let control = Arc::new(ControlSocket::new(io::stdin().as_fd().try_clone_to_owned()?));
    let hello = format!("{HELLO} {} {}", protocol(), env!("CARGO_PKG_VERSION"));
    control.send_bytes(hello.as_bytes(), None, true)?;
    let Some((call, _)) = control.receive::<Call>()? else { return Ok(()) };
    let Call::Begin { node, config, progress } = call else {
        return Err(io::Error::other("unexpected first message from the node"));
    };
    let rpc = Arc::new(RpcClient::new(Arc::clone(&control), progress));
    let registry = Arc::new(CancelRegistry::default());
    let services = {
        let _entered = runtime.enter();
        Services::with_shared(
            Arc::new(RemoteStorage { rpc: Arc::clone(&rpc) }),
            Arc::new(RemoteCommit { rpc: Arc::clone(&rpc) }),
            rpc.known.clock.clone(),
            Arc::clone(&registry),
            Arc::new(RemoteNodeView { rpc: Arc::clone(&rpc), number: node }),
            *config,
            |_| crate::process::remote_services::connect(&rpc),
        )
    };
    // Load the catalog now, so that the first session does not wait for it.
    services.latest_shared_catalog().map_err(|error| io::Error::other(error.to_string()))?;
    let buffer = MetricsBuffer::default();
    metrics::set_global_recorder(buffer.clone()).map_err(io::Error::other)?;
    runtime.spawn(buffer.send(Arc::clone(&rpc), Arc::clone(&services.usage)));
    runtime.spawn(follow_statistics(Arc::clone(&services), Arc::clone(&rpc)));
    let process = Arc::new(Process {
        services,
        rpc,
        registry,
        threads: threads()?,
        next_thread: AtomicUsize::new(0),
        draining: Arc::default(),
    });
    control.send(&Report::Ready, None, true)?;
    runtime.spawn(report_memory(Arc::clone(&control)));
    runtime.spawn(report_pressure(Arc::clone(&process.services), Arc::clone(&control)));
    while let Some((call, socket)) = control.receive::<Call>()? {
        process.dispatch(call, socket);
    }
    Ok(())
}

fn threads() -> io::Result<Vec<Runtime>> {
    let count = std::thread::available_parallelism().map_or(1, usize::from);
    let thread = |number| {
        Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(BLOCKING_THREADS)
            .thread_name(format!("sessions-{number}"))
            .thread_stack_size(limits::STACK_BYTES)
            .enable_all()
            .build()
    };
    (0..count).map(thread).collect()
}

async fn report_memory(control: Arc<ControlSocket>) {
    loop {
        tokio::time::sleep(MEMORY_TICK).await;
        // A report is dropped if the socket is full; the next one supersedes it.
        let _ = control.send(&Report::Memory { heap_bytes: limits::heap_bytes() }, None, false);
    }
}

async fn report_pressure(services: Arc<Services>, control: Arc<ControlSocket>) {
    let mut reported = Pressure::default();
    loop {
        tokio::time::sleep(PRESSURE_TICK).await;
        let now = Pressure::of(&services, true);
        if now != reported && control.send(&Report::Pressure(now.clone()), None, false).is_ok() {
            reported = now;
        }
    }
}

/// Writes the answer to one of the node's calls to the socket that came with it.
fn answer(socket: Option<OwnedFd>, answer: &impl serde::Serialize) {
    let Some(mut stream) = socket.map(std::os::unix::net::UnixStream::from) else { return };
    // Ignore a write error: the node may have stopped waiting for the answer and closed the stream.
    let _ = encode(&[], answer).and_then(|answer| io::Write::write_all(&mut stream, &answer));
}

/// Refreshes the statistics cache whenever the node's statistics version rises, and copies the node's
/// round-trip time to other regions.
async fn follow_statistics(services: Arc<Services>, rpc: Arc<RpcClient>) {
    let mut seen = rpc.known.statistics();
    loop {
        if rpc.known.others_commit()
            && let Ok(time) = rpc.call_async(&AsyncRequest::RegionRoundTrip).await
        {
            services.diagnosis.set_region_round_trip(time);
        }
        tokio::time::sleep(STATISTICS_TICK).await;
        let now = rpc.known.statistics();
        if now == seen {
            continue;
        }
        let comparing = Arc::clone(&services);
        let compared =
            runtime::spawn_blocking(move || comparing.statistics.compare(&comparing).map(drop));
        match compared.await {
            Ok(Ok(())) => seen = now,
            Ok(Err(error)) => tracing::warn!(%error, "could not refresh cached statistics"),
            Err(error) => tracing::warn!(%error, "could not refresh cached statistics"),
        }
    }
}

impl Process {
    fn dispatch(self: &Arc<Process>, call: Call, socket: Option<OwnedFd>) {
        match call {
            Call::Begin { .. } => {}
            Call::Memory { statement_bytes, node_bytes, other_bytes } => {
                limits::Budget { statement_bytes, node_bytes }.install();
                limits::set_other_processes_bytes(other_bytes);
            }
            Call::Session { process_id, cancel_key } => {
                let Some(socket) = socket else { return };
                // Remove any leftover entry for this id. That is safe, because the node reuses a
                // process id only after the earlier session has ended.
                self.registry.remove(process_id);
                let Some(handle) = self.registry.register(process_id, CancelKey(cancel_key)) else {
                    return;
                };
                let number = self.next_thread.fetch_add(1, Ordering::Relaxed) % self.threads.len();
                let process = Arc::clone(self);
                self.threads[number].spawn(async move {
                    if let Err(error) = process.serve(socket, handle).await {
                        tracing::debug!(%error, "lost a session's channel");
                    }
                    process.registry.remove(process_id);
                });
            }
            Call::Signal { process_id, cancel, stop } => {
                if stop != StopReason::None as u8 {
                    self.registry.stop_by_process(process_id, StopReason::from_number(stop));
                }
                if cancel {
                    self.registry.cancel_by_process(process_id);
                }
            }
            Call::Activity => {
                let shown: Activities = self.services.activity.shown();
                answer(socket, &shown);
            }
            Call::RoleUsage => answer(socket, &self.services.admission.usage()),
            Call::Drain => {
                self.draining.store(true, Ordering::SeqCst);
                self.registry.wake_all();
            }
        }
    }

    async fn serve(&self, socket: OwnedFd, handle: SessionHandle) -> io::Result<()> {
        let stream = std::os::unix::net::UnixStream::from(socket);
        let (channel, opening, slot) = Channel::open(stream, Arc::clone(&self.rpc)).await?;
        let connection = Box::new(ClientConnection::new(Box::new(channel), BytesMut::new()));
        let session_start =
            if opening.is_new { SessionStart::NewSession } else { SessionStart::Resumed };
        let draining = Arc::clone(&self.draining);
        let services = Arc::clone(&self.services);
        let reporter = Some(StateReporter::new(slot));
        let state = opening.state;
        processor::serve(services, connection, state, handle, session_start, draining, reporter)
            .await;
        Ok(())
    }
}
