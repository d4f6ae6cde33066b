//! `quorate demo`: a multi-region cluster on one machine, with fault injection.
//!
//! Nodes are child processes with TLS and their own data. Every link between two nodes passes
//! through a relay in this process, which `\demo` commands delay or cut. The nodes stop when the
//! demo does. A temporary data directory is then removed, unless the demo was killed.

mod consistency;
mod console;
mod links;
mod nodes;
mod relocation;
mod sample;
mod standbys;
mod workload;

use std::path::PathBuf;
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use exit::{Code, Exit, from_io, println};
use replication::Operation;
use tokio::signal::unix::SignalKind;
use tokio::sync::Mutex;
use tokio::time::Instant;

pub use self::consistency::check_consistency;
use self::links::{Bandwidth, Link, LinkState};
use self::nodes::{Nodes, Shape};

/// The limit on nodes, which all share one machine.
const NODES_MAX: u32 = 15;

/// Options of `quorate demo`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
In the shell, and with --execute:
  \\demo ls                  list nodes, processes and links
  \\demo kill N              kill a node
  \\demo restart N           restart a node with its data
  \\demo partition A B       cut the links between two nodes or regions
  \\demo latency A B 80ms    set the round-trip time between two nodes or regions
  \\demo jitter A B 10ms     delay each packet between them by up to this much more
  \\demo bandwidth A B 5Mbit limit each direction of their links
  \\demo drop A B            silently drop their open connections; new ones work
  \\demo heal                restore all links
  \\demo switchover [N]      make a standby, or that of node or region N, the primary without loss
  \\demo failover [N]        promote it at once; commits that it lacks are lost
  \\q                        stop all nodes and quit")]
pub struct DemoOptions {
    /// Number of regions.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=15))]
    regions: u32,
    /// Nodes in each region.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=15))]
    nodes_per_region: u32,
    /// Standby clusters of one node, each in a region of its own.
    #[arg(long, default_value_t = 0, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=10))]
    standbys: u32,
    /// Round-trip time between regions.
    #[arg(long, default_value = "30ms", value_parser = units::parse_duration, value_name = "TIME")]
    latency: Duration,
    /// Delay each packet between regions by up to this much more.
    #[arg(long, default_value = "0ms", value_parser = units::time_between("0ms", "10s"), value_name = "TIME")]
    jitter: Duration,
    /// Bandwidth from a node to one in another region, such as 20Mbit [default: unlimited].
    #[arg(long, value_name = "RATE")]
    bandwidth: Option<Bandwidth>,
    /// Measure the nodes' clock offsets as between separate machines. Otherwise they share one clock.
    #[arg(long)]
    measure_clocks: bool,
    /// Run a statement or backslash command and exit; can be repeated.
    #[arg(short = 'e', long = "execute", value_name = "SQL")]
    execute: Vec<String>,
    /// Keep the data in this new directory [default: a temporary directory, removed on exit].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Do not load sample data.
    #[arg(long)]
    empty: bool,
}

/// The demo's directory. It is removed at the end, unless `--data-dir` named it.
struct Folder {
    path: PathBuf,
    is_kept: bool,
}

