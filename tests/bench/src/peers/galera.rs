//! Three durable MariaDB Galera nodes on loopback, tuned for fast failure detection.

use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use launch::process::{Server, free_port, instead_of_root, output};
use rustix::process::Signal;

use super::installed;
use super::systems::{AutomaticFailover, System, bounded};
use crate::replicas::await_answer;

const NODES: usize = 3;
/// MariaDB's server settings. They include 16 applier threads, because with the default of one, the
/// other nodes would fsync each commit separately and throttle the writer.
const SETTINGS: [&str; 5] = [
    "innodb_flush_log_at_trx_commit=1",
    "innodb_autoinc_lock_mode=2",
    "binlog_format=ROW",
    "wsrep_slave_threads=16",
    "wsrep_sst_method=rsync",
];
const PROVIDER_SETTINGS: &str = "gcs.fc_limit=256; evs.keepalive_period=PT0.25S; \
    evs.inactive_check_period=PT0.1S; evs.suspect_timeout=PT1S; evs.inactive_timeout=PT2S; \
    evs.install_timeout=PT2S; evs.join_retrans_period=PT0.25S; gmcast.peer_timeout=PT1S";
const STATUS: &str = "select group_concat(variable_value order by variable_name) \
    from information_schema.global_status \
    where variable_name in ('wsrep_cluster_size', 'wsrep_local_state_comment')";
const LOG_LINES_SHOWN: usize = 20;

/// The paths of MariaDB's programs, and the user that runs them.
pub struct Installation {
    server: PathBuf,
    client: PathBuf,
    installer: PathBuf,
    provider: PathBuf,
    setpriv: PathBuf,
    user: Option<(u32, u32)>,
}

impl Installation {
    pub fn find() -> Result<Installation, String> {
        installed("rsync", "rsync")?;
        Ok(Installation {
            server: installed("mariadbd", "mariadb-server")?,
            client: installed("mariadb", "mariadb-client")?,
            installer: installed("mariadb-install-db", "mariadb-server")?,
            provider: installed("libgalera_smm.so", "galera-4")?,
            setpriv: installed("setpriv", "util-linux")?,
            user: instead_of_root("mysql")?,
        })
    }

    /// Builds a command that runs `program` on a node's data directory. The child process is killed
    /// when this process exits, because the MariaDB server ignores Ctrl-C.
    fn command(&self, program: &Path, node: &Node) -> Command {
        let mut command = Command::new(&self.setpriv);
        command.args(["--pdeathsig", "KILL"]).arg(program).current_dir(&node.directory);
        command.arg("--no-defaults").arg(format!("--datadir={}", node.directory.display()));
        if let Some((user, group)) = self.user {
            command.uid(user).gid(group);
        }
        command
    }
}

struct Node {
    directory: PathBuf,
    sql_port: u16,
    /// The address on which this node accepts Galera replication traffic.
    address: String,
    server: Option<Server>,
}

pub struct Galera {
    installation: Installation,
    nodes: Vec<Node>,
    written: usize,
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

impl Galera {
    pub fn start(installation: Installation, folder: &Path) -> Result<Galera, String> {
        eprintln!("starting three nodes of Galera");
        let node = |index| {
            let directory = folder.join(format!("galera-{index}"));
            let (user, group) = installation.user.unzip();
            fs::create_dir(&directory)
                .and_then(|()| chown(&directory, user, group))
                .map_err(|error| format!("{}: {error}", directory.display()))?;
            Ok(Node { directory, sql_port: free_port(), address: free_address(), server: None })
        };
        let nodes = (0..NODES).map(node).collect::<Result<Vec<Node>, String>>()?;
        let mut install = installation.command(&installation.installer, &nodes[0]);
        output(install.arg("--auth-root-authentication-method=normal"), "mariadb-install-db")?;
        let mut galera = Galera { installation, nodes, written: 0 };
        galera.restore_nodes()?;
        Ok(galera)
    }

    /// Starts a node, which joins the running nodes or bootstraps the cluster, and waits until it
    /// is synced.
    fn launch(&mut self, index: usize) -> Result<(), String> {
        let running = self.nodes.iter().filter(|node| node.server.is_some());
        let others: Vec<&str> = running.map(|node| node.address.as_str()).collect();
        let node = &self.nodes[index];
        let mut command = self.installation.command(&self.installation.server, node);
        command.args(SETTINGS.map(|setting| format!("--{setting}")));
        command.args(["--bind-address=127.0.0.1", "--socket=socket", "--wsrep-on=ON"]).args([
            format!("--port={}", node.sql_port),
            format!("--wsrep-provider={}", self.installation.provider.display()),
            format!("--wsrep-cluster-address=gcomm://{}", others.join(",")),
            format!("--wsrep-node-name=node-{index}"),
            format!("--wsrep-node-address={}", node.address),
            format!("--wsrep-sst-receive-address={}", free_address()),
            format!(
                "--wsrep-provider-options={PROVIDER_SETTINGS}; gmcast.listen_addr=tcp://{}; ist.recv_addr={}",
                node.address,
                free_address()
            ),
        ]);
        let log = node.directory.with_extension("log");
        let server = Server::spawn(&mut command, &log, Signal::KILL)?;
        let synced = format!("{},Synced", others.len() + 1);
        await_answer(|sql| self.ask(node, sql), STATUS, &synced).map_err(|message| {
            let log = fs::read_to_string(&log).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
            format!("{message}; the log ends with:\n{end}")
        })?;
        self.nodes[index].server = Some(server);
        Ok(())
    }

    fn ask(&self, node: &Node, sql: &str) -> Result<String, String> {
        let mut command = bounded(&self.installation.client);
        command.args(["--no-defaults", "--skip-ssl", "-h", "127.0.0.1", "-u", "root", "-BN"]);
        command.args(["-P", &node.sql_port.to_string(), "-e", sql, "test"]);
        output(&mut command, self.name())
    }
}

impl System for Galera {
    fn name(&self) -> &'static str {
        "Galera"
    }

    fn settings(&self) -> Result<String, String> {
        let (version, settings) = (self.query("select version()")?, SETTINGS.join(", "));
        Ok(format!(
            "{version}, {settings}; {PROVIDER_SETTINGS}. A commit waits for the disk of one node."
        ))
    }

    fn query(&self, sql: &str) -> Result<String, String> {
        self.ask(&self.nodes[self.written], sql)
    }

    fn sysbench_options(&self) -> String {
        let port = self.nodes[self.written].sql_port;
        format!(
            "--db-driver=mysql --mysql-host=127.0.0.1 --mysql-port={port} --mysql-user=root --mysql-db=test"
        )
    }

    fn processes(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(|node| node.server.as_ref()).map(Server::id).collect()
    }
}

impl AutomaticFailover for Galera {
    fn restore_nodes(&mut self) -> Result<(), String> {
        while let Some(index) = self.nodes.iter().position(|node| node.server.is_none()) {
            self.launch(index)?;
        }
        Ok(())
    }

    fn kill_write_target(&mut self) {
        if let Some(mut server) = self.nodes[self.written].server.take() {
            server.kill();
        }
        self.written = (self.written + 1) % NODES;
    }
}
