//! What the audit log records: accesses to audited tables by every path, classes of statements,
//! logins and operators' commands.

use std::net::SocketAddr;

use tests::audit::{AuditLog, summary};
use tests::connect::{config, connect, connect_as, rows};
use tests::endpoint::Endpoint;
use tests::server::wait_for_increase;
use tests::wire::{PROTOCOL_3_0, Wire, errors, frontend, values};
use tests::{Options, Server, command};

const SCHEMA: &str = "
    create role auditor; create role app login;
    create table open (id int primary key, n int);
    create table secret (id int primary key, owner int references open on delete cascade, v text);
    create domain short as text;
    create table cards (id int primary key, number short, label text);
    create table parted (id int primary key) partition by range (id);
    create table part partition of parted for values from (0) to (100);
    create table fires (id int);
    create table guarded (id int);
    insert into open values (1, 0), (2, 0); insert into secret values (1, 1, 'a'), (2, 2, 'b');
    create view seen as select * from secret;
    create materialized view kept as select * from secret;
    create function inlined() returns setof secret stable language sql as 'select * from secret';
    create function counted() returns bigint security definer language plpgsql
        as $$ begin return (select count(*) from secret); end $$;
    create function dynamic() returns void language plpgsql
        as $$ begin execute 'select v from ' || 'secret'; end $$;
    create function fired() returns trigger language plpgsql
        as $$ begin update secret set v = 'fired'; return new; end $$;
    create trigger fired after insert on fires for each row execute function fired();
    create procedure twice() language plpgsql as $$ begin
        update secret set v = 'x' where false; rollback; update secret set v = 'y' where false; end $$;
    alter table guarded enable row level security;
    create policy mine on guarded using (id in (select id from secret));
    grant select on guarded, secret to app;
    grant all on secret, part to auditor; grant all (number) on cards to auditor";

const READ: &str = "read SELECT select:secret";
const NESTED_READ: &str = ">read SELECT select:secret";
const COMMIT: &str = "outcome COMMIT";

