//! Security tests beyond malformed messages: the SCRAM exchange, leaks of secrets, and privileges.
//! `SECURITY.md` maps threats to tests.

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tests::connect::{Tls, config, connect, connect_as, failure, rows, sqlstate};
use tests::server::{http_get, wait_for_increase};
use tests::wire::{PROTOCOL_3_0, Wire, frontend, values};
use tests::{Options, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const CANARY: &str = "canary-9f1d27";

type Encrypted = tokio_rustls::client::TlsStream<tokio::net::TcpStream>;

/// Starts a SCRAM exchange, and returns the server-first message or the error.
async fn first_answer(server: &Server, user: &str, mechanism: &str, message: &str) -> String {
    exchange(server, user, mechanism, message).await.1
}

async fn exchange(
    server: &Server,
    user: &str,
    mechanism: &str,
    message: &str,
) -> (Encrypted, String) {
    let tls = Tls::trusting(server).with_application_protocol();
    let mut stream = tls.connect_directly(server).await.expect("TLS");
    let start = frontend::start_up(PROTOCOL_3_0, &[("user", user), ("database", "postgres")]);
    stream.write_all(&start).await.expect("written");
    let offered = one_message(&mut stream).await;
    assert!(offered.contains("SCRAM-SHA-256-PLUS"), "{offered}");
    let length = u32::try_from(message.len()).expect("short").to_be_bytes();
    let body = [mechanism.as_bytes(), &[0], &length, message.as_bytes()].concat();
    stream.write_all(&frontend::message('p', &body)).await.expect("written");
    let answer = one_message(&mut stream).await;
    (stream, answer)
}

async fn one_message(stream: &mut (impl AsyncReadExt + Unpin)) -> String {
    let mut head = [0; 5];
    stream.read_exact(&mut head).await.expect("a message");
    let length = u32::from_be_bytes(head[1..].try_into().expect("four bytes"));
    let mut body = vec![0; length as usize - 4];
    stream.read_exact(&mut body).await.expect("its body");
    format!("{}{}", char::from(head[0]), String::from_utf8_lossy(&body))
}

fn salt_of(answer: &str) -> String {
    let salt = answer.split(',').find(|part| part.starts_with("s="));
    salt.unwrap_or_else(|| panic!("no salt in {answer:?}")).to_owned()
}

#[tokio::test]
async fn scram_does_not_reveal_whether_a_role_exists() {
    let server = Server::start(Options::secure());
    let first = "n,,n=,r=abcdefghijklmnop";
    let real = first_answer(&server, "admin", "SCRAM-SHA-256", first).await;
    let nobody = first_answer(&server, "nobody", "SCRAM-SHA-256", first).await;
    let again = first_answer(&server, "nobody", "SCRAM-SHA-256", first).await;
    let other = first_answer(&server, "nobody2", "SCRAM-SHA-256", first).await;
    assert_eq!(real.len(), nobody.len(), "{real:?} and {nobody:?} look alike");
    assert!(real.ends_with("i=4096") && nobody.ends_with("i=4096"), "{real:?} {nobody:?}");
    assert_eq!(salt_of(&nobody), salt_of(&again), "the salt of a name is stable");
    assert_ne!(salt_of(&nobody), salt_of(&other));
    let mut errors_seen = Vec::new();
    for (user, password) in [("admin", "wrong"), ("nobody", "wrong")] {
        let mut settings = config(&server);
        settings.user(user).password(password);
        let error = connect_as(&server, &settings).await.expect_err("refused");
        errors_seen.push(format!("{} {error}", sqlstate(&error)).replace(user, "USER"));
    }
    assert_eq!(errors_seen[0], errors_seen[1]);
}

#[tokio::test]
async fn scram_rejects_channel_binding_downgrades() {
    let server = Server::start(Options::secure());
    for (mechanism, message, code) in [
        // The `y` flag says that the client supports channel binding but was not offered it, which
        // indicates a downgrade.
        ("SCRAM-SHA-256", "y,,n=,r=abcdefghijklmnop", "C28000"),
        ("SCRAM-SHA-256", "p=tls-server-end-point,,n=,r=abcdefghijklmnop", "C08P01"),
        ("SCRAM-SHA-256-PLUS", "n,,n=,r=abcdefghijklmnop", "C08P01"),
        ("SCRAM-SHA-256-PLUS", "p=tls-unique,,n=,r=abcdefghijklmnop", "C08P01"),
        ("SCRAM-SHA-1", "n,,n=,r=abcdefghijklmnop", "C08P01"),
        ("SCRAM-SHA-256", "", "C08P01"),
        ("SCRAM-SHA-256", "n,,m=ext,n=,r=abc", "C08P01"),
    ] {
        let answer = first_answer(&server, "admin", mechanism, message).await;
        assert!(
            answer.starts_with('E') && answer.contains(code),
            "{mechanism} {message}: {answer:?}"
        );
    }
}

/// The client computes the SCRAM iterations and the server does not, so a wrong proof costs the
/// server almost no CPU. The server also caps the iteration count that it asks for.
#[tokio::test]
async fn scram_iterations_cost_the_server_no_cpu() {
    const ATTEMPTS: u32 = 20;
    /// The limit on the server's CPU time, in ticks of 10 ms. If the server computed a million
    /// SCRAM iterations, each attempt would take at least a third of a second.
    const MOST_TICKS: u64 = 200;
    let server = Server::start(Options::secure());
    let admin = connect(&server).await;
    let key = format!("{}=", "A".repeat(43));
    for (role, rounds) in [("costly", 1_000_000), ("endless", 2_000_000_000)] {
        let verifier = format!("SCRAM-SHA-256${rounds}:c2FsdHNhbHQ=${key}:{key}");
        let sql = format!("create role {role} login password '{verifier}'");
        admin.batch_execute(&sql).await.expect("a verifier that was made elsewhere");
    }
    let first = "n,,n=,r=abcdefghijklmnop";
    let endless = first_answer(&server, "endless", "SCRAM-SHA-256", first).await;
    assert!(endless.ends_with("i=4096"), "the iteration count is capped: {endless:?}");
    let before = server.cpu_ticks();
    for _ in 0..ATTEMPTS {
        let (mut stream, answer) = exchange(&server, "costly", "SCRAM-SHA-256", first).await;
        assert!(answer.ends_with("i=1000000"), "{answer:?}");
        let nonce = answer.split(',').find_map(|part| part.split_once("r=")).expect("a nonce").1;
        let last = format!("c=biws,r={nonce},p={key}");
        stream.write_all(&frontend::message('p', last.as_bytes())).await.expect("written");
        let refusal = one_message(&mut stream).await;
        assert!(refusal.starts_with('E') && refusal.contains("C28P01"), "{refusal:?}");
    }
    let ticks = server.cpu_ticks() - before;
    assert!(ticks < MOST_TICKS, "{ticks} hundredths of a second for {ATTEMPTS} wrong proofs");
}

/// A ClientHello for TLS 1.1 or older gets an alert instead of a handshake.
#[test]
fn old_versions_of_tls_are_refused() {
    let server = Server::start(Options::secure());
    for version in [0x0300_u16, 0x0301, 0x0302] {
        let mut hello = version.to_be_bytes().to_vec();
        hello.extend([7; 32]);
        hello.push(0);
        // ECDHE-RSA-AES128-SHA and RSA-AES128-SHA; no compression; no extensions.
        hello.extend([0, 4, 0xc0, 0x13, 0x00, 0x2f, 1, 0]);
        let length = u32::try_from(hello.len()).expect("short").to_be_bytes();
        let handshake = [&[1], &length[1..], &hello].concat();
        let length = u16::try_from(handshake.len()).expect("short").to_be_bytes();
        let record = [&[22, 3, 1], &length[..], &handshake].concat();
        let mut wire = Wire::open(&server);
        wire.send(&frontend::ssl_request());
        let mut byte = [0];
        std::io::Read::read_exact(&mut wire.stream, &mut byte).expect("an answer");
        assert_eq!(byte, *b"S");
        wire.send(&record);
        let answer = wire.until_closed(Duration::from_secs(15));
        assert_eq!(answer.first(), Some(&21), "{version:x}: an alert: {answer:?}");
    }
}

/// Two thousand wrong cancel keys cancel nothing and get no response.
#[test]
fn wrong_cancel_keys_have_no_effect_or_response() {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    assert!(wire.secret.len() >= 4, "a key");
    wire.send(&frontend::query("select pg_sleep(3), 42"));
    let mut random = StdRng::seed_from_u64(tests::seed());
    let begun = Instant::now();
    for _ in 0..2_000 {
        let mut guess = wire.secret.clone();
        let at = random.random_range(0..guess.len());
        guess[at] ^= random.random_range(1..=255_u8);
        let mut other = Wire::open(&server);
        other.send(&frontend::cancel(wire.process_id, &guess));
        assert!(other.until_closed(Duration::from_secs(15)).is_empty(), "no hint");
    }
    println!("2000 guesses in {:?}", begun.elapsed());
    assert_eq!(wire.until_ready().iter().filter(|message| message.kind == 'E').count(), 0);
}

/// Sends randomly mutated versions of driver messages: statements, portals and all three COPY
/// formats. This covers the threats W5 and W11 in `SECURITY.md`.
#[test]
fn mutated_messages_cause_no_panic() {
    const SEQUENCES: u32 = 25_000;
    let seconds = std::env::var("SECURITY_FUZZ_SECONDS").ok().and_then(|text| text.parse().ok());
    let limit = seconds.map(Duration::from_secs);
    let mut server = Server::start(Options::default());
    Wire::start(&server).run("create table c (a int primary key, b text, d jsonb, e numeric)");
    let binary = [
        &b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\0\x04\0\0\0\x04\0\0\0\x07\0\0\0\x01x\0\0\0\x03\x01{}"
            [..],
        b"\xff\xff\xff\xff\xff\xff",
    ];
    let copy = |options: &str, piece: &[u8]| {
        let start = frontend::query(&format!("copy c from stdin {options}"));
        [start, frontend::copy_data(piece), frontend::copy_done()].concat()
    };
    let samples: Vec<Vec<u8>> = vec![
        frontend::extended("select $1::int + $2::numeric, $3", &["1", "2.5", "x"]),
        [
            frontend::parse("s", "select a, d from c where b = $1", &[25]),
            frontend::bind_as("p", "s", &[1], &[Some(b"x")], &[1, 0]),
            frontend::describe('P', "p"),
            frontend::execute("p", 2),
            frontend::close('S', "s"),
        ]
        .concat(),
        copy("", b"1\tx\\n\\x41\t{\"a\": [1]}\t2.5\n2\t\\N\t\\N\t\\N\n\\.\n"),
        copy("(format csv, header)", b"a,b,d,e\n1,\"x\"\"y\",\"[1, 2]\",2.5\n"),
        copy("(format binary)", &binary.concat()),
        frontend::query("copy (select * from c) to stdout (format binary); select 1"),
        [frontend::query("begin"), frontend::copy_fail("no"), frontend::flush()].concat(),
    ];
    let first = tests::seed();
    let mut random = StdRng::seed_from_u64(first);
    let begun = Instant::now();
    let mut rounds = 0;
    while limit.map_or(rounds < SEQUENCES, |limit| begun.elapsed() < limit) {
        let mut wire = Wire::start(&server);
        // Each connection has its own generator, because the server may close it at any point.
        let mut random = StdRng::seed_from_u64(random.random());
        for _ in 0..20 {
            let mut bytes = samples[random.random_range(0..samples.len())].clone();
            for _ in 0..random.random_range(0..4) {
                let at = random.random_range(0..bytes.len());
                match random.random_range(0..4) {
                    0 => bytes[at] = random.random(),
                    1 => bytes[at] ^= 1 << random.random_range(0..8),
                    2 => bytes.truncate(at + 1),
                    _ => bytes.insert(at, [0, 1, 0x7f, 0xff][random.random_range(0..4)]),
                }
            }
            rounds += 1;
            // The server may already have closed the connection.
            if wire.try_send(&[&bytes[..], &frontend::sync()].concat()).is_err() {
                break;
            }
        }
        wire.close();
    }
    println!("{rounds} mutated sequences");
    assert_eq!(values(&Wire::start(&server).run("select 42")), ["42"], "others work");
    assert!(server.is_running(), "seed {first}");
    assert!(!server.log().contains("panicked"), "seed {first}:\n{}", server.log());
}

fn files(folder: &Path, found: &mut Vec<std::path::PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a folder").flatten() {
        let path = entry.path();
        found.push(path.clone());
        if path.is_dir() {
            files(&path, found);
        }
    }
}

