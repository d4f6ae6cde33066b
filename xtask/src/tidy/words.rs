//! Reports banned words, banned identifiers and meaningless file names. Each banned word or
//! identifier has a replacement.

use super::{Finding, SourceFile};

const RULE: &str = "word";

/// Banned phrases, in lower case and matched as whole words, and what to write instead.
const BANNED: &[(&str, &str)] = &[
    ("fixme", "fix it, or say in a sentence what does not work"),
    ("xxx", "fix it, or say in a sentence what does not work"),
    ("for now", "say what holds, or record the decision"),
    ("sanity check", "check"),
    ("whitelist", "allowlist"),
    ("blacklist", "denylist"),
    ("blazing", "the measured number"),
    ("blazingly", "the measured number"),
    ("world-class", "the measured number"),
    ("seamless", "what the user notices"),
    ("seamlessly", "what the user notices"),
    ("leverage", "use"),
    ("utilize", "use"),
    ("obviously", "leave it out"),
    ("needless to say", "leave it out"),
    ("as of this writing", "a version or a date"),
    ("write-set", "write set"),
    ("time stamp", "timestamp"),
    ("meta data", "metadata"),
];

/// Attributes that must not start a line of Rust code.
const BANNED_CODE: &[(&str, &str)] = &[("#[ignore", "repair or remove the test")];

/// Pairs of a banned Rust identifier and the glossary's term that must be used instead.
const BANNED_IDENTIFIERS: &[(&str, &str)] = &[
    ("Addition", "RowDelta"),
    ("Bump", "CloseTimestamp"),
    ("Elsewhere", "RemoteShards"),
    ("HoldGuard", "SnapshotPin"),
    ("Promise", "ClosedTimestamp"),
    ("Travelling", "PendingCommit"),
    ("Unheard", "JoinCallError"),
    ("mischief", "fault_injection"),
];

/// File and folder names that say nothing about their contents.
const EMPTY_NAMES: &[&str] = &["util", "utils", "helper", "helpers", "common", "misc", "stuff"];

/// This rule's own source file. It is skipped, because it contains the banned words.
const OWN_FILE: &str = "xtask/src/tidy/words.rs";

pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| file.path != OWN_FILE) {
        if let Some(name) = empty_name(&file.path) {
            let message =
                format!("`{name}` is a meaningless name: name the file after its contents");
            findings.push(Finding::new(&file.path, 1, RULE, message));
        }
        let is_code = file.has_ending("rs");
        for (line, text) in file.lines() {
            let prose = if is_code { comment(text) } else { text };
            let prose = prose.to_lowercase();
            for (word, instead) in BANNED {
                if has_word(&prose, word) {
                    let message = format!("`{word}`: write {instead}");
                    findings.push(Finding::new(&file.path, line, RULE, message));
                }
            }
            let code = if is_code { text.split(['"', '/']).next().unwrap_or_default() } else { "" };
            for (word, instead) in
                BANNED_IDENTIFIERS.iter().filter(|(word, _)| has_word(code, word))
            {
                let message = format!("`{word}`: write `{instead}`");
                findings.push(Finding::new(&file.path, line, RULE, message));
            }
            let trimmed = text.trim_start();
            for (piece, instead) in BANNED_CODE {
                if is_code && trimmed.starts_with(piece) {
                    let message = format!("`{piece}`: {instead}");
                    findings.push(Finding::new(&file.path, line, RULE, message));
                }
            }
        }
    }
    findings
}

/// The `//` comment on a line of code, or an empty string. Only comments are checked for banned
/// words, because code must use the names of external APIs.
fn comment(line: &str) -> &str {
    line.find("//").map_or("", |start| &line[start..])
}

fn empty_name(path: &str) -> Option<&str> {
    path.split('/')
        .map(|part| part.split_once('.').map_or(part, |(stem, _)| stem))
        .find(|part| EMPTY_NAMES.contains(part))
}

fn has_word(text: &str, word: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(word).any(|(start, _)| {
        !text[..start].ends_with(is_part) && !text[start + word.len()..].starts_with(is_part)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(path: &str, text: &str) -> usize {
        check(&[SourceFile::new(path, text)]).len()
    }

    #[test]
    fn tidy_matches_banned_words_only_as_whole_words_in_prose() {
        assert_eq!(count("a.md", "This is obviously right."), 1);
        assert_eq!(count("a.md", "leveraged"), 0);
        assert_eq!(count("a.rs", "let fixme = 1; // FIXME later"), 1);
        assert_eq!(count("a.rs", "let fixme = 1;"), 0);
    }

    #[test]
    fn tidy_reports_banned_identifiers_outside_strings() {
        assert_eq!(count("a.rs", "let closed = Promise::new();"), 1);
        assert_eq!(count("a.rs", "let script = \"new Promise()\";"), 0);
    }

    #[test]
    fn tidy_reports_tests_marked_ignore() {
        assert_eq!(count("a.rs", "    #[ignore]\n    fn f() {}\n"), 1);
        assert_eq!(count("a.rs", "// #[ignore] is banned\n"), 0);
    }

    #[test]
    fn tidy_reports_meaningless_file_names() {
        assert_eq!(count("storage/src/utils.rs", ""), 1);
        assert_eq!(count("storage/src/common/mod.rs", ""), 1);
        assert_eq!(count("storage/src/commons.rs", ""), 0);
    }
}
