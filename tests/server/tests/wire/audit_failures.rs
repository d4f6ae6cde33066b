//! The audit log when its node is killed, or its disk is full.

use std::time::Duration;

use serde_json::Value;
use tests::audit::{AuditLog, summary};
use tests::disk::Disk;
use tests::wait::poll;
use tests::wire::{PROTOCOL_3_0, Wire, errors, values};
use tests::{Options, Server, forming};

#[test]
fn killed_node_has_logged_every_answer_and_leaves_no_stop_line() {
    let mut log = AuditLog::default();
    let mut server = Server::start(log.of(Options::default()).with(&["--audit", "read,write"]));
    let mut wire = Wire::start(&server);
    wire.run("create table t (id int); select 1");
    wire.run("begin; insert into t values (1)");
    server.kill();
    server.restart();
    assert!(server.stop().success());
    let lines = log.new_lines();
    let numbered = |line: &Value| format!("{} {}", line["sequence"], summary(line));
    assert_eq!(
        Vec::from_iter(lines.iter().map(numbered)),
        ["1 log START", "2 read SELECT", "3 write INSERT insert:t", "1 log START", "2 log STOP"]
    );
    assert_ne!(lines[0]["run"], lines[3]["run"]);
}

fn fill_the_disk_of_the_log(on_failure: &str) {
    let disk = Disk::mount(1).expect("a file system");
    let mut log = AuditLog::within(disk.path());
    let options =
        ["--audit", "connection", "--audit-role", "auditor", "--audit-on-failure", on_failure];
    let server = Server::start(log.of(Options::default()).with(&options));
    let mut wire = Wire::start(&server);
    wire.run(
        "create role auditor; create table open (id int primary key); insert into open values (1);
         create table secret (id int references open on delete cascade); insert into secret values (1);
         grant all on secret to auditor",
    );
    let filler = disk.fill(0);
    let is_lost =
        || forming::status(&server).to_string().contains("The audit log cannot be written");
    // The file's last block still has room for some lines.
    while !is_lost() {
        wire.query("table secret");
    }
    log.news();
    let expected = if on_failure == "refuse" { "58030" } else { "" };
    let caught = "do $$ begin begin perform from secret; exception when others then end;
                  perform from secret; end $$";
    for sql in ["table secret", caught, "delete from open"] {
        assert_eq!(errors(&wire.query(sql)), expected, "{sql}");
    }
    assert_eq!(errors(&Wire::open(&server).start_up(PROTOCOL_3_0, &[("user", "admin")])), expected);
    assert_eq!(values(&wire.run("table open")).len(), usize::from(on_failure == "refuse"));

    std::fs::remove_file(filler).expect("removed");
    assert!(poll(Duration::from_secs(30), || (!is_lost()).then_some(())).is_some());
    wire.run("table secret");
    let lines = Vec::from_iter(
        log.text().lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()),
    );
    let gap = lines.iter().position(|line| line["command"] == "GAP").expect("a gap");
    let sequence = |place: usize| lines[place]["sequence"].as_u64().expect("a number");
    assert_eq!(lines[gap]["lost"], sequence(gap) - sequence(gap - 1) - 1);
    assert!(lines[gap]["lost"].as_u64() >= Some(5), "{}", lines[gap]);
    assert!(log.news().contains(&"read SELECT select:secret".to_owned()));
}

mod needs_setup {
    use tests::setup::as_root;

    #[test]
    fn full_audit_disk_leaves_a_visible_gap() {
        as_root(|| super::fill_the_disk_of_the_log("continue"));
    }

    #[test]
    fn full_audit_disk_refuses_audited_work_if_asked() {
        as_root(|| super::fill_the_disk_of_the_log("refuse"));
    }
}
