//! A node process for one test, with free ports and a temporary directory. It is killed when
//! dropped.

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::namespace::Namespace;
use crate::wait::poll;
pub use launch::ports::free_address;

/// How long a node may take to become ready. The limit is generous, because a first start generates
/// keys and a catalog, and the machine may be busy with other tests.
const READY_LIMIT: Duration = Duration::from_secs(60);
const STOP_LIMIT: Duration = Duration::from_secs(30);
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

    pub fn with(mut self, arguments: &[&str]) -> Options {
        self.more.extend(arguments.iter().map(|argument| (*argument).to_owned()));
        self
    }

    /// The SQL, HTTP and node-to-node addresses.
    fn addresses(&self) -> [SocketAddr; 3] {
        let node = self.node.unwrap_or_else(free_address);
        let beside = || SocketAddr::new(node.ip(), free_address().port());
        [beside(), beside(), node]
    }
}

/// A node, or the external server that `QUORATE_TEST_URL` names.
pub struct Server {
    process: Option<Child>,
    directory: TempDir,
    options: Options,
    sql: SocketAddr,
    http: SocketAddr,
    node: SocketAddr,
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
        let [sql, http, node] = options.addresses();
        Server { process: None, directory, options, sql, http, node }
    }

    /// Starts a node and waits until it is ready. Panics with its log if it is not ready in time.
    pub fn start(options: Options) -> Server {
        let mut server = Server::prepare(options);
        match std::env::var("QUORATE_TEST_URL") {
            Ok(address) => server.sql = address.parse().expect("QUORATE_TEST_URL is HOST:PORT"),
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
        let mut command = self.command();
        let child = match &self.options.namespace {
            Some(namespace) => namespace.within(|| command.spawn()),
            None => command.spawn(),
        };
        self.process = Some(child.expect("the program can be started"));
    }

    fn launch(&mut self) {
        for _ in 0..START_TRIES {
            self.spawn();
            match self.wait_ready() {
                Ok(()) => return,
                Err(Some(status)) if status.code() == Some(EXIT_PORT_IN_USE) => {
                    [self.sql, self.http, self.node] = self.options.addresses();
                }
                Err(status) => {
                    let log = self.log();
                    self.kill();
                    panic!("the node is not ready (exit: {status:?}); its log:\n{log}");
                }
            }
        }
        panic!("no free ports in {START_TRIES} tries");
    }

    fn command(&self) -> Command {
        let log = File::options()
            .append(true)
            .create(true)
            .open(self.log_path())
            .expect("the log can be opened");
        let program = self.options.program.as_deref().unwrap_or_else(|| program());
        let mut command = start_command_of(program, &self.data_directory());
        command
            .args(["--sql-addr", &self.sql.to_string()])
            .args(["--http-addr", &self.http.to_string()])
            .args(["--node-addr", &self.node.to_string()])
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the log handle is cloned"))
            .stderr(log);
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

    fn wait_ready(&mut self) -> Result<(), Option<ExitStatus>> {
        let http = self.http;
        let process = self.process.as_mut().expect("just started");
        let outcome = poll(READY_LIMIT, || {
            if let Ok(Some(status)) = process.try_wait() {
                return Some(Err(Some(status)));
            }
            match http_get(http, "/readyz") {
                Ok((200, _)) => Some(Ok(())),
                _ => None,
            }
        });
        outcome.unwrap_or(Err(None))
    }

    pub fn sql_address(&self) -> SocketAddr {
        self.sql
    }

    pub fn http_address(&self) -> SocketAddr {
        self.http
    }

    pub fn node_address(&self) -> SocketAddr {
        self.node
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

    pub fn signal(&self, signal: Signal) {
        let id = i32::try_from(self.process_id()).expect("process ids are small");
        let id = Pid::from_raw(id).expect("process ids are positive");
        kill_process(id, signal).expect("our own child can be signalled");
    }

    /// Sends SIGKILL and waits until the process has exited.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // The kill fails only if the process has already exited.
            let _ = process.kill();
            process.wait().expect("our own child can be waited for");
        }
    }

    /// Sends SIGTERM and returns the exit status.
    pub fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_exit()
    }

    /// Waits until the process exits.
    pub fn wait_exit(&mut self) -> ExitStatus {
        let process = self.process.as_mut().expect("the node runs");
        let status = poll(STOP_LIMIT, || process.try_wait().expect("our own child"));
        match status {
            Some(status) => {
                self.process = None;
                status
            }
            None => panic!("the node did not end in {STOP_LIMIT:?}; its log:\n{}", self.log()),
        }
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
        match self.process.as_mut() {
            Some(process) => matches!(process.try_wait(), Ok(None)),
            None => false,
        }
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
    start_command_of(program(), data_directory)
}

fn start_command_of(program: &Path, data_directory: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg("start").arg("--data-dir").arg(data_directory);
    // Variables from the developer's shell must not configure the node.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("QUORATE_") && text != "QUORATE_LOG" {
            command.env_remove(&name);
        }
    }
    command
}

/// The program under test.
pub fn program() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| match std::env::var_os("QUORATE_BIN") {
        Some(path) => PathBuf::from(path),
        None => build(),
    })
}

fn build() -> PathBuf {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command
        .args(["build-server", "--message-format", "json-render-diagnostics"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .stderr(Stdio::inherit());
    // Remove the environment variables that cargo has set for this test. Build scripts watch these
    // variables, so passing them on would make cargo rerun the scripts.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    let output = command.output().expect("cargo can be run");
    assert!(output.status.success(), "the program cannot be built");
    let lines = String::from_utf8_lossy(&output.stdout).into_owned();
    let messages = lines.lines().filter_map(|line| serde_json::from_str(line).ok());
    let program = messages.into_iter().find_map(|message: serde_json::Value| {
        let is_it = message["target"]["name"] == "quorate";
        message["executable"].as_str().filter(|_| is_it).map(PathBuf::from)
    });
    program.expect("cargo says where the program is")
}

/// Sends a minimal HTTP/1.1 GET request, and returns the response's status code and body.
pub fn http_get(address: SocketAddr, path: &str) -> std::io::Result<(u16, String)> {
    let limit = Duration::from_secs(5);
    let mut stream = TcpStream::connect_timeout(&address, limit)?;
    stream.set_read_timeout(Some(limit))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let status = text.split_whitespace().nth(1).and_then(|status| status.parse().ok());
    let body = text.split_once("\r\n\r\n").map_or("", |(_, body)| body).to_owned();
    Ok((status.unwrap_or(0), body))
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
    let risen = poll(Duration::from_secs(60), || (value() >= wanted).then_some(()));
    assert!(risen.is_some(), "{name} stays at {}, below {wanted}", value());
}

/// The value of a metric, summed over its labels.
pub fn metric(server: &Server, name: &str) -> Option<f64> {
    let (_, text) = http_get(server.http_address(), "/metrics").ok()?;
    let lines = text.lines().filter(|line| line.starts_with(name));
    let found: Vec<f64> = lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
    (!found.is_empty()).then(|| found.iter().sum())
}
