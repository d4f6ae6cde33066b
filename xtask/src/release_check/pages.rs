//! Writes the figures of a step into the README and the manual. There are two kinds of places:
//!
//! ```text
//! | what was measured <!-- figure NAME --> | result | build and length | command, if the row has it |
//!
//! <!-- begin NAME -->
//! a command, its whole report, and the build
//! <!-- end NAME -->
//! ```
//!
//! Each place names the build that it describes. So the figures of a step that has not run stay
//! those of an earlier build, and say so. A failed run replaces the figures that it would have
//! measured with that fact.

use std::fs;
use std::path::PathBuf;

use super::state::Run;
use super::steps::{Figure, Step};
use super::{failed, pattern};

const PAGES: [&str; 3] =
    ["README.md", "docs/internals/evidence.md", "docs/reference/benchmarks.md"];
const FAILED: &str = "**failed**";

pub struct Pages {
    root: PathBuf,
}

impl Pages {
    pub fn new(root: PathBuf) -> Pages {
        Pages { root }
    }

    /// Checks that every figure has a place, before hours are spent on measuring it.
    pub fn check(&self, steps: &[Step]) -> Result<(), String> {
        let pages = PAGES.map(|page| self.root.join(page));
        let texts = pages.iter().map(|path| fs::read_to_string(path).map_err(failed(path)));
        let texts = texts.collect::<Result<Vec<_>, _>>()?;
        for figure in steps.iter().flat_map(|step| step.figures) {
            let has_place = |text: &String| match figure {
                Figure::Row(name, _) => replace_rows(text, name, ["", "", ""]).is_some(),
                Figure::Report(name) => replace_section(text, name, "").is_some(),
            };
            if !texts.iter().any(has_place) {
                let (Figure::Row(name, _) | Figure::Report(name)) = figure;
                return Err(format!("none of {} has a marker for {name}", PAGES.join(", ")));
            }
        }
        Ok(())
    }

    /// Writes the figures of `run`, whose stdout is `report`. If a run has passed but its report
    /// lacks a figure, the pages call it failed, and this function returns an error.
    pub fn write(&self, step: &Step, run: &Run, build: &str, report: &str) -> Result<(), String> {
        let results: Option<Vec<String>> =
            step.figures.iter().map(|figure| read(figure, report)).collect();
        let results = results.filter(|_| run.has_passed);
        let is_full = run.command == step.full;
        let outcome = match results {
            None if run.has_passed => Err("its output lacks the expected figures".to_owned()),
            _ => Ok(()),
        };
        if !is_full && !step.is_short_measured {
            return outcome;
        }
        let length = if is_full { "" } else { "short run of " };
        let origin = format!("{build}, {length}{} on {} cores", duration(run.seconds), run.cores);
        let command = &run.command;
        for path in PAGES.map(|page| self.root.join(page)) {
            let before = fs::read_to_string(&path).map_err(failed(&path))?;
            let mut text = before.clone();
            for (index, figure) in step.figures.iter().enumerate() {
                let result = results.as_ref().map_or(FAILED, |results| &results[index]);
                let replaced = match figure {
                    Figure::Row(name, _) => {
                        replace_rows(&text, name, [result, &origin, &format!("`{command}`")])
                    }
                    Figure::Report(name) => {
                        let body = format!("```sh\n{command}\n```\n\n{result}\n\nBuild {origin}.");
                        replace_section(&text, name, &body)
                    }
                };
                text = replaced.unwrap_or(text);
            }
            if text != before {
                fs::write(&path, text).map_err(failed(&path))?;
            }
        }
        outcome
    }
}

fn read(figure: &Figure, report: &str) -> Option<String> {
    match figure {
        Figure::Row(_, []) => Some("passed".to_owned()),
        Figure::Row(_, parts) => {
            let parts = parts.iter().map(|(found, shown)| pattern::read(report, found, shown));
            Some(parts.collect::<Option<Vec<_>>>()?.join("; "))
        }
        Figure::Report(_) => Some(report.trim().to_owned()).filter(|text| !text.is_empty()),
    }
}

fn duration(seconds: u64) -> String {
    if seconds < 180 { format!("{seconds} s") } else { format!("{} min", (seconds + 30) / 60) }
}

/// Replaces the cells after the marker in each row that has it. A row keeps its number of cells.
/// Returns `None` if there is no such row.
fn replace_rows(page: &str, name: &str, cells: [&str; 3]) -> Option<String> {
    let marker = format!("<!-- figure {name} --> |");
    let replace = |line: &str| match line.split_once(&marker) {
        Some((before, after)) => {
            let cells = cells.iter().take(after.matches('|').count());
            let cells: String = cells.flat_map(|cell| [" ", cell, " |"]).collect();
            format!("{before}{marker}{cells}\n")
        }
        None => line.to_owned(),
    };
    page.contains(&marker).then(|| page.split_inclusive('\n').map(replace).collect())
}

