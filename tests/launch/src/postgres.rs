//! Starts PostgreSQL servers on loopback. PostgreSQL refuses to run as root, so root runs it as the
//! user `nobody`.

use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use crate::process::{Server, instead_of_root, output};

/// How long a server may take to start, including crash recovery on a busy machine.
const READY_LIMIT: Duration = Duration::from_mins(5);

/// One installation of PostgreSQL's programs.
pub struct Programs {
    folder: PathBuf,
    /// The user and group of a server, if they are not those of this process.
    user: Option<(u32, u32)>,
}

impl Programs {
    pub fn new(folder: PathBuf) -> Result<Programs, String> {
        Ok(Programs { folder, user: instead_of_root("nobody")? })
    }

    pub fn command(&self, name: &str) -> Command {
        Command::new(self.folder.join(name))
    }

    /// Like [`Programs::command`], but runs as the user who owns a server's files.
    pub fn server_command(&self, name: &str) -> Command {
        let mut command = self.command(name);
        // These variables determine the server's defaults, which RESET restores.
        command.env("TZ", "UTC").env_remove("PGDATESTYLE");
        if let Some((user, group)) = self.user {
            command.uid(user).gid(group);
        }
        command
    }

    /// Gives the folder `base` to the server's user, and creates a data directory in it that trusts
    /// every connection. `options` are further options of `initdb`. Returns the data directory.
    pub fn initialize(&self, base: &Path, options: &[&str]) -> Result<PathBuf, String> {
        let failed = |error: std::io::Error| format!("{}: {error}", base.display());
        fs::create_dir_all(base).map_err(failed)?;
        if let Some((user, group)) = self.user {
            chown(base, Some(user), Some(group)).map_err(failed)?;
        }
        let (data, mut initdb) = (base.join("cluster"), self.server_command("initdb"));
        initdb.args(["-A", "trust", "-E", "UTF8", "--locale=C"]).args(options);
        output(initdb.arg("-D").arg(&data).current_dir(base), "initdb")?;
        Ok(data)
    }

    /// Starts a server on the data directory `data`, and waits until it accepts connections. Each of
    /// the `settings` is `name=value`. Dropping the result stops the server without a checkpoint.
    pub fn start(
        &self,
        data: &Path,
        port: u16,
        settings: &[&str],
        log: &Path,
    ) -> Result<Server, String> {
        let mut command = self.server_command("postgres");
        command.current_dir(data).arg("-D").arg(data);
        command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-k", ""]);
        command.args(settings.iter().flat_map(|setting| ["-c", *setting]));
        let mut server = Server::spawn_appending(&mut command, log, Signal::QUIT)?;
        let id = server.id().to_string();
        server.wait_until(READY_LIMIT, || {
            // The file begins with the server's process id, and ends with its state.
            let text = fs::read_to_string(data.join("postmaster.pid")).unwrap_or_default();
            text.lines().next() == Some(&id) && text.trim_end().ends_with("\nready")
        })?;
        Ok(server)
    }
}
