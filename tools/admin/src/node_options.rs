//! The options that choose a command's node: `--data-dir`, or `--server` with a role.
//!
//! A flag overrides the other option's environment variable. If both options come from the same
//! kind of source, the command is refused, because a guess could change the wrong cluster.

use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use exit::{Code, Exit};
use shell::connection::{DEFAULT_DATABASE, DEFAULT_USER};

use crate::http_client::{Client, Role, ServerAddress};
use crate::local_node::LocalNode;

const HEADING: &str = "Connection";
/// The options that have no effect without `--server`.
const REMOTE_ONLY: [&str; 5] =
    ["user", "password", "password_command", "login_database", "ca_file"];

// This is not a doc comment, because clap would use one as the help text of every command that
// includes these options.
#[derive(Clone, Args)]
struct Given {
    #[command(flatten)]
    local: LocalNode,
    /// HTTP address of a node on any machine, instead of --data-dir. The port defaults to 8432.
    #[arg(long, env = "QUORATE_SERVER", hide_env_values = true, help_heading = HEADING)]
    #[arg(value_name = "HOST[:PORT]")]
    server: Option<String>,
    /// With --server: a superuser [default: admin].
    #[arg(long, env = "QUORATE_USER", value_name = "ROLE", help_heading = HEADING)]
    user: Option<String>,
    /// The role's password or token; prefer the environment variable.
    #[arg(long, env = "QUORATE_PASSWORD", hide_env_values = true, help_heading = HEADING)]
    password: Option<String>,
    /// Shell command that prints the password or token; overrides any other password.
    #[arg(long, env = "QUORATE_PASSWORD_COMMAND", hide_env_values = true)]
    #[arg(value_name = "COMMAND", help_heading = HEADING)]
    password_command: Option<String>,
    /// The database to which the role logs in [default: postgres].
    #[arg(long, env = "QUORATE_DATABASE", value_name = "NAME", help_heading = HEADING)]
    login_database: Option<String>,
    /// CA certificate (PEM) used to verify the node [default: the system's CAs].
    #[arg(long, env = "QUORATE_CA_FILE", value_name = "FILE", help_heading = HEADING)]
    ca_file: Option<PathBuf>,
}

/// The node to which a command goes.
#[derive(Clone, Debug)]
pub enum NodeOptions {
    Local(LocalNode),
    Remote(Client),
}

impl NodeOptions {
    /// A local node is looked up on every call, because it has a new token after a restart.
    pub fn client(&self) -> Result<Client, Exit> {
        match self {
            NodeOptions::Local(node) => Ok(Client::from(&node.running()?)),
            NodeOptions::Remote(client) => Ok(client.clone()),
        }
    }

    pub(crate) fn data_dir(&self) -> Option<&Path> {
        match self {
            NodeOptions::Local(node) => Some(node.path()),
            NodeOptions::Remote(_) => None,
        }
    }

    /// The local node, for a command that needs files. `advice` is the error with `--server`.
    pub(crate) fn local(&self, advice: &str) -> Result<&LocalNode, Exit> {
        match self {
            NodeOptions::Local(node) => Ok(node),
            NodeOptions::Remote(_) => Err(Exit::new(Code::Usage, advice)),
        }
    }
}

fn choose(matches: &ArgMatches, given: Given) -> Result<NodeOptions, String> {
    let (local, remote) = (matches.value_source("data_dir"), matches.value_source("server"));
    if local.is_some() && local == remote {
        return Err(
            "--data-dir and --server (or both of their variables) name a node; give only one"
                .to_owned(),
        );
    }
    let Some(server) = given.server.filter(|_| remote > local) else {
        let is_flag = |id: &&str| matches.value_source(id) == Some(ValueSource::CommandLine);
        return match REMOTE_ONLY.into_iter().find(is_flag) {
            Some(id) => Err(format!("--{} needs --server", id.replace('_', "-"))),
            None => Ok(NodeOptions::Local(given.local)),
        };
    };
    let role = Role::new(
        given.user.unwrap_or_else(|| DEFAULT_USER.to_owned()),
        given.login_database.unwrap_or_else(|| DEFAULT_DATABASE.to_owned()),
        given.password.or_else(|| std::env::var("PGPASSWORD").ok()),
        given.password_command,
    );
    // The address is parsed here, because clap's error would print a URL with its password.
    Ok(NodeOptions::Remote(Client::remote(ServerAddress::parse(&server)?, given.ca_file, role)))
}

impl FromArgMatches for NodeOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<NodeOptions, clap::Error> {
        choose(matches, Given::from_arg_matches(matches)?)
            .map_err(|message| clap::Error::raw(ErrorKind::ArgumentConflict, message + "\n"))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        NodeOptions::from_arg_matches(matches).map(|chosen| *self = chosen)
    }
}

impl Args for NodeOptions {
    fn augment_args(command: Command) -> Command {
        Given::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Given::augment_args_for_update(command)
    }
}