/// Passwords appear in no log, metric, view or file. Only the owner can access the data directory
/// and the key files.
#[tokio::test]
async fn passwords_never_reach_logs_metrics_views_or_files() {
    let mut server = Server::start(Options::secure().with(&["--log-level", "trace"]));
    let admin = connect(&server).await;
    let secret = server.password();
    for sql in [
        format!("create role keeper login password '{CANARY}'"),
        format!("alter role keeper password '{CANARY}2'"),
    ] {
        admin.batch_execute(&sql).await.expect("a role");
    }
    assert_eq!(failure(&admin, &format!("alter role nobody password '{CANARY}'")).await, "42704");
    rows(&admin, "set log_min_error_statement = error").await;
    let misquoted = format!("create subscription s connection \"password={CANARY}\" publication p");
    assert_eq!(failure(&admin, &misquoted).await, "42601");
    let mut settings = config(&server);
    settings.user("keeper").password(format!("{CANARY}3"));
    let error = connect_as(&server, &settings).await.expect_err("a wrong password");
    assert_eq!(sqlstate(&error), "28P01");
    settings.password(format!("{CANARY}2"));
    let keeper = connect_as(&server, &settings).await.expect("the right password");
    for sql in ["select rolpassword from pg_authid", "select * from pg_authid"] {
        assert_eq!(failure(&keeper, sql).await, "42501", "{sql}");
    }
    let shown = rows(&admin, "select query from pg_stat_activity").await.join("\n");
    assert!(!shown.contains(CANARY), "{shown}");
    let stored = rows(&admin, "select rolpassword from pg_authid where rolname = 'keeper'").await;
    assert!(stored[0].starts_with("SCRAM-SHA-256$4096:"), "{stored:?}");
    let metrics = http_get(server.http_address(), "/metrics").map(|(_, body)| body);
    assert!(!metrics.unwrap_or_default().contains(CANARY), "metrics");
    drop((admin, keeper));
    assert!(server.stop().success());
    let log = server.log();
    assert!(log.contains("create subscription") && log.contains("received SIGTERM"), "{log}");
    for secret in [CANARY, &secret] {
        assert!(!log.contains(secret), "{secret} is in the log");
    }
    let data = server.data_directory();
    let mut found = vec![data.clone()];
    files(&data, &mut found);
    for path in found {
        let mode = std::fs::metadata(&path).expect("there").permissions().mode() & 0o777;
        if path == data || path.extension().is_some_and(|end| end == "key") {
            assert_eq!(mode & 0o077, 0, "{}: {mode:o}", path.display());
        }
        if path.is_file() {
            let bytes = std::fs::read(&path).expect("readable");
            let canary = CANARY.as_bytes();
            let holds = bytes.windows(canary.len()).any(|window| window == canary);
            assert!(!holds, "{} holds a password", path.display());
        }
    }
}

