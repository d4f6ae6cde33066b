//! Writes the figures of all steps into the README and the manual. There are two kinds of places:
//!
//! ```text
//! | what was measured <!-- figure NAME --> | result | command, if the row has it |
//!
//! <!-- begin NAME -->
//! a command and its whole report
//! <!-- end NAME -->
//! ```
//!
//! The section `build` of each page names the build and the machine. The figures of a failed step
//! are replaced with that fact.

use std::fs;
use std::path::PathBuf;

use super::pattern;
use super::steps::Step;
use crate::runner::failed;

const PAGES: [&str; 3] =
    ["README.md", "docs/internals/evidence.md", "docs/reference/benchmarks.md"];
const FAILED: &str = "**failed**";
const BUILD: &str = "build";

/// Pairs of a [`pattern`] and a template.
pub type Parts = &'static [(&'static str, &'static str)];

/// A figure, by the name of its markers.
pub enum Figure {
    /// A table row. Without parts, its result is "passed".
    Row(&'static str, Parts),
    /// The command's whole stdout, which is Markdown.
    Report(&'static str),
}

impl Figure {
    /// Reads the figure from the stdout of its step.
    pub fn read(&self, report: &str) -> Option<String> {
        match self {
            Figure::Row(_, []) => Some("passed".to_owned()),
            Figure::Row(_, parts) => {
                let parts = parts.iter().map(|(found, shown)| pattern::read(report, found, shown));
                Some(parts.collect::<Option<Vec<_>>>()?.join("; "))
            }
            Figure::Report(_) => Some(report.trim().to_owned()).filter(|text| !text.is_empty()),
        }
    }

    fn marker(&self) -> String {
        match self {
            Figure::Row(name, _) => format!("figure {name}"),
            Figure::Report(name) => format!("begin {name}"),
        }
    }

    /// Returns `None` if the page has no place for this figure.
    fn replace(&self, page: &str, result: &str, command: &str) -> Option<String> {
        match self {
            Figure::Row(name, _) => replace_rows(page, name, [result, &format!("`{command}`")]),
            Figure::Report(name) => {
                replace_section(page, name, &format!("```sh\n{command}\n```\n\n{result}"))
            }
        }
    }
}

pub struct Pages {
    root: PathBuf,
}

impl Pages {
    pub fn new(root: PathBuf) -> Pages {
        Pages { root }
    }

    /// Checks that every figure has a place, and that no place would keep an earlier figure.
    pub fn check<'a>(&self, steps: impl IntoIterator<Item = &'a Step>) -> Result<(), String> {
        let mut figures: Vec<&Figure> = steps.into_iter().flat_map(|step| step.figures).collect();
        figures.push(&Figure::Report(BUILD));
        let mut unplaced = figures.clone();
        for page in PAGES {
            let path = self.root.join(page);
            let text = fs::read_to_string(&path).map_err(failed(&path))?;
            replace_section(&text, BUILD, "").ok_or(format!("{page} does not name its build"))?;
            unplaced.retain(|figure| figure.replace(&text, "", "").is_none());
            for (marker, _) in text.split("<!-- ").filter_map(|rest| rest.split_once(" -->")) {
                let is_place = marker.starts_with("figure ") || marker.starts_with("begin ");
                if is_place && figures.iter().all(|figure| figure.marker() != marker) {
                    return Err(format!("no step writes `{marker}` in {page}"));
                }
            }
        }
        unplaced.first().map_or(Ok(()), |figure| Err(format!("no page has `{}`", figure.marker())))
    }

    /// Writes the figures of each step, which are `None` if the step has failed.
    pub fn write(&self, build: &str, steps: &[(&Step, Option<Vec<String>>)]) -> Result<(), String> {
        for path in PAGES.map(|page| self.root.join(page)) {
            let text = fs::read_to_string(&path).map_err(failed(&path))?;
            let build = format!("Measured with Quorate {build}.");
            let mut text = replace_section(&text, BUILD, &build).unwrap_or(text);
            for (step, results) in steps {
                for (index, figure) in step.figures.iter().enumerate() {
                    let result = results.as_ref().map_or(FAILED, |results| &results[index]);
                    text = figure.replace(&text, result, step.command).unwrap_or(text);
                }
            }
            fs::write(&path, text).map_err(failed(&path))?;
        }
        Ok(())
    }
}

/// Replaces the cells after the marker in each row that has it. A row keeps its number of cells.
/// Returns `None` if there is no such row.
fn replace_rows(page: &str, name: &str, cells: [&str; 2]) -> Option<String> {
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

/// Replaces the text of every section with this name. Returns `None` if there is none, or it does not end.
fn replace_section(page: &str, name: &str, body: &str) -> Option<String> {
    let (begin, end) = (format!("<!-- begin {name} -->\n"), format!("<!-- end {name} -->"));
    let (before, rest) = page.split_once(&begin)?;
    let (old, after) = rest.split_once(&end)?;
    let after = match after.contains(&begin) {
        true => replace_section(after, name, body)?,
        false => after.to_owned(),
    };
    // The blank lines keep a marker from becoming part of a table or paragraph.
    (!old.contains("<!-- ")).then(|| format!("{before}{begin}\n{body}\n\n{end}{after}"))
}

#[cfg(test)]
pub mod tests {
    use std::path::Path;

    use super::super::steps::{self, PHASES, step};
    use super::*;

    pub const PAGE: &str = "<!-- begin build -->\nold\n<!-- end build -->\n\
        | a <!-- figure row --> | old | `old` |\n| a <!-- figure row --> | old |\n\
        <!-- begin all -->\nold\n<!-- end all -->\nProse\n";
    const STEP: Step =
        step("step", 1, "new").gives(&[Figure::Row("row", &[]), Figure::Report("all")]);

    pub fn pages_in(folder: &Path) -> Pages {
        for path in PAGES.map(|page| folder.join(page)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, PAGE).unwrap();
        }
        Pages::new(folder.to_owned())
    }

    pub fn page_in(folder: &Path) -> String {
        fs::read_to_string(folder.join(PAGES[1])).unwrap()
    }

    /// The page after writing twice.
    fn written(results: Option<Vec<String>>) -> String {
        let folder = tempfile::tempdir().unwrap();
        let (pages, steps) = (pages_in(folder.path()), [(&STEP, results)]);
        (0..2).for_each(|_| pages.write("1.0 (abc)", &steps).unwrap());
        page_in(folder.path())
    }

    #[test]
    fn passed_step_replaces_its_figures_and_the_page_names_the_build_once() {
        let expected = "<!-- begin build -->\n\nMeasured with Quorate 1.0 (abc).\n\n\
            <!-- end build -->\n\
            | a <!-- figure row --> | 7 good | `new` |\n| a <!-- figure row --> | 7 good |\n\
            <!-- begin all -->\n\n```sh\nnew\n```\n\n7 seeds\n\n<!-- end all -->\nProse\n";
        assert_eq!(written(Some(vec!["7 good".into(), "7 seeds".into()])), expected);
    }

    #[test]
    fn failed_step_leaves_no_earlier_figure() {
        let page = written(None);
        assert_eq!(page.matches(FAILED).count(), 3, "{page}");
        assert!(!page.contains("old"), "{page}");
    }

    #[test]
    fn section_without_its_own_end_marker_is_not_replaced() {
        assert_eq!(replace_section("<!-- begin a -->\n", "a", ""), None);
        let nested = "<!-- begin a -->\n<!-- begin b -->\n<!-- end a -->";
        assert_eq!(replace_section(nested, "a", ""), None);
    }

    #[test]
    fn figure_without_a_place_and_place_without_a_step_are_errors() {
        let folder = tempfile::tempdir().unwrap();
        let pages = pages_in(folder.path());
        assert_eq!(pages.check([&STEP]), Ok(()));
        assert_eq!(pages.check([]), Err("no step writes `figure row` in README.md".into()));
        let other = STEP.gives(&[Figure::Report("other")]);
        assert_eq!(pages.check([&STEP, &other]), Err("no page has `begin other`".into()));
    }

    #[test]
    fn manual_has_exactly_the_figures_of_the_release_check() {
        assert_eq!(Pages::new(launch::workspace::root()).check(steps::all(PHASES)), Ok(()));
    }
}
