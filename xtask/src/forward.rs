//! Passes a command line on to the program that implements the command.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use launch::workspace::{debug_program, release_program, test_program};

// Arguments that `xtask` passes on to another program without parsing them, including `--help`.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Forwarded {
    /// Options of the command; its --help lists them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

impl Forwarded {
    pub fn asks_for_help(&self) -> bool {
        self.arguments.iter().any(|argument| argument == "--help" || argument == "-h")
    }

    /// Replaces this process with `program`, so that signals go directly to `program` and the exit
    /// code is that of `program`. Returns only on failure.
    pub fn exec(&self, program: &mut Command) -> Result<(), String> {
        let error = program.args(&self.arguments).exec();
        Err(format!("could not run {}: {error}", program.get_program().display()))
    }
}

pub fn to_demo(forwarded: &Forwarded) -> Result<(), String> {
    forwarded.exec(Command::new(debug_program()?).arg("demo"))
}

pub fn to_differential(command: &str, forwarded: &Forwarded) -> Result<(), String> {
    forwarded.exec(Command::new(test_program("differential", &[])?).arg(command))
}

/// Runs the program of `tests/shapes` on `QUORATE_BIN`, or else on a release build.
pub fn to_shapes(forwarded: &Forwarded) -> Result<(), String> {
    let mut shapes = Command::new(test_program("shapes", &[])?);
    if std::env::var_os("QUORATE_BIN").is_none() && !forwarded.asks_for_help() {
        shapes.env("QUORATE_BIN", release_program()?);
    }
    forwarded.exec(&mut shapes)
}