/// Each statement, with the lines that it must add.
const ACCESSES: &[(&str, &[&str])] = &[
    ("select * from open", &[]),
    ("select * from secret where id = 1", &[READ]),
    ("select * from secret where id = 2", &[READ]),
    ("table secret; select count(*) from secret", &[READ, READ]),
    (
        "select id from open where exists (select from secret)",
        &["read SELECT select:open select:secret"],
    ),
    ("select * from seen", &["read SELECT select:secret select:seen"]),
    ("select * from inlined()", &[READ]),
    ("select counted() from generate_series(1, 50)", &[NESTED_READ]),
    ("select dynamic()", &[NESTED_READ]),
    ("do $$ declare r record; begin for r in table secret loop end loop; end $$", &[NESTED_READ]),
    ("select * from ts_stat('select to_tsvector(v) from secret')", &[NESTED_READ]),
    ("copy secret to stdout", &[READ]),
    ("copy (select * from seen) to stdout", &["read SELECT select:secret select:seen"]),
    ("explain select * from secret", &[]),
    ("explain analyze select * from secret", &[READ]),
    ("prepare p as table secret; execute p; execute p", &[READ, READ]),
    ("begin; declare c cursor for table secret; fetch c; commit", &[READ]),
    ("select * from secret for update", &[READ]),
    (
        "set role app; select * from guarded; reset role",
        &["read SELECT select:guarded select:secret"],
    ),
    ("select label from cards", &[]),
    ("select label from cards where number = '4'", &["read SELECT select:cards"]),
    ("select to_json(c) from cards c", &["read SELECT select:cards"]),
    ("select * from parted", &["read SELECT select:parted"]),
    ("insert into parted values (1)", &["write INSERT insert:parted", COMMIT]),
    ("insert into secret values (3, 1, 'c')", &["write INSERT insert:secret", COMMIT]),
    (
        "insert into secret values (3, 1, 'c')",
        &["write INSERT insert:secret", "outcome ERROR 23505", "outcome ROLLBACK"],
    ),
    (
        "update secret set v = 'd' where id = 3",
        &["write UPDATE select:secret update:secret", COMMIT],
    ),
    ("begin; delete from secret; rollback", &["write DELETE delete:secret", "outcome ROLLBACK"]),
    ("insert into fires select generate_series(1, 20)", &[">write UPDATE update:secret", COMMIT]),
    (
        "insert into fires select id from secret where false",
        &["read INSERT insert:fires select:secret"],
    ),
    (
        "merge into secret s using open o on false when not matched and o.id > 9 then insert values (9)",
        &["write MERGE insert:secret select:open", COMMIT],
    ),
    (
        "with gone as (delete from secret where id = 3 returning v) table gone",
        &["write SELECT delete:secret select:secret", COMMIT],
    ),
    ("delete from open where id = 2", &[">write DELETE delete:secret", COMMIT]),
    (
        "call twice()",
        &[">write UPDATE update:secret", "outcome ROLLBACK", ">write UPDATE update:secret", COMMIT],
    ),
    ("create table copied as table secret", &["read INSERT insert:copied select:secret"]),
    ("refresh materialized view kept", &["read INSERT insert:kept select:secret"]),
    ("alter table secret add column w int", &["ddl ALTER TABLE alter:secret", COMMIT]),
    ("truncate part", &["write TRUNCATE TABLE truncate:part", COMMIT]),
    (
        "select from pg_create_logical_replication_slot('s', 'test_decoding'); update open set n = 1",
        &[],
    ),
    ("select * from pg_logical_slot_get_changes('s', null, null)", &[]),
    ("update secret set w = 1", &["write UPDATE update:secret", COMMIT]),
    ("select * from pg_logical_slot_get_changes('s', null, null)", &["read DECODE select:secret"]),
    ("select lo_from_bytea(77, 'x'); grant select on large object 77 to auditor", &[]),
    ("select lo_get(77)", &["read lo_get select:77"]),
    ("select data from pg_largeobject", &["read SELECT select:pg_catalog.pg_largeobject"]),
    (
        "begin; revoke all on secret from auditor; table secret; rollback",
        &["role REVOKE alter:secret", READ, "outcome ROLLBACK"],
    ),
    ("update cards set label = 'x'; insert into cards (id, label) values (1, 'x')", &[]),
    ("update cards set number = '4'", &["write UPDATE update:cards", COMMIT]),
    (
        "alter domain short add check (value <> '')",
        &["ddl ALTER DOMAIN alter:short use:cards", COMMIT],
    ),
    (
        "create statistics both_ on id, v from secret",
        &["ddl CREATE STATISTICS create:both_ use:secret", COMMIT],
    ),
    (
        "insert into secret select generate_series(100, 12100)",
        &["write INSERT insert:secret", COMMIT],
    ),
    (
        "alter table secret add check (id < 200)",
        &["ddl ALTER TABLE alter:secret", "outcome ERROR 23514", "outcome ROLLBACK"],
    ),
    ("alter table secret alter w type bigint", &["ddl ALTER TABLE alter:secret", COMMIT]),
];

