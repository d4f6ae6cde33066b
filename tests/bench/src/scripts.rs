//! The benchmarks that are Python programs: `cargo xtask bench app`, `untuned`, `uuid-load`,
//! `vectors` and `tpch`. Each program describes its method. This module starts the two servers that
//! they compare.
//!
//! Both servers have TLS, SCRAM and equal caches, and PostgreSQL has the planner settings that
//! are usual for an application on an SSD.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::{Args, value_parser};
use launch::node::{self, Addresses};
use launch::process::{Server, instead_of_root, output};
use launch::workspace::{self, root, step};
use tempfile::TempDir;

use crate::servers::{Binaries, PostgresServer};
use crate::systems::{Paths, Settings, Systems};

const POSTGRES_SETTINGS: [&str; 3] = ["ssl=on", "work_mem=64MB", "random_page_cost=1.1"];
/// The role `postgres` sets the server up, and the benchmarks connect as `admin`.
const POSTGRES_ACCESS: &str =
    "host all postgres 127.0.0.1/32 trust\nhostssl all admin 127.0.0.1/32 scram-sha-256\n";

#[derive(Args)]
struct Setup {
    /// The cache of each server, in MiB.
    #[arg(long, default_value_t = 512, value_parser = value_parser!(u32).range(32..=65_536))]
    cache_mib: u32,
    #[command(flatten)]
    paths: Paths,
    /// Run Quorate's query processors in child processes.
    #[arg(long)]
    process_isolation: bool,
}

#[derive(Args)]
pub struct AppOptions {
    /// Rounds of each workload in each concurrency mode, after one that warms up.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Only these workloads, such as login,save; an unknown name lists them all.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    #[command(flatten)]
    setup: Setup,
}

#[derive(Args)]
pub struct UntunedOptions {
    /// How often the application runs on each system. The median counts.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Three nodes, against PostgreSQL with two standbys of which one confirms each commit. All have
    /// their default settings, and no TLS.
    #[arg(long, conflicts_with_all = ["cache_mib", "process_isolation"])]
    replicated: bool,
    #[command(flatten)]
    setup: Setup,
}

#[derive(Args)]
pub struct UuidOptions {
    /// How often each load runs on each system. The median counts.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Rows of each load.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1..))]
    rows: u32,
    #[command(flatten)]
    setup: Setup,
}

#[derive(Args)]
pub struct VectorOptions {
    /// The most vectors to index.
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u32).range(1..))]
    rows: u32,
    #[arg(long, default_value_t = 384, value_parser = value_parser!(u32).range(1..=2_000))]
    dimensions: u32,
    /// A file of embeddings, as little-endian 32-bit floats [default: synthetic vectors].
    #[arg(long)]
    file: Option<PathBuf>,
    /// Create the index before the rows are loaded.
    #[arg(long)]
    index_first: bool,
    #[command(flatten)]
    setup: Setup,
}

#[derive(Args)]
pub struct TpchOptions {
    /// The scale factor; 1 is six million line items.
    #[arg(long, default_value_t = 0.1)]
    scale: f64,
    /// How often each query runs on each system. The median counts.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    runs: u32,
    #[command(flatten)]
    setup: Setup,
}

pub fn app(options: &AppOptions) -> Result<(), String> {
    let servers = Servers::start(&options.setup)?;
    let mut script = servers.comparison("python/app.py")?;
    script.arg(format!("--metrics=http://{}/metrics", servers.addresses.http));
    step(script.arg(format!("--rounds={}", options.rounds)).args(&options.only))
}

pub fn untuned(options: &UntunedOptions) -> Result<(), String> {
    let interpreter = workspace::installed("applications-wagtail")?.join("bin/python");
    let run = |mut script: Command| {
        step(script.arg("--python").arg(interpreter).arg(format!("--rounds={}", options.rounds)))
    };
    if !options.replicated {
        let servers = Servers::start(&options.setup)?;
        return run(servers.comparison("python/untuned.py")?);
    }
    let systems = Systems::start(&options.setup.paths, &Settings::default(), true)?;
    systems.primary.target().query(&systems.binaries, "create role admin superuser login")?;
    let mut script = python("python/untuned.py")?;
    systems.pass_to(&mut script);
    run(script)
}

pub fn uuid_load(options: &UuidOptions) -> Result<(), String> {
    let servers = Servers::start(&options.setup)?;
    let mut script = servers.comparison("python/uuid_load.py")?;
    step(script.args([format!("--rows={}", options.rows), format!("--rounds={}", options.rounds)]))
}

pub fn vectors(options: &VectorOptions) -> Result<(), String> {
    let servers = Servers::start(&options.setup)?;
    let mut script = servers.comparison("python/vectors.py")?;
    script
        .args([format!("--rows={}", options.rows), format!("--dimensions={}", options.dimensions)]);
    if let Some(file) = &options.file {
        script.arg("--file").arg(file);
    }
    step(script.args(options.index_first.then_some("--index-first")))
}

