//! A node process for one test, with free ports and a temporary directory. It is killed when
//! dropped.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::OnceLock;
use std::time::Duration;

use launch::node::{self, Addresses, READY_LIMIT};
pub use launch::node::{http_get, is_ready};
pub use launch::ports::free_address;
use launch::process::{self, STOP_LIMIT};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tempfile::TempDir;

use crate::namespace::Namespace;
use crate::wait::poll_with_backoff;

/// The maximum number of attempts to start a node. An attempt fails if another process takes a port
/// after the test has chosen it but before the node has bound it.
const START_TRIES: usize = 5;
const EXIT_PORT_IN_USE: i32 = 5;

/// The node's start options.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub adjudicators: Option<u32>,
    /// TLS and passwords; otherwise `--insecure`.
    pub secure: bool,
    /// The parent of the node's temporary directory; by default the system's.
    pub folder: Option<PathBuf>,
    /// The node-to-node address; by default a free loopback port.
    pub node: Option<SocketAddr>,
    /// The network namespace in which the node runs. The node then listens on the IP address of
    /// `node`.
    pub namespace: Option<Namespace>,
    /// A binary to run instead of the one under test.
    pub program: Option<PathBuf>,
    /// Additional environment variables.
    pub environment: Vec<(OsString, OsString)>,
    pub more: Vec<String>,
}

impl Options {
    pub fn adjudicators(number: u32) -> Options {
        Options { adjudicators: Some(number), ..Options::default() }
    }

    pub fn secure() -> Options {
        Options { secure: true, ..Options::default() }
    }

    /// The node compares each cached plan that it uses with a new one.
    pub fn verifying_plans() -> Options {
        Options::default().with(&["--verify-plans"])
    }

    pub fn with(mut self, arguments: &[&str]) -> Options {
        self.more.extend(arguments.iter().map(|argument| (*argument).to_owned()));
        self
    }

    fn addresses(&self) -> Addresses {
        self.node.map_or_else(Addresses::free, Addresses::beside)
    }
}

/// A node, or the external server that `QUORATE_TEST_URL` names.
pub struct Server {
    process: Option<process::Server>,
    directory: TempDir,
    options: Options,
    addresses: Addresses,
}

impl Server {
    /// Describes a node without starting it or creating its data directory. [`Server::restart`]
    /// starts it.
    pub fn prepare(options: Options) -> Server {
        let directory = match &options.folder {
            Some(folder) => TempDir::new_in(folder),
            None => TempDir::new(),
        };
        let directory = directory.expect("a temporary directory can be made");
        let addresses = options.addresses();
        Server { process: None, directory, options, addresses }
    }

    /// Starts a node and waits until it is ready. Panics with its log if it is not ready in time.
    pub fn start(options: Options) -> Server {
        let mut server = Server::prepare(options);
        match std::env::var("QUORATE_TEST_URL") {
            Ok(address) => {
                server.addresses.sql = address.parse().expect("QUORATE_TEST_URL is HOST:PORT")
            }
            Err(_) => server.launch(),
        }
        server
    }

    /// Whether there is no child process, as is the case for the external server that
    /// `QUORATE_TEST_URL` names.
    pub fn is_external(&self) -> bool {
        self.process.is_none()
    }

    /// The options for the next start.
    pub fn options_mut(&mut self) -> &mut Options {
        &mut self.options
    }

    /// Starts the process without waiting for readiness, so a test can expect the start to fail.
    pub fn spawn(&mut self) {
        let (mut command, log) = (self.command(), self.log_path());
        let mut spawn = || process::Server::spawn_appending(&mut command, &log, Signal::KILL);
        let spawned = match &self.options.namespace {
            Some(namespace) => namespace.within(spawn),
            None => spawn(),
        };
        self.process = Some(spawned.expect("the program can be started"));
    }

    fn launch(&mut self) {
        for _ in 0..START_TRIES {
            self.spawn();
            let (process, http) = (self.process.as_mut().expect("spawned"), self.addresses.http);
            let Err(error) = process.wait_until(READY_LIMIT, || is_ready(http)) else { return };
            let code = process.exit_status().and_then(|status| status.code());
            self.kill();
            assert!(code == Some(EXIT_PORT_IN_USE), "{error}");
            self.addresses = self.options.addresses();
        }
        panic!("no free ports in {START_TRIES} tries");
    }

