//! Errors that end a benchmark. Errors of individual transactions are counted in the report
//! instead.

use shell::connection::ConnectError;

#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The options are invalid or contradictory.
    Options(String),
    /// No session could be opened.
    Connect(#[source] ConnectError),
    /// A statement outside the measured transactions failed, such as one that loads or checks the
    /// data.
    Statement { doing: &'static str, source: tokio_postgres::Error },
    /// The workload's tables are missing or were loaded with other options.
    NotInitialized(String),
    /// The checks after the run did not end in this time.
    ChecksTimedOut(std::time::Duration),
    /// The report cannot be written.
    Output(#[source] std::io::Error),
    /// The file of `--report` or `--plot` cannot be written.
    File { path: std::path::PathBuf, source: std::io::Error },
    /// A client task panicked.
    Task(String),
}

impl std::fmt::Display for BenchError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Options(message) | Self::NotInitialized(message) => formatter.write_str(message),
            Self::Connect(error) => error.fmt(formatter),
            Self::Statement { doing, source } => match source.as_db_error() {
                Some(error) => {
                    write!(formatter, "{doing}: {} ({})", error.message(), error.code().code())
                }
                None => write!(formatter, "{doing}: {source}"),
            },
            Self::ChecksTimedOut(limit) => {
                write!(formatter, "verifying: no result in {} minutes", limit.as_secs() / 60)
            }
            Self::Output(source) => write!(formatter, "could not write the report: {source}"),
            Self::File { path, source } => {
                write!(formatter, "could not write {}: {source}", path.display())
            }
            Self::Task(message) => write!(formatter, "a client ended unexpectedly: {message}"),
        }
    }
}

impl From<ConnectError> for BenchError {
    fn from(error: ConnectError) -> Self {
        Self::Connect(error)
    }
}

/// Wraps a driver error with the name of the operation that failed.
pub(crate) fn while_doing(
    doing: &'static str,
) -> impl Fn(tokio_postgres::Error) -> BenchError + Copy {
    move |source| BenchError::Statement { doing, source }
}
