//! The load from which an instrumented server collects its profile. It needs only that binary, and
//! shares no workload with the benchmarks whose figures are published.

use std::path::Path;
use std::process::Command;

use launch::node::{self, Addresses};
use launch::process::{Server, output};
use launch::workspace::step;

use super::{Outcome, failed};

/// Arguments of `quorate bench`. Each runs in both concurrency modes.
const WORKLOADS: [&str; 6] = [
    "kv --read-percent 100",
    "kv --read-percent 0 --clients 1",
    "kv --read-percent 50 --value-size 1000 --keys 50000",
    "bank",
    "app",
    "queue",
];
/// Loads, index builds, joins and aggregates, which those workloads lack.
const STATEMENTS: &str = include_str!("training.sql");

/// Runs the load on one node with TLS, and then on three nodes. Each writes its counts when it exits.
pub fn run(program: &Path, parent: &Path) -> Outcome {
    let folder = tempfile::tempdir_in(parent).map_err(failed(parent))?;
    let path = |name: &str| folder.path().join(name);
    let single = start(program, &path("single"), &[])?;
    load(program, &path("single"))?;
    drop(single);

    let (mut first, addresses) = start(program, &path("first"), &["--insecure"])?;
    let join = ["--insecure", "--join", &addresses.node.to_string()];
    let others = [start(program, &path("second"), &join)?, start(program, &path("third"), &join)?];
    let voters = "select min(cardinality(voters)) from sys.shards";
    first.wait_until(node::READY_LIMIT, || {
        let mut query = client(program, &path("first"), &["sql", "--format=csv", "-c", voters]);
        output(&mut query, "quorate sql").is_ok_and(|printed| printed.ends_with('3'))
    })?;
    // A follower's commits and reads take other paths than the leader's.
    load(program, &path("second"))?;
    drop(others);
    Ok(())
}

fn start(program: &Path, data: &Path, options: &[&str]) -> Outcome<(Server, Addresses)> {
    let (addresses, mut command) = (Addresses::free(), node::command(program, data));
    command.args(addresses.options()).args(options).env_remove("LLVM_PROFILE_FILE");
    // An instrumented binary is slow, and garbage collection must get its turn.
    command.args(["--min-election-timeout=10s", "--version-retention=1s"]);
    Ok((node::start(&mut command, &addresses, &data.with_extension("log"))?, addresses))
}

fn load(program: &Path, data: &Path) -> Outcome {
    for workload in WORKLOADS {
        let options = "--init --concurrency both --duration 2s --warmup 100ms --seed 1";
        let words = ["bench"].into_iter().chain(workload.split(' ')).chain(options.split(' '));
        step(&mut client(program, data, &Vec::from_iter(words)))?;
    }
    let script = data.with_extension("sql");
    std::fs::write(&script, STATEMENTS).map_err(failed(&script))?;
    output(client(program, data, &["sql", "--file"]).arg(script), "the training script").map(drop)
}

/// A command for the node in `data`. It ignores the caller's variables, which may name a real server.
fn client(program: &Path, data: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("LLVM_PROFILE_FILE", "/dev/null").env("QUORATE_DATA_DIR", data);
    command.args(arguments);
    command
}