impl Folder {
    fn create(wanted: Option<&PathBuf>) -> Result<Folder, Exit> {
        let path = match wanted {
            Some(path) if path.exists() => {
                let message =
                    format!("{} already exists; the demo needs a new directory", path.display());
                return Err(Exit::new(Code::Usage, message));
            }
            Some(path) => path.clone(),
            None => std::env::temp_dir().join(format!("quorate-demo-{}", uuid::Uuid::new_v4())),
        };
        let mut builder = std::fs::DirBuilder::new();
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(&path).map_err(|error| from_io(&path, "create", &error))?;
        let path = path.canonicalize().map_err(|error| from_io(&path, "find", &error))?;
        Ok(Folder { path, is_kept: wanted.is_some() })
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if !self.is_kept {
            // Ignore errors: the directory is among the system's temporary files, so leaving it
            // behind is harmless.
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// Runs the demo until the shell exits or a signal arrives.
pub async fn run(options: DemoOptions) -> Result<ExitCode, Exit> {
    let count = options.regions * options.nodes_per_region;
    if count == 2 || count > NODES_MAX {
        return Err(Exit::new(
            Code::Usage,
            format!("cannot run {count} nodes: use one node, or 3 to {NODES_MAX}"),
        ));
    }
    let signal = |kind| {
        tokio::signal::unix::signal(kind)
            .map_err(|error| Exit::failure(format!("signals: {error}")))
    };
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let folder = Folder::create(options.data_dir.as_ref())?;
    let path = folder.path.clone();
    let (regions, per_region, standbys) =
        (options.regions, options.nodes_per_region, options.standbys);
    let DemoOptions { latency, jitter, bandwidth, .. } = options;
    let link = LinkState { delay: latency / 2, jitter, bandwidth, is_cut: false };
    let mut prepared = Nodes::prepare(path, Shape { regions, per_region, standbys }, link).await?;
    prepared.measures_clocks = options.measure_clocks;
    let nodes = Arc::new(Mutex::new(prepared));
    let ended = tokio::select! {
        code = run_session(&options, &nodes) => code,
        _ = interrupt.recv() => Ok(130),
        _ = terminate.recv() => Ok(0),
    };
    // The `select!` has dropped the shell's future, so this is the last strong reference.
    if let Some(nodes) = Arc::into_inner(nodes) {
        nodes.into_inner().stop().await;
    }
    drop(folder);
    Ok(ExitCode::from(u8::try_from(ended?).unwrap_or(1)))
}

async fn run_session(options: &DemoOptions, nodes: &Arc<Mutex<Nodes>>) -> Result<i32, Exit> {
    let begun = Instant::now();
    let target = {
        let mut nodes = nodes.lock().await;
        // Start the primary's nodes first, because a standby needs a primary that is ready.
        for is_standby in [false, true] {
            let wanted = nodes.all.iter().filter(|node| node.is_standby == is_standby);
            for number in wanted.map(|node| node.number).collect::<Vec<_>>() {
                nodes.start(number)?;
            }
            nodes.become_ready().await?;
        }
        print_endpoints(&nodes, begun.elapsed(), options.latency)?
    };
    console::start(nodes, &target).await?;
    if !options.empty {
        sample::load(&target).await?;
    }
    let commands = Commands(Arc::clone(nodes));
    run_shell(shell::ShellOptions {
        commands: options.execute.clone(),
        more: Some(shell::More(Arc::new(commands))),
        ..target
    })
    .await
}

async fn run_shell(options: shell::ShellOptions) -> Result<i32, Exit> {
    shell::run(options).await.map_err(|error| Exit::new(Code::Usage, error.to_string()))
}

/// Prints a psql command for each node. Returns the options with which the demo's SQL shell
/// connects to the first node.
fn print_endpoints(
    nodes: &Nodes,
    took: Duration,
    latency: Duration,
) -> Result<shell::ShellOptions, Exit> {
    let (password, authority) = (nodes.password()?, nodes.authority());
    let (count, seconds) = (nodes.all.len(), took.as_secs_f64());
    println!(
        "{count} nodes ready in {seconds:.1} s, {} ms between regions; TLS, role admin",
        latency.as_millis()
    );
    for node in &nodes.all {
        println!(
            "  {:<10}  psql 'postgresql://admin:{password}@{}/postgres?sslmode=verify-full&sslrootcert={}'",
            node.region,
            node.sql,
            authority.display()
        );
    }
    println!(
        "backup is on: quorate clone --archive {} --to -10s --data-dir DIR",
        nodes.archive().display()
    );
    if let Some(warning) = exit::BUILD_WARNING {
        println!("warning: {warning}");
    }
    println!("logs and data in {}; \\demo lists fault commands, \\q quits", nodes.folder.display());
    let first = nodes.all.first().map(|node| node.sql);
    let first = first.ok_or_else(|| Exit::failure("the demo has no nodes"))?;
    Ok(shell::ShellOptions {
        host: Some(first.ip().to_string()),
        port: Some(first.port()),
        password: Some(password),
        ca_file: Some(authority),
        ..shell::ShellOptions::default()
    })
}

/// The shell's `\demo` commands.
struct Commands(Arc<Mutex<Nodes>>);

impl shell::MoreCommands for Commands {
    fn run<'a>(&'a self, command: &'a str, argument: &'a str) -> shell::Answer<'a> {
        Box::pin(async move {
            if command != "\\demo" {
                return None;
            }
            Some(self.demo(argument).await.map_err(|failure| failure.to_string()))
        })
    }

    fn take_move(&self) -> Pin<Box<dyn Future<Output = Option<shell::Move>> + Send + '_>> {
        Box::pin(relocation::take_move(&self.0))
    }
}