/// Replaces the text between the markers of a section. Returns `None` if one is missing.
fn replace_section(page: &str, name: &str, body: &str) -> Option<String> {
    let (begin, end) = (format!("<!-- begin {name} -->\n"), format!("<!-- end {name} -->"));
    let (before, rest) = page.split_once(&begin)?;
    let (old, after) = rest.split_once(&end)?;
    // The blank lines keep a marker from becoming part of a table or paragraph.
    (!old.contains("<!-- ")).then(|| format!("{before}{begin}\n{body}\n\n{end}{after}"))
}

#[cfg(test)]
pub mod tests {
    use std::path::Path;

    use super::super::steps::{Kind, STEPS};
    use super::*;

    const PAGE: &str = "Prose\n| a <!-- figure row --> | 1 seed | 0.3.0 | `old` |\n\
        | a <!-- figure row --> | 1 seed | 0.3.0 |\n| b <!-- figure row-2 --> | 2 seeds | 0.3.0 |\n\
        <!-- begin all -->\nold\n<!-- end all -->\nProse\n";
    const STEP: Step = Step {
        name: "step",
        kind: Kind::Alone,
        full: "long",
        short: "brief",
        is_short_measured: true,
        figures: &[Figure::Row("row", &[("{} seeds", "{0} good")]), Figure::Report("all")],
    };

    pub fn pages_in(folder: &Path) -> Pages {
        for path in PAGES.map(|page| folder.join(page)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, PAGE).unwrap();
        }
        Pages::new(folder.to_owned())
    }

    fn run(command: &str) -> Run {
        let (command, source) = (command.to_owned(), String::new());
        Run { command, has_passed: true, seconds: 600, cores: 2, source }
    }

    /// The result of writing twice, and the page afterwards.
    fn written(step: &Step, run: &Run, report: &str) -> (Result<(), String>, String) {
        let folder = tempfile::tempdir().unwrap();
        let pages = pages_in(folder.path());
        let result = pages.write(step, run, "0.4.0 (abc)", report);
        assert_eq!(pages.write(step, run, "0.4.0 (abc)", report), result);
        (result, fs::read_to_string(folder.path().join(PAGES[1])).unwrap())
    }

    #[test]
    fn passed_step_replaces_its_own_figures_and_names_the_build_and_length() {
        let origin = "0.4.0 (abc), short run of 10 min on 2 cores";
        let expected = format!(
            "Prose\n| a <!-- figure row --> | 7 good | {origin} | `brief` |\n\
             | a <!-- figure row --> | 7 good | {origin} |\n\
             | b <!-- figure row-2 --> | 2 seeds | 0.3.0 |\n\
             <!-- begin all -->\n\n```sh\nbrief\n```\n\n7 seeds\n\nBuild {origin}.\n\n\
             <!-- end all -->\nProse\n"
        );
        assert_eq!(written(&STEP, &run("brief"), "7 seeds\n"), (Ok(()), expected));
    }

    #[test]
    fn failed_step_and_unreadable_report_leave_no_figure() {
        let failure = Run { has_passed: false, ..run("long") };
        let (_, page) = written(&STEP, &failure, "7 seeds");
        assert_eq!(page.matches(FAILED).count(), 3, "{page}");
        assert!(!page.contains('7') && !page.contains("1 seed"), "{page}");
        let (result, unreadable) = written(&STEP, &run("long"), "7 rounds");
        assert!(result.is_err());
        assert_eq!(unreadable, page);
    }

    #[test]
    fn short_run_of_a_benchmark_of_large_data_keeps_the_earlier_figures() {
        let step = Step { is_short_measured: false, ..STEP };
        assert_eq!(written(&step, &run("brief"), "7 seeds"), (Ok(()), PAGE.to_owned()));
        let failure = Run { has_passed: false, ..run("brief") };
        assert_eq!(written(&step, &failure, "").1, PAGE);
        assert!(
            written(&step, &run("long"), "7 seeds").1.contains("| 7 good | 0.4.0 (abc), 10 min")
        );
    }

    #[test]
    fn section_without_its_own_end_marker_is_not_replaced() {
        assert_eq!(replace_section("<!-- begin a -->\n", "a", ""), None);
        let nested = "<!-- begin a -->\n<!-- begin b -->\n<!-- end a -->";
        assert_eq!(replace_section(nested, "a", ""), None);
    }

    #[test]
    fn manual_has_a_place_for_every_figure_of_the_release_check() {
        let pages = Pages::new(launch::workspace::root());
        assert_eq!(pages.check(STEPS), Ok(()));
        assert!(pages.check(&[STEP]).is_err());
    }
}
