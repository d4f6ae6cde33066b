//! The interactive SQL shell: `quorate sql`.
//!
//! ```text
//!   terminal, editor ───────┐
//!   files, -c, stdin ───────┼─> splitter ─> runner ─> response ─> session ─> server
//!                           │                            └─> render, report
//!                           └─> backslash commands (commands, describe)
//! ```
//!
//! Statements are sent one at a time in the simple protocol, so values arrive in the server's text
//! format. The shell never retries a statement. After a lost connection it opens a new session, and
//! the user must find out whether the last statement took effect.
//!
//! Exit codes: 0 on success; 1 after an SQL error in a command, a file or piped input, which stops
//! there as psql does with `ON_ERROR_STOP`; 2 if the connection failed or was lost; 130 after an
//! interrupt while reading input.

mod commands;
pub mod connection;
mod copy;
mod describe;
mod driver;
mod editor;
mod input;
mod interactive;
mod line_source;
pub mod password_command;
mod render;
mod report;
mod response;
mod runner;
mod session;
pub mod splitter;
mod target;
mod transport;
mod wanted;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use crate::connection::ConnectOptions;
pub use crate::render::OutputFormat;
use crate::report::Colour;
use crate::runner::{Flow, Runner};
pub use crate::target::is_token;

pub const EXIT_SUCCESS: i32 = 0;
/// A statement failed.
pub const EXIT_SQL_ERROR: i32 = 1;
/// The connection failed or was lost.
pub const EXIT_CONNECTION: i32 = 2;
/// The user pressed Ctrl-C while the shell was reading input.
pub const EXIT_INTERRUPTED: i32 = 130;

/// The options of `quorate sql`.
#[derive(Clone, Debug, Default)]
pub struct ShellOptions {
    /// The fields from `url` to `insecure` mean the same as in [`ConnectOptions`].
    pub url: Option<String>,
    pub host: Option<String>,
    pub port: Option<u16>,
    pub user: Option<String>,
    pub password: Option<String>,
    pub password_command: Option<String>,
    pub database: Option<String>,
    pub ca_file: Option<PathBuf>,
    pub insecure: bool,
    /// Statements or backslash commands to run before `files`. The shell exits after running both.
    pub commands: Vec<String>,
    /// Files to run; `-` is standard input.
    pub files: Vec<PathBuf>,
    pub format: OutputFormat,
    /// No welcome line and no command tags.
    pub quiet: bool,
    /// Extra backslash commands, such as those of `quorate demo`.
    pub more: Option<More>,
}

/// Backslash commands that the embedding program provides.
#[derive(Clone)]
pub struct More(pub Arc<dyn MoreCommands>);

impl std::fmt::Debug for More {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("More")
    }
}

/// A command's output or error message; `None` if there is no such command.
pub type Answer<'a> = Pin<Box<dyn Future<Output = Option<Result<String, String>>> + Send + 'a>>;

/// Additional backslash commands that the program embedding the shell provides. Passed to the shell
/// as [`More`].
pub trait MoreCommands: Send + Sync {
    /// Runs a command. `command` includes the backslash, and `argument` is the rest of the line.
    fn run<'a>(&'a self, command: &'a str, argument: &'a str) -> Answer<'a>;

    /// Called before each statement. If the session should move to another server, returns that
    /// server, which must be on the same host.
    fn take_move(&self) -> Pin<Box<dyn Future<Output = Option<Move>> + Send + '_>>;
}

/// A server on the same host to which the session should move. See [`MoreCommands::take_move`].
pub struct Move {
    pub port: u16,
    /// The server's name in messages to the user.
    pub name: String,
}

/// An error that ends the shell. SQL errors and lost connections are reported through exit codes
/// instead.
#[derive(Debug, thiserror::Error)]
pub enum ShellError {
    /// The options are invalid.
    #[error("{0}")]
    Options(String),
    #[error("{name}: {source}")]
    Input { name: String, source: std::io::Error },
    #[error("could not write output: {0}")]
    Output(#[from] std::io::Error),
    #[error("terminal: {0}")]
    Terminal(String),
}

/// Runs the shell to its end and returns the exit code. Needs a tokio runtime with I/O and time.
pub async fn run(options: ShellOptions) -> Result<i32, ShellError> {
    match run_to_end(options).await {
        // The reader closed the pipe, as in `quorate sql ... | head`.
        Err(ShellError::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            Ok(EXIT_SUCCESS)
        }
        outcome => outcome,
    }
}

async fn run_to_end(options: ShellOptions) -> Result<i32, ShellError> {
    let has_work = !options.commands.is_empty() || !options.files.is_empty();
    let is_interactive = !has_work && std::io::stdin().is_terminal();
    let connect = ConnectOptions {
        url: options.url,
        host: options.host,
        port: options.port,
        user: options.user,
        password: options.password.or_else(|| std::env::var("PGPASSWORD").ok()),
        password_command: options.password_command,
        database: options.database,
        ca_file: options.ca_file,
        insecure: options.insecure,
        application_name: Some("quorate sql".to_owned()),
    };
    let colour = if std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()) {
        Colour::On
    } else {
        Colour::Off
    };
    let connected =
        Runner::connect(connect, options.format, options.quiet, is_interactive, colour).await?;
    let Some(mut runner) = connected else { return Ok(EXIT_CONNECTION) };
    runner.more = options.more;
    let flow = run_input(&mut runner, &options.commands, &options.files).await?;
    runner.session.close().await;
    Ok(match flow {
        Flow::Continue => EXIT_SUCCESS,
        Flow::Stop(code) => code,
    })
}

/// Runs the commands and then the files. Without either, reads the terminal or standard input.
async fn run_input(
    runner: &mut Runner,
    commands: &[String],
    files: &[PathBuf],
) -> Result<Flow, ShellError> {
    if runner.is_interactive {
        return interactive::run(runner).await;
    }
    if commands.is_empty() && files.is_empty() {
        return input::run_standard_input(runner).await;
    }
    for command in commands {
        if let stop @ Flow::Stop(_) = runner.run_text(command).await? {
            return Ok(stop);
        }
    }
    for file in files {
        if let stop @ Flow::Stop(_) = input::run_file(runner, file).await? {
            return Ok(stop);
        }
    }
    Ok(Flow::Continue)
}
