//! How a command finds the node of a data directory.
//!
//! If the user names a data directory, the command uses only that directory's node, and fails if
//! the node is not running. It does not fall back to a default port, which may belong to another
//! database.

use std::path::{Path, PathBuf};

use clap::Args;
use data_directory::Running;
use exit::{Code, Exit};

const VARIABLE: &str = "QUORATE_DATA_DIR";
const DEFAULT_DIRECTORY: &str = "quorate-data";
const DEFAULT_HTTP_ADDRESS: &str = "127.0.0.1:8432";

// The options that select a node on this machine. This is not a doc comment, because clap would use
// one as the help text of every command that includes these options with `#[command(flatten)]`.
#[derive(Clone, Debug, Args)]
pub struct LocalNode {
    /// Data directory of a node on this machine [default: quorate-data].
    #[arg(long, env = VARIABLE, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// The SQL endpoint of a node on this machine.
#[derive(Clone, Debug)]
pub struct SqlTarget {
    pub host: String,
    pub port: u16,
    pub password: Option<String>,
    pub ca_file: Option<PathBuf>,
}

impl LocalNode {
    pub fn at(data_dir: &Path) -> LocalNode {
        LocalNode { data_dir: Some(data_dir.to_owned()) }
    }

    pub(crate) fn path(&self) -> &Path {
        self.data_dir.as_deref().unwrap_or(Path::new(DEFAULT_DIRECTORY))
    }

    pub fn running(&self) -> Result<Running, Exit> {
        data_directory::running(self.path()).ok_or_else(|| {
            let path = self.path().display();
            // `quorate start` on any other path would create a new database.
            let advice = match data_directory::identity(self.path()) {
                Some(_) => "start it with: quorate start",
                None => "give the --data-dir of a running node",
            };
            let message = format!("no node is running on {path}; {advice}");
            Exit::new(
                Code::NotReady,
                data_directory::describe_starting(self.path()).unwrap_or(message),
            )
        })
    }

    pub fn http_address(&self) -> Result<String, Exit> {
        if self.data_dir.is_none() && !self.path().exists() {
            return Ok(DEFAULT_HTTP_ADDRESS.to_owned());
        }
        Ok(self.running()?.http_addr)
    }

    pub fn sql_target(&self) -> Result<SqlTarget, Exit> {
        let (running, path) = (self.running()?, self.path());
        let address: std::net::SocketAddr = running.sql_addr.parse().map_err(|_| {
            Exit::new(Code::NotReady, format!("the node on {} does not serve SQL", path.display()))
        })?;
        let password = std::fs::read_to_string(path.join(data_directory::PASSWORD_FILE)).ok();
        let ca_file = running.authority.unwrap_or_else(|| path.join("certs/ca.crt"));
        Ok(SqlTarget {
            host: running.sql_host.unwrap_or_else(|| address.ip().to_string()),
            port: address.port(),
            password: password.map(|text| text.trim().to_owned()).filter(|_| running.secure),
            ca_file: running.secure.then_some(ca_file),
        })
    }

    /// Finds the SQL endpoint for a client that was given neither a URL nor a port. Returns `None`
    /// if the client should use its own defaults.
    pub fn resolve(&self, host: Option<&str>) -> Result<Option<SqlTarget>, Exit> {
        let Some(named) = &self.data_dir else {
            return Ok(self.sql_target().ok().filter(|_| host.is_none()));
        };
        let Some(host) = host else { return self.sql_target().map(Some) };
        // An explicit host takes precedence over a data directory that came from the environment.
        if std::env::var_os(VARIABLE).is_some_and(|value| value == *named) {
            return Ok(None);
        }
        // If the user named a host, omit the stored password. The password may be sent only to the
        // node's own address.
        let port = self.sql_target()?.port;
        Ok(Some(SqlTarget { host: host.to_owned(), port, password: None, ca_file: None }))
    }
}