/// Each action is denied without its grant and allowed with it.
#[tokio::test]
async fn privileges_are_checked_for_every_action() {
    let server = Server::start(Options::default());
    let admin = connect(&server).await;
    admin
        .batch_execute(
            "create role plain login; create schema s; create table s.t (a int primary key, b int);
             insert into s.t values (1, 1); create sequence s.q; create view s.v as select a from s.t",
        )
        .await
        .expect("created");
    let mut settings = config(&server);
    settings.user("plain");
    let plain = connect_as(&server, &settings).await.expect("a session");
    assert_eq!(failure(&plain, "select * from s.t").await, "42501", "the schema");
    admin.batch_execute("grant usage on schema s to plain").await.expect("granted");
    for (sql, grant) in [
        ("select a from s.t", "select on s.t"),
        ("insert into s.t values (2, 2)", "insert on s.t"),
        ("update s.t set b = 3 where a = 1", "update on s.t"),
        ("delete from s.t where a = 2", "delete on s.t"),
        ("truncate s.t", "truncate on s.t"),
        ("select nextval('s.q')", "usage on sequence s.q"),
        ("select * from s.v", "select on s.v"),
        ("create table s.own (a int)", "create on schema s"),
    ] {
        // UPDATE and DELETE also need the SELECT privilege for their WHERE clause. The loop's first
        // case has already granted it.
        assert_eq!(failure(&plain, sql).await, "42501", "{sql} before the grant");
        admin.batch_execute(&format!("grant {grant} to plain")).await.expect("granted");
        if let Err(error) = plain.batch_execute(sql).await {
            panic!("{sql} after the grant: {error:?}");
        }
    }
    for sql in [
        "drop table s.t",
        "alter table s.t add column c int",
        "create index on s.t (b)",
        "create role more",
        "alter role plain superuser",
        "alter role admin password 'x'",
        "set role admin",
        "set session authorization admin",
        "copy s.t from '/etc/passwd'",
        "copy s.t to program 'true'",
        "drop schema s cascade",
        "reassign owned by admin to plain",
        "select rolpassword from pg_authid",
    ] {
        let code = failure(&plain, sql).await;
        assert!(["42501", "0A000"].contains(&code.as_str()), "{sql}: {code}");
    }
    // As in PostgreSQL, a GRANT by a role that lacks the grant option gives a warning and grants
    // nothing.
    admin.batch_execute("create role other").await.expect("a role");
    plain.batch_execute("grant select on s.t to other, public").await.expect("a warning");
    let granted = "select has_table_privilege('other', 's.t', 'select')";
    assert_eq!(rows(&admin, granted).await, ["f"]);
    let kept = rows(&admin, "select rolsuper from pg_roles where rolname = 'plain'").await;
    assert_eq!(kept, ["f"]);
}

