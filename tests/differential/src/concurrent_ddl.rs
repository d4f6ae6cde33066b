//! `cargo xtask concurrent-ddl`: two sessions whose schema changes interleave.
//!
//! | module | contents |
//! | --- | --- |
//! | [`schedule`] | what a seed determines: the mode, the statements and their order |
//! | [`play`] | runs a schedule on Quorate, and records the order in which its statements end |
//! | [`oracles`] | compares that history with PostgreSQL |

mod oracles;
mod play;
mod schedule;

use std::path::PathBuf;

use clap::Args;
use launch::workspace;
use tempfile::TempDir;

use self::oracles::Verdict;
use self::play::{Client, Database};
use self::schedule::{Mode, Schedule, Vocabulary};
use crate::servers::{Instance, VERIFY_PLANS};

/// PostgreSQL's catalog is vacuumed after this many schedules, because its scans slow down.
const VACUUM_SCHEDULES: u64 = 50;
/// A run of at least this many schedules fails if over a tenth of them cannot be compared.
const SCHEDULES_FOR_A_SHARE: u64 = 100;
/// The extensions that the schedules give members. PostgreSQL ships these, and Quorate has not built
/// them in.
const EXTENSIONS: [&str; 2] = ["tcn", "sslinfo"];

#[derive(Args)]
pub struct Options {
    /// The seed of the first schedule; each later one adds one. Odd seeds run in locking mode.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of schedules.
    #[arg(long, default_value_t = 100)]
    rounds: u64,
    /// Draw most statements about the objects with this word in `concurrent-ddl.txt`, such as `tree`.
    #[arg(long)]
    subject: Option<String>,
    /// Start three nodes, and connect the two sessions to different ones.
    #[arg(long)]
    cluster: bool,
    /// Stop after this many findings.
    #[arg(long, default_value_t = 20)]
    findings: u64,
    /// The `quorate` binary to test. Without this option, it is built.
    #[arg(long, env = "QUORATE_BIN")]
    program: Option<PathBuf>,
}

/// An extension directory in which each of [`EXTENSIONS`] has an empty script.
fn empty_extensions() -> std::io::Result<TempDir> {
    let folder = tempfile::tempdir()?;
    for name in EXTENSIONS {
        let control = "default_version = '1'\nrelocatable = true\n";
        std::fs::write(folder.path().join(format!("{name}.control")), control)?;
        std::fs::write(folder.path().join(format!("{name}--1.sql")), "")?;
    }
    Ok(folder)
}

pub fn run(options: &Options) -> Result<(), String> {
    let vocabulary = Vocabulary::read()?;
    let program = options.program.clone().map_or_else(workspace::debug_program, Ok)?;
    let extensions = empty_extensions().map_err(|error| error.to_string())?;
    let directory = format!("--extension-dir={}", extensions.path().display());
    let arguments = ["--lease=3s", "--min-election-timeout=1min", &directory].map(str::to_owned);
    let mut nodes =
        vec![Instance::start_quorate_with(&program, &arguments, &[(VERIFY_PLANS, "false")])?];
    while options.cluster && nodes.len() < 3 {
        nodes.push(nodes[0].start_joining(&program, &arguments, "full")?);
    }
    let address = |number: usize| &nodes[number % nodes.len()].address;
    let mut quorate = Database::open(address(0), &vocabulary)?;
    let mut clients = [Client::open(address(1))?, Client::open(address(2))?];
    let server = Instance::start_postgres_with(&["jit=off"])?;
    let open = || Database::open(&server.address, &vocabulary);
    let mut postgres = [open()?, open()?];
    let (mut rounds, mut waits, mut conflicts, mut skipped, mut findings) = (0_u64, 0, 0, 0, 0);
    while rounds < options.rounds && findings < options.findings {
        let seed = options.seed.wrapping_add(rounds);
        let layout = if options.cluster { " --cluster" } else { "" };
        let subject = options.subject.as_deref();
        let focus = subject.map(|word| format!(" --subject {word}")).unwrap_or_default();
        let replay =
            format!("replay: cargo xtask concurrent-ddl --seed {seed} --rounds 1{layout}{focus}");
        let failed = |error: String| format!("{error}\n{replay}");
        let schedule = Schedule::draw(&vocabulary, seed, subject);
        let history = play::run(&schedule, &mut quorate, &mut clients).map_err(failed)?;
        let verdict =
            match quorate.state().and_then(|state| nodes[0].check(&program).map(|()| state)) {
                Ok(state) => {
                    oracles::judge(&schedule, &history, &state, &mut postgres).map_err(failed)?
                }
                Err(damage) => Verdict::Wrong(damage),
            };
        rounds += 1;
        if rounds.is_multiple_of(VACUUM_SCHEDULES) {
            postgres[0].query("vacuum")?;
        }
        waits +=
            history.iter().filter(|one| one.has_waited && schedule.mode == Mode::Locking).count();
        conflicts += history.iter().filter(|one| one.is_conflict()).count();
        match verdict {
            Verdict::Right => {}
            Verdict::NotComparable => skipped += 1,
            Verdict::Wrong(reason) => {
                findings += 1;
                println!("seed {seed}, {} mode: {reason}", schedule.mode.name());
                history.iter().for_each(|event| println!("    {event}"));
                println!("    {replay}\n");
            }
        }
    }
    println!(
        "{rounds} schedules, {waits} lock waits, {conflicts} conflicts, {skipped} not comparable, \
         {findings} with findings"
    );
    if findings > 0 {
        return Err(format!("{findings} schedules have findings"));
    }
    if rounds >= SCHEDULES_FOR_A_SHARE && (waits == 0 || conflicts == 0 || skipped * 10 > rounds) {
        return Err("the schedules check too little".to_owned());
    }
    Ok(())
}
