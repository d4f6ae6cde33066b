//! The folder of stored answers: reading it, finding stale answers and rewriting them.

use std::fs;
use std::path::{Path, PathBuf};

use super::answer_file::{AnswerFile, Entry};
use super::canonical::{Response, has_result_set};
use super::corpus::{self, Script};
use super::runner::Reference;

const UPDATE_COMMAND: &str = "cargo xtask diff-postgres --update-answers";
const MAJOR_VERSION: &str = "16";
/// The maximum number of lines that are shown of a changed answer.
const MOST_LINES_SHOWN: usize = 4;

/// `answers/AREA/NAME.txt` holds the answers to `corpus/AREA/NAME.sql`.
pub struct Answers {
    corpus: PathBuf,
    answers: PathBuf,
}

impl Answers {
    pub fn in_folder(folder: &Path) -> Answers {
        Answers { corpus: folder.join("corpus"), answers: folder.join("answers") }
    }

    /// Reads the stored answers, indexed by file and statement. Fails if the statements for which
    /// they were recorded differ from those in `scripts`.
    pub fn read(&self, scripts: &[Script]) -> Result<Vec<Vec<Response>>, String> {
        let mut problems = Vec::new();
        let mut responses = Vec::new();
        for script in scripts {
            match self.read_file(script) {
                Ok(file) => {
                    responses.push(file.entries.into_iter().map(|entry| entry.response).collect())
                }
                Err(problem) => problems.push(problem),
            }
        }
        self.fail_if_stale(problems)?;
        Ok(responses)
    }

    /// Fails if the stored answers differ from PostgreSQL's `current` answers. The PostgreSQL
    /// version that each file records is not compared.
    pub fn check(&self, scripts: &[Script], current: &Reference) -> Result<(), String> {
        let problems = scripts.iter().zip(&current.responses).filter_map(|(script, responses)| {
            self.check_file(script, responses, &current.version).err()
        });
        self.fail_if_stale(problems.collect())
    }

