//! Verdicts on a saved history and on edits of it, and the command line.

use clap::Parser;

use crate::record::Record;
use crate::verdict::judge;
use crate::{Model, Options, Verdict, output};

const SAVED: &str = include_str!("../golden/write-skew.jsonl");

fn edited(from: &str, to: &str) -> String {
    assert!(SAVED.contains(from), "{from}");
    SAVED.replacen(from, to, 1)
}

#[track_caller]
fn assert_verdict(saved: &str, model: Model, verdict: Verdict, printed: &str) {
    let record = Record::read(saved.as_bytes()).unwrap();
    let checked = judge(&record, model, 2);
    let text = output::text(&record.run, &checked);
    assert!(checked.verdict == verdict && text.contains(printed), "{text}");
}

#[test]
fn saved_history_of_format_1_is_written_as_it_was_read() {
    let mut written = Vec::new();
    Record::read(SAVED.as_bytes()).unwrap().write(&mut written).unwrap();
    assert_eq!(String::from_utf8(written).unwrap(), SAVED);
}

#[test]
fn write_skew_violates_only_serializability() {
    assert_verdict(SAVED, Model::StrongSnapshot, Verdict::Valid, "valid: 6 commits");
    let cycle = "  T0: read key 1: []; append 1 to key 2
  T1: read key 2: []; append 2 to key 1
  T0 did not see what T1 appended to key 1, so T0 came before T1.
  T1 did not see what T0 appended to key 2, so T1 came before T0.";
    assert_verdict(SAVED, Model::Serializable, Verdict::Invalid, cycle);
}

#[test]
fn stale_read_violates_only_the_models_with_real_time() {
    let stale = edited(r#""list":[2]"#, r#""list":[]"#);
    assert_verdict(&stale, Model::Snapshot, Verdict::Valid, "valid");
    assert_verdict(&stale, Model::StrongSnapshot, Verdict::Invalid, "G-single-realtime");
}

#[test]
fn wrong_total_violates_all_models_but_read_committed() {
    let skewed = edited("[0,100]", "[0,95]");
    assert_verdict(&skewed, Model::ReadCommitted, Verdict::Valid, "valid");
    assert_verdict(&skewed, Model::Snapshot, Verdict::Invalid, "add up to 995");
}

#[test]
fn lost_and_aborted_writes_violate_the_weakest_model() {
    for (from, to, printed) in [
        ("[1,3]", "[1]", "lost-write"),
        (r#""status":"committed""#, r#""status":"failed""#, "G1a"),
        (r#""transfer":"unknown""#, r#""transfer":"committed""#, "transfer 2 was acknowledged"),
        (r#""transfer":"committed""#, r#""transfer":"failed""#, "transfer 0 failed, but"),
        ("[0,0,1,5]", "[0,0,77,5]", "wrong-ledger"),
    ] {
        assert_verdict(&edited(from, to), Model::ReadCommitted, Verdict::Invalid, printed);
    }
}

#[test]
fn history_that_could_hide_an_anomaly_is_inconclusive() {
    for (from, to, printed) in [
        (r#""final_reads":3"#, r#""final_reads":null"#, "the final state was not read"),
        (r#"70000,"committed""#, r#"70000,"failed""#, "no transaction committed on us-east"),
        (r#""transfer":"committed""#, r#""transfer":"unknown""#, "bank: 1 commits, at least 2"),
        (r#""doubts":[]"#, r#""doubts":["node 2 exited"]"#, "node 2 exited"),
    ] {
        assert_verdict(&edited(from, to), Model::Snapshot, Verdict::Inconclusive, printed);
    }
}

#[test]
fn damaged_history_is_refused() {
    for (from, to, error) in [
        (r#""format":1"#, r#""format":2"#, "not a saved history"),
        (r#"["eu-west","us-east"]"#, "[]", "not a saved history"),
        (r#""completed":7"#, r#""completed":4000000000"#, "T3 has events"),
        (r#""value":3"#, r#""value":1"#, "not unique"),
        (r#"{"transfer":"failed"}"#, r#""end""#, "line 9: this line is out of place"),
    ] {
        let found = Record::read(edited(from, to).as_bytes()).err().unwrap();
        assert!(found.contains(error), "{found}");
    }
    for length in 0..SAVED.trim_end().len() {
        assert!(Record::read(&SAVED.as_bytes()[..length]).is_err(), "{length}");
    }
}

const APPLICATIONS: &str = include_str!("../golden/applications.jsonl");

#[test]
fn saved_history_of_applications_is_written_as_it_was_read() {
    let mut written = Vec::new();
    Record::read(APPLICATIONS.as_bytes()).unwrap().write(&mut written).unwrap();
    assert_eq!(String::from_utf8(written).unwrap(), APPLICATIONS);
}

#[test]
fn rules_of_applications_apply_under_the_weakest_model() {
    let valid = "valid: 6 commits satisfy the rules of stream, listen";
    assert_verdict(APPLICATIONS, Model::ReadCommitted, Verdict::Valid, valid);
    for (from, to, verdict, printed) in [
        (r#""ids":[1,2]"#, r#""ids":[2]"#, Verdict::Invalid, "backward-id in stream"),
        (r#""notified":[0,1]"#, r#""notified":[1]"#, Verdict::Invalid, "the rules of listen"),
        (r#""notified":[0,1]"#, r#""notified":[]"#, Verdict::Inconclusive, "0 notified listeners"),
        (r#""FOR UPDATE","#, r#""advisory lock","#, Verdict::Inconclusive, "no commit of FOR"),
    ] {
        let edited = APPLICATIONS.replacen(from, to, 1);
        assert_verdict(&edited, Model::ReadCommitted, verdict, printed);
    }
}

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    options: Options,
}

#[test]
fn contradictory_options_are_refused() {
    let is_accepted = |words: &str| {
        let parsed = Command::try_parse_from(["consistency"].into_iter().chain(words.split(' ')));
        parsed.is_ok_and(|command| command.options.validate().is_ok())
    };
    assert!(is_accepted("--recheck a --model serializable --report b --elle c"));
    for words in [
        "--recheck a --rate 5",
        "--recheck a --report ./a",
        "--demo --url postgresql://a",
        "--workloads bank,set,bank",
        "--workloads bank --elle a",
        "--workloads bank,queue --elle a",
        "--duration 0s",
        "--clients 1",
        "--min-commits 0",
    ] {
        assert!(!is_accepted(words), "{words}");
    }
}

#[test]
fn server_that_the_user_did_not_name_is_no_target() {
    let options = Command::parse_from(["consistency"]).options;
    let targets = |urls: &[&str]| {
        let url = urls.iter().map(ToString::to_string).collect();
        Options { url, host: None, port: None, ..options.clone() }.targets()
    };
    assert_eq!(targets(&["postgresql://localhost", "host=a"]).unwrap().len(), 2);
    for urls in [&[][..], &[""], &["host=a", "postgresql://"], &["postgresql:///shop"]] {
        assert!(targets(urls).is_err(), "{urls:?}");
    }
}
