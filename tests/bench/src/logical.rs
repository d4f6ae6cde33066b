//! `cargo xtask bench logical`: logical replication between PostgreSQL and one Quorate node.
//!
//! | figure | method |
//! | --- | --- |
//! | initial copy | from CREATE SUBSCRIPTION until pgbench's tables are ready, on Quorate and on a second PostgreSQL |
//! | lag | see [`lag`]; in both directions, and between two PostgreSQL servers |
//! | write pause | as `quorate import --cut-over --stream-back` reports it, while pgbench writes to the source |
//! | commits with a feed | one-row updates with and without `pg_recvlogical`, on both systems |
//!
//! Each comparison alternates between its sides, and reports medians. Missing rows fail the command.

mod lag;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use clap::{Args, value_parser};
use launch::process::{Server, output};
use launch::workspace;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::cluster::report::{median, quantile};
use crate::disk::temporary_folder;
use crate::replicas::await_answer;
use crate::servers::{Binaries, PostgresServer, QuorateServer, Target};

const POSTGRES_SETTINGS: &[&str] = &["wal_level=logical", "wal_retrieve_retry_interval=100ms"];
const UPDATE: &str = "\\set aid random(1, 100000 * :scale)
UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :aid;
";
/// How long a subscriber may take to copy the tables or to catch up.
const LIMIT: Duration = Duration::from_mins(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    Copy,
    Lag,
    Feed,
    CutOver,
}

#[derive(Args)]
pub struct Options {
    /// pgbench's scale: 100,000 accounts each.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..=10_000))]
    scale: u32,
    /// How often each figure is measured.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Length of one run under load.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// Commits per second while the lag is measured and during a cut-over.
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Only these parts.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
    /// Folder with PostgreSQL's programs; else the path, else /usr/lib/postgresql/*/bin.
    #[arg(long, env = "PG_BIN")]
    pg_bin: Option<PathBuf>,
    /// The quorate binary [default: a new release build].
    #[arg(long, env = "QUORATE_BIN")]
    quorate: Option<PathBuf>,
    /// Directory for all data; must be on a real disk.
    #[arg(long)]
    folder: Option<PathBuf>,
    /// One JSON document instead of a table.
    #[arg(long)]
    json: bool,
}

/// A line of the report.
#[derive(serde::Serialize)]
struct Figure {
    name: String,
    postgres: Option<f64>,
    quorate: f64,
}

impl Figure {
    fn of(name: &str, [postgres, quorate]: [f64; 2]) -> Figure {
        Figure { name: name.to_owned(), postgres: Some(postgres), quorate }
    }
}

struct Bench<'a> {
    options: &'a Options,
    binaries: &'a Binaries,
    program: &'a Path,
    folder: &'a Path,
    /// The PostgreSQL server that has pgbench's rows, and publishes them as `accounts`.
    source: &'a Target,
    /// A second PostgreSQL server, and the Quorate node.
    sides: [&'a Target; 2],
}

fn conninfo(target: &Target, database: &str) -> String {
    format!(
        "host=127.0.0.1 port={} user={} dbname={database} sslmode=disable",
        target.port, target.user
    )
}

pub fn url(target: &Target, database: &str) -> String {
    format!("postgresql://{}@127.0.0.1:{}/{database}?sslmode=disable", target.user, target.port)
}