fn check(wire: &mut Wire, log: &mut AuditLog, script: &[(&str, &[&str])]) {
    let mut differences = Vec::new();
    for (sql, expected) in script {
        let (failure, lines) = (errors(&wire.query(sql)), log.news());
        if lines != *expected || !lines.join(" ").contains(&failure) {
            differences.push(format!("{sql}\n  gave {failure} {lines:?}\n  not {expected:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn every_access_is_logged(options: &[&str]) {
    let mut log = AuditLog::default();
    let floor = ["--audit", "none", "--audit-role", "auditor"];
    let server = Server::start(log.of(Options::default()).with(&floor).with(options));
    let mut wire = Wire::start(&server);
    wire.run(SCHEMA);
    log.news();
    check(&mut wire, &mut log, ACCESSES);

    wire.send(&frontend::query("copy secret (id) from stdin"));
    wire.until('G');
    wire.exchange(&[frontend::copy_data(b"8\n"), frontend::copy_done()]);
    assert_eq!(log.news(), ["write COPY insert:secret", COMMIT]);

    // The grants of the present decide, also for a time before the audit role had any.
    wire.run("create table late (id int)");
    let before = values(&wire.run("select clock_timestamp()")).remove(0);
    wire.run("grant select on late to auditor");
    let past = format!("select * from late as of system time '{before}'");
    check(&mut wire, &mut log, &[(&past, &["read SELECT select:late"])]);
    wire.run("drop table late");
    log.news();
    check(&mut wire, &mut log, &[(&past, &["read SELECT select:late"])]);

    let run = [frontend::bind("", "q", &["hush"]), frontend::execute("", 0), frontend::sync()];
    wire.exchange(&[
        frontend::parse("q", "table secret except select * from secret where v = $1", &[]),
        frontend::sync(),
    ]);
    for is_recycled in [false, true] {
        if is_recycled {
            wait_for_increase(&server, "quorate_session_moves_total", 1);
        }
        assert_eq!(errors(&wire.exchange(&run)), "");
        assert_eq!(log.news(), [READ]);
    }
    assert!(!log.text().contains("hush"));
}

#[test]
fn audit_log_has_every_access_to_an_audited_table() {
    every_access_is_logged(&["--qp-max-age", "2s"]);
}

#[test]
fn audit_log_has_every_access_in_locking_mode_with_process_isolation() {
    every_access_is_logged(&[
        "--qp-max-age",
        "2s",
        "--qp-isolation",
        "process",
        "--concurrency",
        "locking",
    ]);
}

#[test]
fn audit_settings_add_to_the_floor_and_cannot_lower_it() {
    let mut log = AuditLog::default();
    let server = Server::start(log.of(Options::default()));
    let mut wire = Wire::start(&server);
    assert_eq!(log.news(), ["log START", "connection LOGIN"]);
    let (denied, rollback) = ("denied ERROR 42501", "outcome ROLLBACK");
    check(
        &mut wire,
        &mut log,
        &[
            ("create extension pgaudit", &["ddl CREATE EXTENSION create:pgaudit", COMMIT]),
            ("set pgaudit.log = 'none, -ddl'", &[]),
            (
                "create table t (v text default 'hush') -- hush",
                &["ddl CREATE TABLE create:t", COMMIT],
            ),
            ("create role app login password 'hush'", &["role CREATE ROLE create:app", COMMIT]),
            ("begin; grant insert on t to app; rollback", &["role GRANT alter:t", rollback]),
            (
                "do $$ begin execute 'alter role app password ''hush'''; end $$",
                &[">role ALTER ROLE alter:app", COMMIT],
            ),
            ("alter role app set app.key = hush", &["role ALTER ROLE alter:app", COMMIT]),
            ("create sequence s", &["ddl CREATE SEQUENCE create:s", COMMIT]),
            ("alter sequence s owner to app", &["role ALTER SEQUENCE alter:s", COMMIT]),
            ("insert into t values ('hush')", &[]),
            ("set pgaudit.log = 'read, write, function'", &[]),
            ("select 'hush'", &["read SELECT"]),
            ("update t set v = 'hush' where v = ''", &["write UPDATE select:t update:t", COMMIT]),
            ("do $$ begin perform 1; end $$", &["function DO"]),
            ("set pgaudit.log = 'read, misc'; set pgaudit.log_catalog = off", &["misc_set SET"]),
            ("update t set v = 'hush' where v = ''", &[]),
            ("delete from t returning v", &["read DELETE delete:t select:t"]),
            (
                "with x as (delete from t where false) insert into t table t",
                &["read INSERT delete:t insert:t select:t"],
            ),
            ("select count(*) from pg_class", &[]),
            ("analyze t", &["misc ANALYZE"]),
            ("reset pgaudit.log; set role app", &["misc_set RESET"]),
            ("select * from t where v = 'hush'", &[denied]),
            ("set pgaudit.role = 'app'", &[denied]),
            ("do $$ begin raise insufficient_privilege using message = 'hush'; end $$", &[denied]),
        ],
    );
    assert_eq!(errors(&wire.query(r#"create role r password "hush""#)), "42601");
    assert_eq!(errors(&wire.query("reset role; set pgaudit.log = 'reads'")), "22023");
    assert!(!log.text().contains("hush"), "{}", log.text());

    wire.run("reset role; create table \"x\"\"}\n{\"\"class\"\":\" ()");
    let lines = log.new_lines();
    assert_eq!(lines[0]["objects"][0]["name"], "public.\"x\"\"}\n{\"\"class\"\":\"");
    assert_eq!((lines.len(), &lines[0]["transaction"]), (2, &lines[1]["transaction"]));
    assert_eq!(lines[0]["pid"], wire.process_id);

    wire.run("create database original");
    wire.run("alter database original set pgaudit.role = 'app'");
    wire.run("create database copy template original");
    let settings = values(&wire.run("select setconfig from pg_db_role_setting where setrole = 0"));
    assert_eq!(settings, ["{pgaudit.role=app}"; 2]);
    log.news();

    let folder = server.data_directory();
    assert_eq!(command::run(&folder, &["cluster", "hold"]).code, Some(0));
    let lines = log.new_lines();
    assert_eq!(
        (summary(&lines[0]).as_str(), &lines[0]["detail"]),
        ("operator /api/v1/cluster", &"\"hold\"".into())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_log_has_one_line_for_a_retried_statement() {
    const EACH: usize = 25;
    let mut log = AuditLog::default();
    let server = Server::start(log.of(Options::default()).with(&["--audit", "write"]));
    let setup = "create table t (id int primary key, n int); insert into t values (1, 0)";
    connect(&server).await.batch_execute(setup).await.expect("a table");
    log.news();
    let writer = async |is_extended: bool| {
        let (client, sql) = (connect(&server).await, "update t set n = n + 1 where id = 1");
        let mut committed = 0;
        for _ in 0..EACH {
            committed += usize::from(match is_extended {
                true => client.execute(sql, &[]).await.is_ok(),
                false => client.batch_execute(sql).await.is_ok(),
            });
        }
        committed
    };
    let committed = futures::future::join_all([true, false, true, false].map(writer)).await;
    let lines = log.news();
    let count = |start: &str| lines.iter().filter(|line| line.starts_with(start)).count();
    assert_eq!((count("write UPDATE"), count(COMMIT)), (4 * EACH, committed.iter().sum()));
    assert_eq!(count(COMMIT) + count("outcome ROLLBACK"), 4 * EACH);
}

#[tokio::test]
async fn audit_log_has_the_address_of_a_client_behind_the_endpoint() {
    let mut log = AuditLog::default();
    let options = log.of(Options::secure()).with(&["--trusted-proxies", "127.0.0.1"]);
    let server = Server::start(options);
    let endpoint = Endpoint::start_with(&server, &["--proxy-protocol"]);
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(SocketAddr::from(([127, 0, 0, 9], 0))).expect("a loopback address");
    let stream = socket.connect(endpoint.writer()).await.expect("the endpoint listens");
    let own = stream.local_addr().expect("bound");
    let tls = tests::connect::Tls::trusting(&server).for_host("127.0.0.1");
    let (client, connection) = config(&server).connect_raw(stream, tls).await.expect("a login");
    tokio::spawn(connection);
    let seen = rows(&client, "select host(inet_client_addr()), system_user").await;
    assert_eq!(seen, ["127.0.0.9|scram-sha-256:admin"]);
    assert!(connect_as(&server, config(&server).password("hush")).await.is_err());
    let lines = log.new_lines();
    let all = Vec::from_iter(lines.iter().map(summary));
    assert_eq!(all, ["log START", "connection LOGIN", "connection REFUSED 28P01"]);
    assert_eq!(
        (&lines[1]["address"], &lines[2]["user"]),
        (&own.to_string().into(), &"admin".into())
    );
    assert!(!log.text().contains("hush"));
}

#[test]
fn proxy_header_counts_only_from_a_trusted_address() {
    for (trusted, expected) in [("127.0.0.0/8", &["192.0.2.7"][..]), ("10.0.0.1,::1", &[])] {
        let server = Server::start(Options::default().with(&["--trusted-proxies", trusted]));
        let mut wire = Wire::open(&server);
        let startup = frontend::start_up(PROTOCOL_3_0, &[("user", "admin")]);
        let query = frontend::query("select host(inet_client_addr())");
        let header = b"PROXY TCP4 192.0.2.7 192.0.2.1 4000 5432\r\n";
        wire.send(&[&header[..], &startup, &query, &frontend::terminate()].concat());
        let answers = Vec::from_iter(std::iter::from_fn(|| wire.receive()));
        assert_eq!(values(&answers), expected);
    }
}