pub fn tpch(options: &TpchOptions) -> Result<(), String> {
    let servers = Servers::start(&options.setup)?;
    let [ours, theirs] = servers.ports().map(|port| port.to_string());
    let script = |action: &str| {
        let mut script = servers.script("tpch/tpch.py")?;
        script.env("PSQL", servers.binaries.command("psql").get_program());
        script.args([action, "--port", &ours]);
        Ok::<_, String>(script)
    };
    let scale = format!("--scale={}", options.scale);
    step(script("load")?.args(["--port", &theirs, "--batch=20000", &scale]))?;
    step(script("compare")?.args(["--other", &theirs, &format!("--runs={}", options.runs)]))
}

struct Servers {
    quorate: Server,
    addresses: Addresses,
    postgres: PostgresServer,
    binaries: Binaries,
    /// Fields are dropped in order, so the data outlives the servers.
    folder: TempDir,
}

impl Servers {
    fn start(setup: &Setup) -> Result<Servers, String> {
        let (binaries, program, folder) = setup.paths.prepare()?;
        let password = format!("{:032x}", rand::random::<u128>());
        let postgres = start_postgres(&binaries, folder.path(), &password, setup.cache_mib)?;

        let path = |name: &str| folder.path().join(name);
        write_private(&path("password"), &password)?;
        write_private(&path("pgpass"), &format!("127.0.0.1:*:*:admin:{password}\n"))?;
        let addresses = Addresses::free();
        let mut command = node::command(&program, &path("quorate"));
        let cache = format!("{}MiB", setup.cache_mib);
        command.args(addresses.options()).args(["--cache", &cache]);
        command.args(setup.process_isolation.then_some("--qp-isolation=process"));
        command.arg("--admin-password-file").arg(path("password"));
        let quorate = node::start(&mut command, &addresses, &path("quorate.log"))?;
        Ok(Servers { quorate, addresses, postgres, binaries, folder })
    }

    /// The SQL ports of Quorate and of PostgreSQL.
    fn ports(&self) -> [u16; 2] {
        [self.addresses.sql.port(), self.postgres.target().port]
    }

    /// Like [`python`], with the password of the servers.
    fn script(&self, name: &str) -> Result<Command, String> {
        let mut script = python(name)?;
        script.env("PGPASSFILE", self.folder.path().join("pgpass")).env("PGSSLMODE", "require");
        Ok(script)
    }

    /// Like [`Servers::script`], with the arguments that `python/servers.py` reads.
    fn comparison(&self, name: &str) -> Result<Command, String> {
        let [ours, theirs] = self.ports().map(url);
        let mut script = self.script(name)?;
        script.args(["--quorate", &ours, &self.quorate.id().to_string()]);
        script.args(["--postgres", &theirs, &self.postgres.target().process.to_string()]);
        Ok(script)
    }
}

/// The command that runs a Python program of `tests/bench`.
pub fn python(name: &str) -> Result<Command, String> {
    let mut script = Command::new(workspace::installed("drivers-python")?.join("bin/python"));
    script.arg("-B").arg(root().join("tests/bench").join(name)).stdin(Stdio::null());
    script.env_remove("PGPASSWORD").env_remove("PGOPTIONS");
    Ok(script)
}

fn url(port: u16) -> String {
    format!("postgresql://admin@127.0.0.1:{port}/postgres")
}

/// Writes a file that only its owner can read, as libpq and PostgreSQL demand of secrets.
fn write_private(path: &Path, text: &str) -> Result<(), String> {
    let file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| format!("{}: {error}", path.display()))
}

fn start_postgres(
    binaries: &Binaries,
    folder: &Path,
    password: &str,
    cache_mib: u32,
) -> Result<PostgresServer, String> {
    let mut openssl = Command::new("openssl");
    openssl.args(["req", "-x509", "-nodes", "-subj", "/CN=localhost", "-newkey", "ec"]);
    openssl.args(["-pkeyopt", "ec_paramgen_curve:P-256", "-keyout", "key", "-out", "certificate"]);
    output(openssl.current_dir(folder), "openssl")?;
    write_private(&folder.join("access"), POSTGRES_ACCESS)?;
    let mut settings = POSTGRES_SETTINGS.map(str::to_owned).to_vec();
    settings.push(format!("shared_buffers={cache_mib}MB"));
    for (setting, name) in [("ssl_key", "key"), ("ssl_cert", "certificate"), ("hba", "access")] {
        let path = folder.join(name);
        if let Some((user, group)) = instead_of_root("nobody")? {
            chown(&path, Some(user), Some(group)).map_err(|error| format!("{name}: {error}"))?;
        }
        settings.push(format!("{setting}_file={}", path.display()));
    }
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let postgres = PostgresServer::start_with(binaries, folder, &settings)?;
    let admin = format!("create role admin superuser login password '{password}'");
    postgres.target().query(binaries, &admin)?;
    Ok(postgres)
}
