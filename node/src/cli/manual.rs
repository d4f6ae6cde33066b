//! `quorate completions` and `quorate man`: generated from the definition of the command line.

use std::path::Path;

use clap_complete::Shell;
use exit::Exit;

use super::config;

pub fn print_completions(shell: Shell) {
    // Generate into a buffer, because clap_complete panics if its output is closed.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut config::command(), "quorate", &mut script);
    exit::output::print(format_args!("{}", String::from_utf8_lossy(&script)));
}

pub fn write_pages(directory: &Path) -> Result<(), Exit> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(config::command(), directory))
        .map_err(|error| Exit::failure(format!("could not write {}: {error}", directory.display())))
}