/// A new session inherits no settings, prepared statements, temporary objects or locks from an
/// earlier session. This holds whether or not both sessions run on the same query processor.
#[tokio::test]
async fn new_sessions_inherit_no_state() {
    for isolation in ["thread", "process"] {
        let options = ["--qp-max-age", "1s", "--qp-isolation", isolation];
        let server = Server::start(Options::default().with(&options));
        connect(&server).await.batch_execute("create role plain").await.expect("a role");
        for round in 0..4 {
            let one = connect(&server).await;
            for (sql, expected) in [
                ("select count(*) from pg_prepared_statements", "0"),
                ("select count(*) from pg_cursors", "0"),
                ("show application_name", ""),
                ("select current_setting('own.canary', true) is null", "t"),
                ("select current_user, session_user", "admin|admin"),
            ] {
                assert_eq!(rows(&one, sql).await, [expected], "{sql}, round {round}, {isolation}");
            }
            for (sql, code) in [
                (format!("execute p_{round}"), "26000"),
                ("select * from leftover".to_owned(), "42P01"),
                ("fetch held".to_owned(), "34000"),
                ("select currval('numbers')".to_owned(), "42P01"),
            ] {
                assert_eq!(failure(&one, &sql).await, code, "{sql}, round {round}, {isolation}");
            }
            // Blocks until the previous session has ended and released its lock.
            one.batch_execute("set statement_timeout = '10s'; select pg_advisory_lock(7)")
                .await
                .expect("a lock ends with its session");
            one.batch_execute(&format!(
                "create temp table leftover as select '{CANARY}' as secret;
                 create temp sequence numbers; select nextval('numbers');
                 declare held cursor with hold for select '{CANARY}';
                 set application_name = '{CANARY}'; set own.canary = '{CANARY}';
                 prepare p_{} as select 1; set search_path = nowhere; set role plain",
                round + 1
            ))
            .await
            .expect("set");
            drop(one);
            // Wait for the query processor to be replaced, but only after one of the rounds. The
            // test then covers both consecutive sessions that share a query processor and
            // consecutive sessions that do not.
            if round == 1 {
                wait_for_increase(&server, "quorate_query_processor_starts_total", 1);
            }
        }
    }
}
