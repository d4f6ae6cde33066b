//! `cargo xtask bench page`: regenerates the tables of `docs/reference/benchmarks.md` from one
//! build.
//!
//! Each of the [`sections`] is the output of other benchmark commands, which run as child
//! processes. It replaces the text between the section's [`markers`]. The page is written after
//! each section, so a failure loses no earlier result.

mod markers;
mod sections;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use launch::process::output;
use launch::workspace;

use self::sections::Section;
use crate::disk::temporary_folder;
use crate::servers::postgres_16;

const PAGE: &str = "docs/reference/benchmarks.md";

#[derive(Args)]
pub struct Options {
    /// Only these sections, such as counts,everyday; an unknown name lists them all.
    #[arg(long, value_delimiter = ',', value_name = "SECTION")]
    only: Vec<String>,
    /// The quorate binary [default: a new release build].
    #[arg(long, env = "QUORATE_BIN")]
    quorate: Option<PathBuf>,
    /// The commit from which that binary was built [default: the page names the checkout's commit].
    #[arg(long, requires = "quorate")]
    commit: Option<String>,
    /// Folder with PostgreSQL 16's programs [default: installed by tests/setup].
    #[arg(long, env = "PG16_BIN")]
    pg_bin: Option<PathBuf>,
    /// Directory for all data; must be on a real disk.
    #[arg(long)]
    folder: Option<PathBuf>,
}

pub fn run(options: &Options) -> Result<(), String> {
    let chosen = sections::choose(&options.only)?;
    let page = workspace::root().join(PAGE);
    // Check the markers first, because the benchmarks take hours.
    let text = read(&page)?;
    for section in &chosen {
        markers::replace(&text, section.name, "")?;
    }

    let build = describe_build(options)?;
    let postgres = options.pg_bin.clone().map_or_else(postgres_16, Ok)?;
    let built = options.quorate.clone().map_or_else(workspace::release_program, Ok)?;
    // The benchmarks run a copy of the binary, so that a later build does not affect them.
    let temporary = temporary_folder(options.folder.as_deref())?;
    let folder = std::path::absolute(temporary.path()).map_err(|error| error.to_string())?;
    let program = folder.join("quorate");
    fs::copy(&built, &program).map_err(|error| format!("{}: {error}", built.display()))?;
    let runner = Runner { program, postgres, folder, build };

    let mut failures = Vec::new();
    for section in chosen {
        if let Some(body) = runner.measure(section, &mut failures)? {
            // Read the page again, because its prose may have been edited in the meantime.
            let text = markers::replace(&read(&page)?, section.name, &body)?;
            fs::write(&page, text).map_err(|error| format!("{PAGE}: {error}"))?;
            eprintln!("updated the section {} of {PAGE}", section.name);
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

fn read(page: &Path) -> Result<String, String> {
    fs::read_to_string(page).map_err(|error| format!("{PAGE}: {error}"))
}

/// Names the measured binary and its commit, to follow the words "Measured with".
fn describe_build(options: &Options) -> Result<String, String> {
    if let Some(commit) = &options.commit {
        return Ok(format!("a build of commit {commit}"));
    }
    let git = |arguments: &[&str]| {
        output(Command::new("git").args(arguments).current_dir(workspace::root()), "git")
    };
    let commit = git(&["rev-parse", "--short", "HEAD"])?;
    let changes = git(&["status", "--porcelain", "--", ".", ":!*.md"])?;
    let changes = if changes.is_empty() { "" } else { " and uncommitted changes" };
    Ok(match options.quorate {
        Some(_) => format!("an existing binary, in a checkout of commit {commit}{changes}"),
        None => format!("a release build of commit {commit}{changes}"),
    })
}

/// Runs benchmark commands, all with the same programs.
struct Runner {
    program: PathBuf,
    postgres: PathBuf,
    folder: PathBuf,
    build: String,
}

impl Runner {
    /// Runs the commands of `section`, and returns the text for its markers. Returns `None` if a
    /// command printed no report. Each command that fails is added to `failures`.
    fn measure(
        &self,
        section: &Section,
        failures: &mut Vec<String>,
    ) -> Result<Option<String>, String> {
        let this = std::env::current_exe().map_err(|error| format!("this program: {error}"))?;
        let mut parts = Vec::new();
        for arguments in section.commands {
            eprintln!("\n── cargo xtask bench {arguments}");
            let mut command = Command::new(&this);
            command.args(arguments.split_whitespace()).arg("--folder").arg(&self.folder);
            command.env("QUORATE_BIN", &self.program);
            command.env("PG_BIN", &self.postgres).env("PG16_BIN", &self.postgres);
            let ended = command.stderr(Stdio::inherit()).output();
            let ended = ended.map_err(|error| format!("{}: {error}", this.display()))?;
            if !ended.status.success() {
                failures.push(format!("{}: `{arguments}` failed ({})", section.name, ended.status));
            }
            // A command prints its report only if it has measured everything. It may still fail
            // afterwards, as `backup` does if a figure is outside its limit.
            let report = String::from_utf8_lossy(&ended.stdout);
            if report.trim().is_empty() {
                return Ok(None);
            }
            parts.push(part(arguments, &report));
        }
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        parts.push(format!("Measured with {}, on {cores} cores.", self.build));
        Ok(Some(parts.join("\n\n")))
    }
}

/// A command and its report, as Markdown.
fn part(arguments: &str, report: &str) -> String {
    format!("```sh\ncargo xtask bench {arguments}\n```\n\n{}", report.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_page_has_the_markers_of_every_section() {
        let text = read(&workspace::root().join(PAGE)).expect("the page exists");
        for section in sections::SECTIONS {
            assert_eq!(markers::replace(&text, section.name, "").err(), None);
        }
    }

    #[test]
    fn benchmark_page_shows_each_report_below_its_command() {
        assert_eq!(part("counts", "| a |\n"), "```sh\ncargo xtask bench counts\n```\n\n| a |");
    }
}