const USAGE: &str = "\\demo ls | kill N | restart N | partition A B | latency A B 80ms | jitter A B 10ms | bandwidth A B 5Mbit | drop A B | heal | switchover [N] | failover [N]";

impl Commands {
    async fn demo(&self, argument: &str) -> Result<String, Exit> {
        let usage = || Exit::failure(format!("usage: {USAGE}"));
        let words: Vec<&str> = argument.split_whitespace().collect();
        let number = |word: &str| word.parse::<u32>().map_err(|_| usage());
        let mut nodes = self.0.lock().await;
        match words.as_slice() {
            [] => Ok(format!("{USAGE}\n")),
            ["ls"] => Ok(nodes.list()),
            ["kill", node] => {
                nodes.kill(number(node)?).await?;
                Ok(format!("node {node} killed\n"))
            }
            ["restart", node] => {
                nodes.restart(number(node)?).await?;
                Ok(format!("node {node} is starting\n"))
            }
            ["partition", left, right] => {
                let pairs =
                    nodes.change(left, right, |link| link.change(|state| state.is_cut = true))?;
                Ok(format!("partitioned {left} from {right} (links: {pairs})\n"))
            }
            ["latency", left, right, time] => {
                let time = units::parse_duration(time)
                    .map_err(|error| Exit::failure(error.to_string()))?;
                let pairs = nodes
                    .change(left, right, |link| link.change(|state| state.delay = time / 2))?;
                let shown = time.as_secs_f64() * 1_000.0;
                Ok(format!("{shown} ms between {left} and {right} (links: {pairs})\n"))
            }
            ["jitter", left, right, time] => {
                let jitter = units::time_between("0ms", "10s")(time).map_err(Exit::failure)?;
                let pairs =
                    nodes.change(left, right, |link| link.change(|state| state.jitter = jitter))?;
                Ok(format!("{time} of jitter between {left} and {right} (links: {pairs})\n"))
            }
            ["bandwidth", left, right, rate] => {
                let rate: Bandwidth = rate.parse().map_err(Exit::failure)?;
                let pairs = nodes.change(left, right, |link| {
                    link.change(|state| state.bandwidth = Some(rate))
                })?;
                Ok(format!("{rate} between {left} and {right} (links: {pairs})\n"))
            }
            ["drop", left, right] => {
                let pairs = nodes.change(left, right, Link::forget_connections)?;
                Ok(format!("dropped the connections of {left} and {right} (links: {pairs})\n"))
            }
            ["heal"] => {
                nodes.heal();
                Ok("all links restored\n".to_owned())
            }
            ["switchover", name @ ..] if name.len() <= 1 => {
                standbys::promote(&mut nodes, Operation::Switchover, name.first().copied()).await
            }
            ["failover", name @ ..] if name.len() <= 1 => {
                standbys::promote(&mut nodes, Operation::Failover, name.first().copied()).await
            }
            _ => Err(usage()),
        }
    }
}