    fn command(&self) -> Command {
        let program = self.options.program.as_deref().unwrap_or_else(|| program());
        let mut command = node::command(program, &self.data_directory());
        command.args(self.addresses.options());
        if !self.options.secure {
            command.arg("--insecure");
        }
        if let Some(number) = self.options.adjudicators {
            command.args(["--adjudicators", &number.to_string()]);
        }
        command.args(&self.options.more);
        // `TESTS_NODE_OPTIONS` lets a developer rerun the whole suite with extra node options.
        if let Ok(more) = std::env::var("TESTS_NODE_OPTIONS") {
            command.args(more.split_whitespace());
        }
        command.envs(self.options.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    pub fn sql_address(&self) -> SocketAddr {
        self.addresses.sql
    }

    pub fn http_address(&self) -> SocketAddr {
        self.addresses.http
    }

    pub fn node_address(&self) -> SocketAddr {
        self.addresses.node
    }

    pub fn data_directory(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn log_path(&self) -> PathBuf {
        self.directory.path().join("log")
    }

    /// The node's stdout and stderr, across all restarts.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    pub fn is_secure(&self) -> bool {
        self.options.secure
    }

    /// The generated password of role `admin`.
    pub fn password(&self) -> String {
        let path = self.data_directory().join("admin-password");
        std::fs::read_to_string(path).expect("a secure node keeps a password").trim().to_owned()
    }

    /// The path of the CA certificate that clients trust.
    pub fn authority_file(&self) -> PathBuf {
        let mut arguments = self.options.more.iter().skip_while(|one| *one != "--certs-dir");
        match arguments.nth(1) {
            Some(folder) => Path::new(folder).join("ca.crt"),
            None => self.data_directory().join("certs/ca.crt"),
        }
    }

    pub fn process_id(&self) -> u32 {
        self.process.as_ref().expect("the node runs").id()
    }

    /// Sends `signal`. After SIGSTOP, waits until all threads have stopped, or they could still serve a request.
    pub fn signal(&self, signal: Signal) {
        let id = i32::try_from(self.process_id()).expect("process ids are small");
        let id = Pid::from_raw(id).expect("process ids are positive");
        kill_process(id, signal).expect("our own child can be signalled");
        if signal == Signal::STOP {
            let states = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            rustix::io::retry_on_intr(|| waitid(WaitId::Pid(id), states)).expect("our own child");
        }
    }

    /// Sends SIGKILL and waits until the process has exited.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill();
        }
    }

    /// Sends SIGTERM and returns the exit status.
    pub fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_exit()
    }

    /// Waits until the process exits.
    pub fn wait_exit(&mut self) -> ExitStatus {
        let Some(status) = self.process.as_mut().expect("the node runs").wait_exit() else {
            panic!("the node did not end in {STOP_LIMIT:?}; its log:\n{}", self.log());
        };
        self.process = None;
        status
    }

    /// Starts the node again on the same directory and ports.
    pub fn restart(&mut self) {
        assert!(self.process.is_none(), "the node is ended before it is restarted");
        self.launch();
    }

    /// Stops the node with SIGTERM and restarts it with the binary under test.
    pub fn upgrade(&mut self) {
        let status = self.stop();
        assert!(status.success(), "{status}; its log:\n{}", self.log());
        self.options.program = None;
        self.restart();
    }

    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| process.exit_status().is_none())
    }

    /// The current and the peak resident memory.
    pub fn memory_bytes(&self) -> (u64, u64) {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process_id()))
            .expect("the node runs");
        let field = |name: &str| {
            let line = status.lines().find(|line| line.starts_with(name)).expect("Linux has it");
            let number = line.split_whitespace().nth(1).expect("a number");
            number.parse::<u64>().expect("a number") * 1_024
        };
        (field("VmRSS:"), field("VmHWM:"))
    }

    /// CPU time used so far, in clock ticks (a hundred a second).
    pub fn cpu_ticks(&self) -> u64 {
        let text = std::fs::read_to_string(format!("/proc/{}/stat", self.process_id()))
            .expect("the node runs");
        let after_name = text.rsplit_once(')').expect("the name is in parentheses").1;
        let fields: Vec<&str> = after_name.split_whitespace().collect();
        let tick = |index: usize| fields[index].parse::<u64>().expect("a number");
        tick(11) + tick(12)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let shown = log.len().saturating_sub(4_000);
            let shown = (shown..log.len()).find(|at| log.is_char_boundary(*at)).unwrap_or(0);
            // The test harness captures stdout and shows it with the test's failure.
            println!("the node's log ends with:\n{}", &log[shown..]);
        }
    }
}

/// Builds the command `quorate start --data-dir DIR`. The caller adds any further arguments.
pub fn start_command(data_directory: &Path) -> Command {
    node::command(program(), data_directory)
}

/// The program under test.
pub fn program() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| match std::env::var_os("QUORATE_BIN") {
        Some(path) => PathBuf::from(path),
        None => launch::workspace::debug_program().expect("the program can be built"),
    })
}

/// The process ids of the node's query processors. The one that is currently serving comes first.
pub fn processors(server: &Server) -> Vec<u32> {
    let answer = http_get(server.http_address(), "/api/v1/status").expect("the node answers");
    let document: serde_json::Value = serde_json::from_str(&answer.1).expect("a document");
    let all = document["processors"].as_array().expect("a list").iter();
    all.filter_map(|one| u32::try_from(one["pid"].as_u64()?).ok()).collect()
}

/// How many query processors the node has started.
pub fn starts(server: &Server) -> Option<f64> {
    metric(server, "quorate_query_processor_starts_total")
}

/// Waits until the node's counter `name` has risen by `count`.
pub fn wait_for_increase(server: &Server, name: &str, count: u32) {
    let value = || metric(server, name).unwrap_or(0.0);
    let wanted = value() + f64::from(count);
    let risen = poll_with_backoff(Duration::from_secs(60), || (value() >= wanted).then_some(()));
    assert!(risen.is_some(), "{name} stays at {}, below {wanted}", value());
}

/// The value of a metric, summed over its labels.
pub fn metric(server: &Server, name: &str) -> Option<f64> {
    let (_, text) = http_get(server.http_address(), "/metrics").ok()?;
    let lines = text.lines().filter(|line| line.starts_with(name));
    let found: Vec<f64> = lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
    (!found.is_empty()).then(|| found.iter().sum())
}
