//! Tests of the audit log's file: escaping, gaps, rotation and the limit on refusals.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::log::MAXIMUM_REFUSALS;
use crate::queue::MAXIMUM_QUEUED_BYTES;
use crate::{Class, Classes, Config, Destination, Event, Floor, Line, Log, OnFailure, PATIENCE};

fn open(path: &Path, on_failure: OnFailure) -> Log {
    open_with(path, on_failure, PATIENCE)
}

fn open_with(path: &Path, on_failure: OnFailure, patience: Duration) -> Log {
    let floor = Floor { classes: Classes::OF_NODES, role: None };
    let destination = Destination::File(path.to_owned());
    Log::open(Config { destination, file_mode: 0o640, floor, on_failure, patience, node: 3 })
        .unwrap()
}

fn read(statement: &str) -> Line {
    Event { statement: Some(statement), ..Event::new(Class::Read, "SELECT") }.line()
}

/// The sequence number, command and count of lost lines of each line.
fn summary(path: &Path) -> Vec<String> {
    let describe = |line: &str| match serde_json::from_str::<Value>(line) {
        Ok(line) => {
            let lost = line["lost"].as_u64().map(|lost| format!(" {lost}")).unwrap_or_default();
            format!("{} {}{lost}", line["sequence"], line["command"].as_str().unwrap())
        }
        Err(_) => "partial".to_owned(),
    };
    fs::read_to_string(path).unwrap().lines().map(describe).collect()
}

#[test]
fn audit_text_cannot_end_a_line_or_a_string() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit");
    let hostile = "a\"}\n{\"class\":\"role\"}\r\u{b}\u{c}\u{1c}\u{85}\u{2028}\u{2029}\\";
    open(&path, OnFailure::Refuse).write(&read(hostile)).unwrap();
    let text = fs::read_to_string(&path).unwrap();
    assert_eq!(text.matches(|letter: char| !(' '..='~').contains(&letter)).count(), 2);
    let line: Value = serde_json::from_str(text.lines().nth(1).unwrap()).unwrap();
    assert_eq!((&line["statement"], &line["node"]), (&hostile.into(), &3.into()));
}

#[test]
fn audit_log_reports_the_lines_that_a_full_disk_lost() {
    for on_failure in [OnFailure::Continue, OnFailure::Refuse] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        let log = open(&path, on_failure);
        let full = File::options().write(true).open("/dev/full").unwrap();
        let file = log.output().file.replace(Arc::new(full));
        for _ in 0..3 {
            assert_eq!(log.write(&read("lost")).is_ok(), on_failure == OnFailure::Continue);
        }
        assert!(log.warning().unwrap().contains("3 lines are lost"));
        log.output().file = file;
        log.write(&read("kept")).unwrap();
        assert_eq!(log.warning(), None);
        log.stop();
        assert_eq!(summary(&path), ["1 START", "5 GAP 3", "6 SELECT", "7 STOP"]);
    }
}

#[test]
fn audit_log_ends_a_partial_line_and_follows_a_renamed_file() {
    let folder = tempfile::tempdir().unwrap();
    let (path, rotated) = (folder.path().join("audit"), folder.path().join("audit.1"));
    fs::write(&path, r#"{"sequence":9,"command":"SELECT"}"#).unwrap();
    let log = open(&path, OnFailure::Refuse);
    fs::rename(&path, &rotated).unwrap();
    log.write(&read("before")).unwrap();
    log.maintain();
    log.write(&read("after")).unwrap();
    assert_eq!(summary(&rotated), ["partial", "1 START", "2 SELECT"]);
    assert_eq!(summary(&path), ["3 REOPEN", "4 SELECT"]);
}

#[test]
fn audit_log_counts_the_refusals_beyond_its_limit() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit");
    let log = open(&path, OnFailure::Refuse);
    let refusal = Event::new(Class::Connection, "REFUSED");
    (0..MAXIMUM_REFUSALS + 7).for_each(|_| log.record_refusal(&refusal));
    log.maintain();
    log.record_refusal(&refusal);
    assert_eq!(summary(&path)[100..], ["101 REFUSED", "102 OMITTED 7", "103 REFUSED"]);
}

#[test]
fn audit_log_never_counts_a_line_in_a_deleted_file_as_written() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("logs");
    let path = folder.join("audit");
    fs::create_dir(&folder).unwrap();
    let log = open(&path, OnFailure::Refuse);
    fs::remove_file(&path).unwrap();
    log.write(&read("kept")).unwrap();
    assert_eq!(summary(&path), ["2 REOPEN", "3 SELECT"]);

    let rotated = parent.path().join("audit.1");
    fs::rename(&path, &rotated).unwrap();
    fs::remove_dir(&folder).unwrap();
    log.maintain();
    assert!(log.warning().unwrap().contains("cannot be opened again"));
    log.write(&read("still readable")).unwrap();
    assert_eq!(summary(&rotated).len(), 3);
    fs::remove_file(&rotated).unwrap();
    assert!(log.write(&read("lost")).is_err());
    assert!(log.warning().unwrap().contains("1 lines are lost"));

    fs::create_dir(&folder).unwrap();
    log.write(&read("kept")).unwrap();
    assert_eq!(log.warning(), None);
    assert_eq!(summary(&path), ["6 GAP 1", "7 REOPEN", "8 SELECT"]);
}

#[test]
fn audit_log_accounts_for_every_line_behind_a_stalled_reader() {
    const LINE_BYTES: usize = 256 << 10;
    const LINES: usize = MAXIMUM_QUEUED_BYTES / LINE_BYTES + 20;
    for on_failure in [OnFailure::Continue, OnFailure::Refuse] {
        let folder = tempfile::tempdir().unwrap();
        let log = open_with(&folder.path().join("audit"), on_failure, Duration::from_millis(50));
        let (reader, writer) = std::io::pipe().unwrap();
        log.output().file = Some(Arc::new(OwnedFd::from(writer).into()));
        log.output().is_regular = false;
        let line = read(&"x".repeat(LINE_BYTES));
        for _ in 0..LINES {
            assert_eq!(log.write(&line).is_ok(), on_failure == OnFailure::Continue);
        }
        assert!(!log.warning().unwrap().contains(" 0 lines are lost"));
        let mut lines = BufReader::new(reader).lines().map(Result::unwrap).enumerate();
        let (written, gap) = lines.find(|(_, line)| line.len() < LINE_BYTES).unwrap();
        let gap: Value = serde_json::from_str(&gap).unwrap();
        assert!(written < LINES, "the queue is bounded");
        assert_eq!(gap["lost"], LINES - written, "{gap}");
        assert_eq!(gap["sequence"], LINES + 2, "{gap}");
    }
}

#[test]
fn queued_audit_line_has_the_time_of_its_action() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit");
    let log = open_with(&path, OnFailure::Continue, Duration::from_millis(50));
    let stalled = log.output();
    log.write(&read("late")).unwrap();
    let finished = runtime::clock::machine_time().0;
    drop(stalled);
    log.stop();
    let text = fs::read_to_string(&path).unwrap();
    let line: Value = serde_json::from_str(text.lines().nth(1).unwrap()).unwrap();
    let time: jiff::Timestamp = line["time"].as_str().unwrap().parse().unwrap();
    assert_eq!(line["statement"], "late");
    assert!(time.as_nanosecond() < i128::from(finished), "{line}");
}
