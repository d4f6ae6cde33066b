//! Three nodes of MariaDB Galera on loopback, which sync each commit and give strong reads.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use launch::process::{Server, free_port, instead_of_root, output};
use rustix::process::Signal;

const START_LIMIT: Duration = Duration::from_mins(2);
const SETTINGS: [&str; 8] = [
    "--bind-address=127.0.0.1",
    "--binlog-format=row",
    "--innodb-autoinc-lock-mode=2",
    "--innodb-flush-log-at-trx-commit=1",
    "--wsrep-on",
    "--wsrep-slave-threads=4",
    "--wsrep-sst-method=rsync",
    "--wsrep-sync-wait=7",
];
const LIBRARY: &str = "lib/galera/libgalera_smm.so";
const FILES: [&str; 5] =
    ["sbin/mariadbd", "bin/mariadb-install-db", "bin/mariadb", "bin/rsync", LIBRARY];

/// The prefix, such as `/usr`, below which Debian's packages of MariaDB and Galera are.
pub struct Installation(PathBuf);

pub struct Node {
    pub server: Server,
    pub port: u16,
}

impl Installation {
    /// Fails with the first file that is missing below `root`.
    pub fn find(root: &Path) -> Result<Installation, PathBuf> {
        let prefix = std::path::absolute(root).map_err(|_| root.to_owned())?.join("usr");
        let missing = FILES.iter().map(|name| prefix.join(name)).find(|path| !path.exists());
        missing.map_or(Ok(Installation(prefix)), Err)
    }

    /// Starts the nodes below `folder`, and creates the database `sbtest`.
    pub fn start(&self, folder: &Path, cache_mib: u32) -> Result<Vec<Node>, String> {
        eprintln!("starting three nodes of MariaDB Galera");
        let (mut nodes, mut members) = (Vec::new(), Vec::new());
        for name in ["a", "b", "c"] {
            let data = self.initialize(&folder.join(format!("galera-{name}")))?;
            let [port, group, transfer, copy] = [(); 4].map(|()| free_port());
            let mut command = self.server_command("sbin/mariadbd", &data)?;
            command.args(SETTINGS).arg(option("socket", &data.join("socket")));
            command.arg(option("wsrep-provider", &self.0.join(LIBRARY))).args([
                format!("--port={port}"),
                format!("--innodb-buffer-pool-size={cache_mib}M"),
                format!("--wsrep-cluster-address=gcomm://{}", members.join(",")),
                format!("--wsrep-node-address=127.0.0.1:{group}"),
                format!(
                    "--wsrep-provider-options=gmcast.listen_addr=tcp://127.0.0.1:{group};\
                     ist.recv_addr=127.0.0.1:{transfer}"
                ),
                format!("--wsrep-sst-receive-address=127.0.0.1:{copy}"),
            ]);
            let mut server =
                Server::spawn(&mut command, &data.with_extension("log"), Signal::KILL)?;
            let state = || self.query(port, "show status like 'wsrep_local_state_comment'");
            server
                .wait_until(START_LIMIT, || state().is_ok_and(|state| state.contains("Synced")))?;
            members.push(format!("127.0.0.1:{group}"));
            nodes.push(Node { server, port });
        }
        let size = self.query(nodes[0].port, "show status like 'wsrep_cluster_size'")?;
        if !size.ends_with('3') {
            return Err(format!("Galera's nodes have not formed one cluster: {size}"));
        }
        self.query(nodes[0].port, "create database sbtest").map(|_| nodes)
    }

    fn initialize(&self, data: &Path) -> Result<PathBuf, String> {
        let failed = |error: std::io::Error| format!("{}: {error}", data.display());
        let (user, group) = instead_of_root("nobody")?.unzip();
        fs::create_dir(data).and_then(|()| chown(data, user, group)).map_err(failed)?;
        let mut install = self.server_command("bin/mariadb-install-db", data)?;
        output(install.arg("--auth-root-authentication-method=normal"), "mariadb-install-db")?;
        Ok(data.to_owned())
    }

    fn server_command(&self, program: &str, data: &Path) -> Result<Command, String> {
        let mut command = Command::new(self.0.join(program));
        command.arg("--no-defaults").args([option("basedir", &self.0), option("datadir", data)]);
        if let Some((user, group)) = instead_of_root("nobody")? {
            command.uid(user).gid(group);
        }
        // A joining node copies the files with a script and rsync.
        let path = format!("{0}/bin:{0}/sbin:/usr/bin:/usr/sbin:/bin", self.0.display());
        command.current_dir(data).env("PATH", path);
        Ok(command)
    }

    fn query(&self, port: u16, sql: &str) -> Result<String, String> {
        let mut client = Command::new(self.0.join("bin/mariadb"));
        client.args(["--no-defaults", "--host=127.0.0.1", "--user=root", "--skip-column-names"]);
        output(client.arg(format!("--port={port}")).args(["--execute", sql]), "mariadb")
    }
}

fn option(name: &str, path: &Path) -> OsString {
    let mut option = OsString::from(format!("--{name}="));
    option.push(path);
    option
}