    /// Rewrites the outdated answer files, and removes the answer files whose corpus file no longer
    /// exists. Returns how many files changed.
    pub fn update(&self, scripts: &[Script], current: &Reference) -> Result<usize, String> {
        let version = &current.version;
        if version.split('.').next() != Some(MAJOR_VERSION) {
            return Err(format!(
                "answers must come from PostgreSQL {MAJOR_VERSION}, not {version}"
            ));
        }
        let mut changed = 0;
        for (script, responses) in scripts.iter().zip(&current.responses) {
            // Leave an up-to-date file untouched, including its version line. After a minor
            // PostgreSQL release, the diff then shows only the answers that changed.
            if self.check_file(script, responses, version).is_ok() {
                continue;
            }
            let file = AnswerFile { version: version.clone(), entries: entries(script, responses) };
            let path = self.path(script);
            fs::create_dir_all(self.answers.join(&script.area))
                .and_then(|()| fs::write(&path, file.to_text()))
                .map_err(|error| format!("{}: {error}", path.display()))?;
            changed += 1;
        }
        for path in self.orphans()? {
            fs::remove_file(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            changed += 1;
        }
        Ok(changed)
    }

    fn path(&self, script: &Script) -> PathBuf {
        self.answers.join(&script.area).join(format!("{}.txt", script.name))
    }

    fn read_file(&self, script: &Script) -> Result<AnswerFile, String> {
        let path = self.path(script);
        let text =
            fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let file =
            AnswerFile::parse(&text).map_err(|error| format!("{}:{error}", path.display()))?;
        for (index, statement) in script.statements.iter().enumerate() {
            let is_answered =
                file.entries.get(index).is_some_and(|Entry { sql, stdin, response }| {
                    let needs_binary = has_result_set(&response.text) && statement.is_repeatable();
                    *sql == statement.sql
                        && *stdin == statement.copy
                        && response.binary.is_some() == needs_binary
                });
            if !is_answered {
                return Err(format!(
                    "{}:{}: no stored answer to: {}",
                    script.path(),
                    statement.line,
                    statement.sql
                ));
            }
        }
        match file.entries.get(script.statements.len()) {
            Some(extra) => Err(format!("{}: not in the corpus: {}", path.display(), extra.sql)),
            None => Ok(file),
        }
    }

    fn check_file(
        &self,
        script: &Script,
        responses: &[Response],
        version: &str,
    ) -> Result<(), String> {
        let stored = self.read_file(script)?;
        let current = entries(script, responses);
        let mut changed =
            (0..current.len()).filter(|&index| stored.entries[index] != current[index]);
        let Some(first) = changed.next() else { return Ok(()) };
        let statement = &script.statements[first];
        let (old, new) = (stored.entries[first].to_text(), current[first].to_text());
        let mut problem = format!(
            "{}:{}: {}\n    stored, from PostgreSQL {}:{}\n    current, from PostgreSQL {version}:{}",
            script.path(),
            statement.line,
            statement.sql,
            stored.version,
            differing_lines(&old, &new),
            differing_lines(&new, &old),
        );
        let more = changed.count();
        if more > 0 {
            problem.push_str(&format!("\n    and {more} more in this file"));
        }
        if stored.version != version {
            problem.push_str("\n    The releases differ; keep the answers of the newer one.");
        }
        Err(problem)
    }

    /// Answer files without a corpus file.
    fn orphans(&self) -> Result<Vec<PathBuf>, String> {
        let mut orphans = Vec::new();
        if !self.answers.exists() {
            return Ok(orphans);
        }
        for area in corpus::names(&self.answers)? {
            for file in corpus::names(&self.answers.join(&area))? {
                let Some(name) = file.strip_suffix(".txt") else { continue };
                if !self.corpus.join(&area).join(format!("{name}.sql")).exists() {
                    orphans.push(self.answers.join(&area).join(&file));
                }
            }
        }
        Ok(orphans)
    }

    fn fail_if_stale(&self, mut problems: Vec<String>) -> Result<(), String> {
        problems.extend(
            self.orphans()?.iter().map(|path| format!("{}: no corpus file", path.display())),
        );
        if problems.is_empty() {
            return Ok(());
        }
        Err(format!(
            "the stored answers are stale:\n{}\nRefresh them with `{UPDATE_COMMAND}`, which starts \
             PostgreSQL {MAJOR_VERSION}, and review the diff.",
            problems.join("\n")
        ))
    }
}

fn entries(script: &Script, responses: &[Response]) -> Vec<Entry> {
    let pairs = script.statements.iter().zip(responses);
    let entries = pairs.map(|(statement, response)| Entry {
        sql: statement.sql.clone(),
        stdin: statement.copy.clone(),
        response: response.clone(),
    });
    entries.collect()
}

/// Compares two texts line by line, and returns the first few lines of `text` that differ from
/// `other`. Each line is indented for display.
fn differing_lines(text: &str, other: &str) -> String {
    let mut others = other.lines();
    let lines = text.lines().filter(|line| others.next() != Some(line));
    lines.take(MOST_LINES_SHOWN).map(|line| format!("\n        {line}")).collect()
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::wire::{Answer, Column};

    const CORPUS: &str = "select 1;\ncopy t from stdin;\n1\n\\.\n";

    fn scripts(text: &str) -> Vec<Script> {
        let statements = corpus::parse(text).unwrap();
        vec![Script { area: "area".to_owned(), name: "file".to_owned(), statements }]
    }

    /// Builds fake PostgreSQL answers to the statements in `CORPUS`. The query among them returns
    /// `value`.
    fn reference(version: &str, value: &str) -> Reference {
        let rows = vec![vec![Some(value.as_bytes().to_vec())]];
        let columns = vec![vec![Column { name: "x".to_owned(), type_oid: 25, modifier: -1 }]];
        let query = Response {
            text: Ok(Answer { columns, rows: rows.clone(), ..Answer::default() }),
            binary: Some(Ok(Answer { rows, ..Answer::default() })),
        };
        let copy = Response { text: Ok(Answer::default()), binary: None };
        Reference { version: version.to_owned(), responses: vec![vec![query, copy]] }
    }

    fn stored() -> (TempDir, Answers) {
        let folder = tempfile::tempdir().unwrap();
        let answers = Answers::in_folder(folder.path());
        fs::create_dir_all(answers.corpus.join("area")).unwrap();
        fs::write(answers.corpus.join("area/file.sql"), CORPUS).unwrap();
        assert_stale(answers.read(&scripts(CORPUS)), "area/file.txt");
        assert_eq!(answers.update(&scripts(CORPUS), &reference("16.1", "1")), Ok(1));
        (folder, answers)
    }

    fn assert_stale<T: std::fmt::Debug>(result: Result<T, String>, expected: &str) {
        let error = result.unwrap_err();
        assert!(error.contains(expected) && error.contains(UPDATE_COMMAND), "{error}");
    }

    #[test]
    fn corpus_comments_and_line_numbers_do_not_make_stored_answers_stale() {
        let (_folder, answers) = stored();
        let moved = scripts(&format!("-- A comment.\n\n{CORPUS}"));
        assert_eq!(answers.read(&moved), Ok(reference("16.1", "1").responses));
    }

    #[test]
    fn changed_corpus_statements_make_stored_answers_stale() {
        let (_folder, answers) = stored();
        for (corpus, expected) in [
            (CORPUS.replace("select 1", "select 2"), "file.sql:1: no stored answer to: select 2"),
            (CORPUS.replace("\n1\n", "\n2\n"), "file.sql:2: no stored answer to: copy"),
            (format!("--! text-only\n{CORPUS}"), "file.sql:2: no stored answer to: select 1"),
            (format!("{CORPUS}select 3;\n"), "file.sql:5: no stored answer to: select 3"),
            ("select 1;\n".to_owned(), "not in the corpus: copy t from stdin"),
        ] {
            assert_stale(answers.read(&scripts(&corpus)), expected);
        }
    }

    #[test]
    fn stored_answer_that_differs_from_postgres_is_stale_until_updated() {
        let (_folder, answers) = stored();
        let (scripts, current) = (scripts(CORPUS), reference("16.2", "2"));
        assert_stale(answers.check(&scripts, &current), "PostgreSQL 16.1:\n        row 1\n");
        assert_stale(answers.check(&scripts, &current), "PostgreSQL 16.2:\n        row 2\n");
        assert_eq!(answers.update(&scripts, &current), Ok(1));
        assert_eq!(answers.check(&scripts, &current), Ok(()));
    }

    #[test]
    fn postgres_minor_release_with_equal_answers_leaves_answer_files_unchanged() {
        let (_folder, answers) = stored();
        assert_eq!(answers.check(&scripts(CORPUS), &reference("16.2", "1")), Ok(()));
        assert_eq!(answers.update(&scripts(CORPUS), &reference("16.2", "1")), Ok(0));
    }

    #[test]
    fn answer_file_update_refuses_another_postgres_major_version() {
        let (_folder, answers) = stored();
        assert!(answers.update(&scripts(CORPUS), &reference("18.1", "2")).is_err());
    }

    #[test]
    fn answer_file_without_corpus_file_is_stale_until_updated() {
        let (_folder, answers) = stored();
        let (scripts, current) = (scripts(CORPUS), reference("16.1", "1"));
        fs::write(answers.answers.join("area/removed.txt"), "postgres 16.1\n").unwrap();
        assert_stale(answers.read(&scripts), "removed.txt: no corpus file");
        assert_stale(answers.check(&scripts, &current), "removed.txt: no corpus file");
        assert_eq!(answers.update(&scripts, &current), Ok(1));
        assert_eq!(answers.check(&scripts, &current), Ok(()));
    }
}
