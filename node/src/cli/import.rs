//! The options of `quorate import` that select the target.

use std::path::PathBuf;

use admin::local_node::LocalNode;
use clap::Args;
use exit::Exit;
use shell::connection::ConnectOptions;

#[derive(Debug, Args)]
pub struct ImportCommand {
    #[command(flatten)]
    options: import::ImportOptions,
    /// Connection URL of the cluster; list several hosts to survive the loss of one [default: the
    /// node of --data-dir].
    #[arg(long, env = "QUORATE_URL", hide_env_values = true, help_heading = "Target")]
    url: Option<String>,
    #[command(flatten, next_help_heading = "Target")]
    node: LocalNode,
    /// Host names or addresses, separated by commas.
    #[arg(long, env = "QUORATE_HOST", help_heading = "Target")]
    host: Option<String>,
    /// Port.
    #[arg(long, env = "QUORATE_PORT", help_heading = "Target")]
    port: Option<u16>,
    /// A superuser [default: admin].
    #[arg(long, env = "QUORATE_USER", help_heading = "Target")]
    user: Option<String>,
    /// Password; prefer the environment variable.
    #[arg(long, env = "QUORATE_PASSWORD", hide_env_values = true, help_heading = "Target")]
    password: Option<String>,
    /// Database; created if missing [default: that of --url, or else the source's name].
    #[arg(long, env = "QUORATE_DATABASE", help_heading = "Target")]
    database: Option<String>,
    /// CA certificate (PEM) used to verify the cluster.
    #[arg(long, env = "QUORATE_CA_FILE", value_name = "FILE", help_heading = "Target")]
    ca_file: Option<PathBuf>,
    /// Do not verify the cluster's certificate.
    #[arg(long, conflicts_with = "ca_file", help_heading = "Target")]
    insecure: bool,
}

impl ImportCommand {
    pub async fn run(self) -> Result<(), Exit> {
        let ImportCommand { url, host, port, user, password, database, ca_file, insecure, .. } =
            self;
        let mut target = ConnectOptions {
            url,
            host,
            port,
            user,
            password,
            password_command: None,
            database,
            ca_file,
            insecure,
            application_name: None,
        };
        if target.url.is_none() && target.port.is_none() {
            // Do not fall back to the default port, which is often the source's.
            let local = match target.host.as_deref() {
                None => Some(self.node.sql_target()?),
                host => self.node.resolve(host)?,
            };
            if let Some(local) = local {
                (target.host, target.port) = (Some(local.host), Some(local.port));
                target.password = target.password.or(local.password);
                target.ca_file = target.ca_file.or(local.ca_file);
            }
        }
        import::run(self.options, target).await
    }
}
