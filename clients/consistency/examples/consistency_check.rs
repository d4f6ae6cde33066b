//! Runs the check standalone, with the command line of `quorate consistency`.

use std::process::ExitCode;

use clap::Parser;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    options: consistency_check::Options,
}

#[tokio::main]
async fn main() -> ExitCode {
    match consistency_check::run(&Command::parse().options).await {
        Ok(verdict) => verdict.into(),
        Err(exit) => {
            eprintln!("error: {exit}");
            exit.into()
        }
    }
}
