//! Adds two replicas to a server: synchronous standbys for PostgreSQL, and further nodes for
//! Quorate.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use launch::postgres::Programs;
use launch::process::{Server, free_port, output};

use crate::servers::{Binaries, PostgresServer, QuorateServer};

/// How long the replicas may take to join.
const LIMIT: Duration = Duration::from_secs(60);

/// Starts two synchronous PostgreSQL standbys. Each later commit waits for one of them. Returns
/// each with its port.
pub fn of_postgres(
    primary: &PostgresServer,
    binaries: &Binaries,
    folder: &Path,
) -> Result<Vec<(Server, u16)>, String> {
    eprintln!("starting two standbys of PostgreSQL");
    let (target, base) = (primary.target(), folder.join("postgres"));
    let server = binaries.command("postgres");
    let programs = Programs::new(Path::new(server.get_program()).with_file_name(""))?;
    let mut standbys = Vec::new();
    for name in ["one", "two"] {
        let data = base.join(name);
        let mut copy = binaries.server_command("pg_basebackup");
        target.address(&mut copy);
        copy.args(["-d", &format!("application_name={name}"), "-R", "-c", "fast", "-D"]);
        output(copy.arg(&data).current_dir(&base), "pg_basebackup")?;
        let log = folder.join(format!("postgres-{name}.log"));
        let port = free_port();
        standbys.push((programs.start(&data, port, &[], &log)?, port));
    }
    let names = "alter system set synchronous_standby_names = 'ANY 1 (one, two)'";
    target.query(binaries, names)?;
    target.query(binaries, "select pg_reload_conf()")?;
    let synchronous = "select count(*) from pg_stat_replication where sync_state = 'quorum'";
    await_answer(|sql| target.query(binaries, sql), synchronous, "2")?;
    Ok(standbys)
}

/// Starts two more nodes that join `founder`, with these further `options`. Each later commit then
/// waits for two of the three nodes.
pub fn of_quorate(
    founder: &QuorateServer,
    program: &Path,
    binaries: &Binaries,
    folder: &Path,
    options: &[&str],
) -> Result<Vec<QuorateServer>, String> {
    eprintln!("starting two more nodes of Quorate");
    let address = format!("127.0.0.1:{}", founder.node_port);
    let mut nodes = Vec::new();
    for zone in ["b", "c"] {
        let data = folder.join(format!("quorate-{zone}"));
        let more = ["--join", &address, "--locality", &format!("region=here,zone={zone}")];
        nodes.push(QuorateServer::start(program, binaries, &data, &[&more, options].concat())?);
    }
    let voters = "select min(cardinality(voters)) from sys.shards";
    await_answer(|sql| founder.target().query(binaries, sql), voters, "3")?;
    Ok(nodes)
}

/// Repeats a query until it returns `wanted`. A query that fails is also repeated, because the
/// server may still be starting.
pub fn await_answer(
    query: impl Fn(&str) -> Result<String, String>,
    sql: &str,
    wanted: &str,
) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        let answer = query(sql).unwrap_or_else(|message| message);
        if answer == wanted {
            return Ok(());
        }
        if begun.elapsed() > LIMIT {
            return Err(format!("{sql} says {answer}, not {wanted}"));
        }
        thread::sleep(Duration::from_millis(100));
    }
}