impl Bench<'_> {
    fn query(&self, target: &Target, sql: &str) -> Result<String, String> {
        target.query(self.binaries, sql)
    }

    /// The indexes of `sides`, in the order in which they run.
    fn turns(&self) -> impl Iterator<Item = usize> {
        (0..self.options.rounds as usize).flat_map(|round| [round % 2, 1 - round % 2])
    }

    /// Runs the initialization `steps` of pgbench.
    fn initialize(&self, target: &Target, steps: &str) -> Result<(), String> {
        let mut command = self.binaries.command("pgbench");
        target.address(command.args([
            "-i",
            "-q",
            "-I",
            steps,
            "-s",
            &self.options.scale.to_string(),
        ]));
        output(&mut command, "pgbench -i").map(drop)
    }

    /// A pgbench command with eight clients that runs `script`.
    fn pgbench(&self, target: &Target, script: &str, seconds: u32) -> Result<Command, String> {
        let path = self.folder.join("script.sql");
        fs::write(&path, script).map_err(|error| format!("{}: {error}", path.display()))?;
        let mut command = self.binaries.command("pgbench");
        command.args(["-n", "-M", "prepared", "-c", "8", "--max-tries=100", "-f"]).arg(path);
        command.args(["-s", &self.options.scale.to_string(), "-T", &seconds.to_string()]);
        target.address(&mut command);
        Ok(command)
    }

    /// Subscribes to a publication, and waits until the subscriber has copied its tables.
    fn subscribe(&self, from: &Target, to: &Target, publication: &str) -> Result<(), String> {
        let connection = conninfo(from, "postgres");
        self.query(
            to,
            &format!(
                "CREATE SUBSCRIPTION bench CONNECTION '{connection}' PUBLICATION {publication}"
            ),
        )?;
        let is_copied = "SELECT bool_and(srsubstate IN ('s', 'r')) FROM pg_subscription_rel";
        lag::runtime()?.block_on(async {
            let (client, begun) = (lag::connect(to).await?, Instant::now());
            while lag::value(&client, is_copied).await? != "t" {
                if begun.elapsed() > LIMIT {
                    return Err(format!("{} has not copied the tables in {LIMIT:?}", to.name));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        })
    }

    fn copy(&self) -> Result<Vec<Figure>, String> {
        let accounts = u64::from(self.options.scale) * 100_000;
        let (mut rates, mut costs) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
        for side in self.turns() {
            let target = self.sides[side];
            self.initialize(target, "dtp")?;
            let (before, begun) = (target.processor_time()?, Instant::now());
            self.subscribe(self.source, target, "accounts")?;
            let seconds = begun.elapsed().as_secs_f64();
            self.query(target, "DROP SUBSCRIPTION bench")?;
            let spent = target.processor_time()?.saturating_sub(before);
            let copied = self.query(target, "SELECT count(*) FROM pgbench_accounts")?;
            if copied != accounts.to_string() {
                return Err(format!("{} has copied {copied} of {accounts} rows", target.name));
            }
            eprintln!("copy to {:<10} {seconds:.2} s", target.name);
            rates[side].push(accounts as f64 / seconds);
            costs[side].push(spent.as_secs_f64() * 1e6 / accounts as f64);
        }
        let rates = rates.map(|rates| median(&rates));
        Ok(vec![
            Figure::of("initial copy from PostgreSQL, rows/s", rates),
            Figure {
                name: "its speed relative to PostgreSQL's subscriber".into(),
                postgres: None,
                quorate: rates[1] / rates[0],
            },
            Figure::of("the subscriber's CPU time per row, µs", costs.map(|costs| median(&costs))),
        ])
    }

    fn lag(&self) -> Result<Vec<Figure>, String> {
        let [postgres, quorate] = self.sides;
        let pairs = [(self.source, postgres), (self.source, quorate), (quorate, postgres)];
        let mut runs = Vec::new();
        for (from, to) in pairs {
            let run = lag::measure(self, from, to)?;
            eprintln!(
                "lag from {} to {}: p99 {:.0} ms",
                from.name,
                to.name,
                quantile(&run.millis, 0.99)
            );
            runs.push(run);
        }
        let mut figures = Vec::new();
        for (role, run) in [("subscriber", &runs[1]), ("publisher", &runs[2])] {
            let both = |figure: &dyn Fn(&lag::Run) -> f64| [figure(&runs[0]), figure(run)];
            figures.extend([
                Figure::of(&format!("as {role}: commits/s reached"), both(&|run| run.per_second)),
                Figure::of(&format!("as {role}: median lag, ms"), both(&|run| median(&run.millis))),
                Figure::of(
                    &format!("as {role}: p99 lag, ms"),
                    both(&|run| quantile(&run.millis, 0.99)),
                ),
            ]);
        }
        Ok(figures)
    }

    /// Returns the commits per second, and the server's CPU time per commit in microseconds. With a
    /// feed, both include the time until the last commit is sent.
    fn commit(&self, target: &Target, has_feed: bool) -> Result<(f64, f64), String> {
        let mut consumer = None;
        if has_feed {
            self.query(target, "SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")?;
            let mut command = self.binaries.command("pg_recvlogical");
            command.args([
                "-d",
                &conninfo(target, "postgres"),
                "-S",
                "feed",
                "--start",
                "-n",
                "-f",
                "/dev/null",
            ]);
            command.args(["-o", "proto_version=1", "-o", "publication_names=feed"]);
            consumer =
                Some(Server::spawn(&mut command, &self.folder.join("feed.log"), Signal::INT)?);
            await_answer(
                |sql| self.query(target, sql),
                "SELECT active FROM pg_replication_slots",
                "t",
            )?;
        }
        let before = target.processor_time()?;
        let text = output(&mut self.pgbench(target, UPDATE, self.options.seconds)?, "pgbench")?;
        let (measurement, commits) = crate::versus_postgres::pgbench::parse(&text)?;
        let mut seconds = commits / measurement.per_second;
        if has_feed {
            seconds += lag::until_sent(target)?.as_secs_f64();
        }
        // PostgreSQL's backends must exit before their CPU time is counted.
        thread::sleep(Duration::from_millis(200));
        let spent = target.processor_time()?.saturating_sub(before);
        if let Some(consumer) = consumer {
            drop(consumer);
            await_answer(
                |sql| self.query(target, sql),
                "SELECT active FROM pg_replication_slots",
                "f",
            )?;
            self.query(target, "SELECT pg_drop_replication_slot('feed')")?;
        }
        Ok((commits / seconds, spent.as_secs_f64() * 1e6 / commits))
    }

    fn feed(&self) -> Result<Vec<Figure>, String> {
        for target in self.sides {
            self.initialize(target, "dtgp")?;
            self.query(target, "CREATE PUBLICATION feed FOR TABLE pgbench_accounts")?;
        }
        // By side, and then without and with a feed.
        let mut runs: [[Vec<(f64, f64)>; 2]; 2] = Default::default();
        for (turn, side) in self.turns().enumerate() {
            for feeds in [turn / 2 % 2, 1 - turn / 2 % 2] {
                let (rate, cost) = self.commit(self.sides[side], feeds == 1)?;
                eprintln!(
                    "{:<10} {feeds} feeds: {rate:.0} commits/s, {cost:.0} µs each",
                    self.sides[side].name
                );
                runs[side][feeds].push((rate, cost));
            }
        }
        let medians = |feeds: usize, figure: fn(&(f64, f64)) -> f64| {
            runs.each_ref().map(|side| median(&side[feeds].iter().map(figure).collect::<Vec<_>>()))
        };
        let (without, with) = (medians(0, |run| run.0), medians(1, |run| run.0));
        Ok(vec![
            Figure::of("commits/s without a feed", without),
            Figure::of("commits/s with one feed", with),
            Figure::of(
                "share that remains with the feed",
                [0, 1].map(|side| with[side] / without[side]),
            ),
            Figure::of("CPU time per commit without a feed, µs", medians(0, |run| run.1)),
            Figure::of("CPU time per commit with one feed, µs", medians(1, |run| run.1)),
        ])
    }

    /// Runs a step of `quorate import`, and returns its report.
    fn import(&self, step: &[&str]) -> Result<Value, String> {
        let mut command = Command::new(self.program);
        command.args(["import", &url(self.source, "postgres"), "--json", "--no-verify"]).args(step);
        command.args(["--url", &url(self.sides[1], "imported"), "--pg-dump"]);
        let text =
            output(command.arg(self.binaries.command("pg_dump").get_program()), "quorate import")?;
        serde_json::from_str(&text).map_err(|error| format!("quorate import: {error}"))
    }

    fn cut_over(&self) -> Result<Vec<Figure>, String> {
        self.import(&["--replica-identity-full"])?;
        let mut pauses = Vec::new();
        for _ in 0..self.options.rounds {
            // pgbench ends when the source refuses its writes.
            let mut command = self.pgbench(self.source, UPDATE, LIMIT.as_secs() as u32)?;
            command.args(["-R", &self.options.rate.to_string()]);
            let mut load =
                Server::spawn(&mut command, &self.folder.join("load.log"), Signal::TERM)?;
            thread::sleep(Duration::from_secs(1));
            if let Some(status) = load.exit_status() {
                return Err(format!("pgbench ended before the cut-over: {status}"));
            }
            let report = self.import(&["--cut-over", "--stream-back"])?;
            drop(load);
            let pause = report["pause_seconds"].as_f64().ok_or("the import reports no pause")?;
            eprintln!("cut-over: {pause:.2} s");
            pauses.push(pause);
            self.import(&["--retreat", "--stream-back"])?;
        }
        let figure =
            |name: &str, quorate| Figure { name: name.to_owned(), postgres: None, quorate };
        Ok(vec![
            figure("median write pause of a cut-over, s", median(&pauses)),
            figure("longest write pause, s", quantile(&pauses, 1.0)),
        ])
    }
}

fn start_postgres(binaries: &Binaries, folder: &Path) -> Result<PostgresServer, String> {
    fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    PostgresServer::start_with(binaries, folder, POSTGRES_SETTINGS)
}

pub fn run(options: &Options) -> Result<(), String> {
    let Options { scale, rounds, seconds, rate, .. } = *options;
    let binaries = Binaries::find(options.pg_bin.as_deref())?;
    let program = options.quorate.clone().map_or_else(workspace::release_program, Ok)?;
    let temporary = temporary_folder(options.folder.as_deref())?;
    let folder = temporary.path();
    let source = start_postgres(&binaries, &folder.join("source"))?;
    let postgres = start_postgres(&binaries, folder)?;
    let quorate = QuorateServer::start(&program, &binaries, &folder.join("quorate"), &[])?;
    let (source, sides) = (source.target(), [postgres.target(), quorate.target()]);
    let bench = Bench { options, binaries: &binaries, program: &program, folder, source, sides };
    bench.initialize(source, "dtgvp")?;
    bench.query(
        source,
        "CREATE PUBLICATION accounts FOR TABLE pgbench_accounts, pgbench_branches, pgbench_tellers",
    )?;

    let mut figures = Vec::new();
    for part in [Part::Copy, Part::Lag, Part::Feed, Part::CutOver] {
        if options.only.is_empty() || options.only.contains(&part) {
            figures.extend(match part {
                Part::Copy => bench.copy(),
                Part::Lag => bench.lag(),
                Part::Feed => bench.feed(),
                Part::CutOver => bench.cut_over(),
            }?);
        }
    }
    let method = format!(
        "Scale {scale}, medians of {rounds} rounds of {seconds} s. The lag and the pause are measured at \
         {rate} commits/s. {}.",
        binaries.version()?
    );
    if options.json {
        println!("{}", json!({ "method": method, "figures": figures }));
        return Ok(());
    }
    println!("{method}\n\n| | PostgreSQL | Quorate |\n| --- | --- | --- |");
    let shown = |value: f64| format!("{value:.*}", if value < 10.0 { 2 } else { 0 });
    for Figure { name, postgres, quorate } in figures {
        println!("| {name} | {} | {} |", postgres.map(shown).unwrap_or_default(), shown(quorate));
    }
    Ok(())
}
