//! What a command prints. [`println!`](crate::println) and [`eprintln!`](crate::eprintln) replace
//! the standard macros, which panic if they cannot write.
//!
//! If the reader closes the pipe, as `head` does, further output is dropped. The command still
//! finishes its work, and its exit code gives the result. SIGPIPE stays ignored, because it would
//! end a rollout or a restore halfway, and a server whenever a client closes its socket.

use std::fmt::Arguments;
use std::io::{self, ErrorKind, Write};
use std::sync::OnceLock;

use crate::Exit;

/// The first failure to write standard output, other than a closed pipe.
static FAILURE: OnceLock<io::Error> = OnceLock::new();

/// Prints a line to standard output.
#[macro_export]
macro_rules! println {
    () => {
        $crate::output::print(format_args!("\n"))
    };
    ($($argument:tt)+) => {
        $crate::output::print(format_args!("{}\n", format_args!($($argument)+)))
    };
}

/// Prints a line to standard error.
#[macro_export]
macro_rules! eprintln {
    ($($argument:tt)+) => {
        $crate::output::print_error(format_args!("{}\n", format_args!($($argument)+)))
    };
}

pub fn print(text: Arguments<'_>) {
    if let Err(error) = io::stdout().write_fmt(text)
        && error.kind() != ErrorKind::BrokenPipe
    {
        FAILURE.get_or_init(|| error);
    }
}

/// A failure is ignored, because there is nowhere to report it.
pub fn print_error(text: Arguments<'_>) {
    let _ = io::stderr().write_fmt(text);
}

/// Fails if output was lost that somebody wanted, as on a full disk. Call it when a command ends.
pub fn check() -> Result<(), Exit> {
    match FAILURE.get() {
        Some(error) => Err(Exit::failure(format!("could not write output: {error}"))),
        None => Ok(()),
    }
}
