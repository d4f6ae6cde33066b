//! Every `cargo test -p PACKAGE [--test FILE] [NAME]` in a document must match a test.
//!
//! Cargo succeeds when a filter matches nothing, so an outdated command would seem to pass.

use super::{Finding, SourceFile};

const RULE: &str = "command";
const BEGINS: &str = "cargo test -p ";

pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| file.has_ending("md")) {
        for (line, text) in file.lines() {
            // A command ends at a backtick or at a shell comment.
            let commands = text.split(BEGINS).skip(1);
            for command in commands.filter_map(|rest| rest.split(['`', '#']).next()) {
                if let Err(why) = find(command, files) {
                    let message = format!("`{BEGINS}{}`: {why}", command.trim());
                    findings.push(Finding::new(&file.path, line, RULE, message));
                }
            }
        }
    }
    findings
}

fn find(command: &str, files: &[SourceFile]) -> Result<(), String> {
    let mut words = command.split_whitespace().take_while(|word| *word != "--");
    let package = words.next().unwrap_or_default();
    if package.chars().all(char::is_uppercase) {
        // Skip the check: an upper-case name such as `CRATE` is a placeholder, not a real package.
        return Ok(());
    }
    let line = format!("name = \"{package}\"");
    let is_its = |file: &&SourceFile| {
        file.path.ends_with("Cargo.toml") && file.text.lines().any(|one| one == line)
    };
    let manifest = files.iter().find(is_its).ok_or_else(|| format!("no package {package}"))?;
    let mut place = manifest.path.trim_end_matches("Cargo.toml").to_owned();
    let mut names = Vec::new();
    while let Some(word) = words.next() {
        match word {
            "--test" => place += &format!("tests/{}", words.next().unwrap_or_default()),
            "--profile" => _ = words.next(),
            option if option.starts_with("--") => {}
            name => names.push(name),
        }
    }
    let is_there = |file: &&SourceFile| {
        let rest = file.path.strip_prefix(&place);
        let is_whole = place.is_empty() || place.ends_with('/');
        file.has_ending("rs")
            && rest.is_some_and(|rest| is_whole || rest == ".rs" || rest.starts_with('/'))
    };
    let sources: Vec<&SourceFile> = files.iter().filter(is_there).collect();
    if sources.is_empty() {
        return Err(format!("{place} has no tests"));
    }
    match names.iter().find(|name| !sources.iter().any(|source| has_test(source, name))) {
        Some(name) => Err(format!("no test below {place} is called {name}")),
        None => Ok(()),
    }
}

/// Whether the filter `name` matches a test in `source`. Like cargo's test filter, it may match any
/// substring of a module path or of a function name.
fn has_test(source: &SourceFile, name: &str) -> bool {
    let is_test = |line: &str| {
        let rest = line.trim_start().trim_start_matches("async ").strip_prefix("fn ");
        rest.and_then(|rest| rest.split('(').next()).is_some_and(|function| function.contains(name))
    };
    source.path.contains(name) || source.text.lines().any(is_test)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(text: &str) -> Vec<String> {
        let files = [
            SourceFile::new("docs/here.md", text),
            SourceFile::new("role/Cargo.toml", "[package]\nname = \"role\"\n"),
            SourceFile::new("role/src/log/crash.rs", "    async fn a_torn_tail_is_cut() {\n"),
            SourceFile::new("role/tests/wire.rs", "fn w1_is_refused() {\n"),
            SourceFile::new("role/tests/many/main.rs", "fn w2_is_refused() {\n"),
        ];
        check(&files).into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn tidy_accepts_documented_cargo_commands_that_match_a_test() {
        let text = "`cargo test -p role`, `SEED=1 cargo test -p role crash`, `cargo test -p CRATE`\n\
                    cargo test -p role --test wire w1_   # why\n\
                    `cargo test -p role --test many w2 -- --nocapture whatever`\n";
        assert_eq!(messages(text), Vec::<String>::new());
    }

    #[test]
    fn tidy_reports_documented_cargo_commands_that_match_no_test() {
        for (command, why) in [
            ("cargo test -p rolle", "no package rolle"),
            ("cargo test -p role --test wires", "role/tests/wires has no tests"),
            ("cargo test -p role --test wire w2_", "no test below role/tests/wire is called w2_"),
            ("cargo test -p role gone", "no test below role/ is called gone"),
        ] {
            assert_eq!(messages(&format!("`{command}`")), [format!("`{command}`: {why}")]);
        }
    }
}
