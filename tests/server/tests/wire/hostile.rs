//! Clients that violate the protocol, stall, flood or send extreme statements are rejected without
//! affecting other sessions.

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

use std::io::Write;
use std::time::{Duration, Instant};

use tests::wire::{PROTOCOL_3_0, Wire, errors, frontend, shape, values};
use tests::{Options, Server};

const MEBIBYTE: u64 = 1 << 20;
const CLOSE_LIMIT: Duration = Duration::from_secs(30);

/// The type byte and length of ReadyForQuery.
const READY: &[u8] = b"Z\0\0\0\x05";

fn contains_bytes(bytes: &[u8], piece: &[u8]) -> bool {
    bytes.windows(piece.len()).any(|window| window == piece)
}

fn server() -> Server {
    Server::start(Options::default())
}

/// Asserts that a new session can connect and run a statement promptly.
fn assert_others_served(server: &Server) {
    let begun = Instant::now();
    assert_eq!(values(&Wire::start(server).run("select 42")), ["42"], "others work");
    assert!(begun.elapsed() < Duration::from_secs(15), "others wait {:?}", begun.elapsed());
}

#[test]
fn invalid_startup_lengths_and_versions_are_rejected() {
    let server = server();
    for length in [0_u32, 3, 4, 7, 10_001, 1 << 20, 0x7fff_ffff, 0x8000_0000, 0xffff_ffff] {
        let mut wire = Wire::open(&server);
        wire.send(&[length.to_be_bytes(), PROTOCOL_3_0.to_be_bytes()].concat());
        let answer = wire.until_closed(CLOSE_LIMIT);
        assert!(!contains_bytes(&answer, READY), "length {length}: no session");
    }
    for code in [0_u32, 1, 0x0001_0000, 0x0002_0000, 0x0004_0000, 0xffff_ffff] {
        let mut wire = Wire::open(&server);
        wire.send(&frontend::untyped(code, b"user\0admin\0\0"));
        let answer = wire.until_closed(CLOSE_LIMIT);
        assert!(!contains_bytes(&answer, READY), "protocol {code:x}: no session");
    }
    assert_others_served(&server);
}

#[test]
fn malformed_startup_messages_are_rejected() {
    let server = server();
    let bodies: &[&[u8]] = &[
        b"",
        b"\0",
        b"user",
        b"user\0",
        b"user\0admin",
        b"user\0admin\0database",
        b"database\0postgres\0\0",
        b"user\0\0\0",
        b"user\0\xff\xfe\0\0",
        b"user\0admin\0no_such_setting\x001\0\0",
    ];
    for body in bodies {
        let mut wire = Wire::open(&server);
        wire.send(&frontend::untyped(PROTOCOL_3_0, body));
        let answer = wire.until_closed(CLOSE_LIMIT);
        assert!(contains_bytes(&answer, b"SFATAL"), "{body:?} gets an error: {answer:?}");
        assert!(!contains_bytes(&answer, READY), "{body:?} gets no session: {answer:?}");
    }
    assert_others_served(&server);
}

#[test]
fn invalid_message_length_or_type_ends_the_session() {
    let server = server();
    for (kind, length) in [
        (b'Q', 0_u32),
        (b'Q', 3),
        (b'Q', 0x7fff_ffff),
        (b'Q', 0xffff_ffff),
        (b'P', 0x8000_0000),
        (b'S', 1 << 20),
        (b'd', 0x4000_0001),
    ] {
        let mut wire = Wire::start(&server);
        wire.send(&[&[kind][..], &length.to_be_bytes()].concat());
        println!("{} with a length of {length}", char::from(kind));
        let answer = wire.until_closed(CLOSE_LIMIT);
        assert!(contains_bytes(&answer, b"C08P01"), "{} {length}: {answer:?}", char::from(kind));
    }
    for kind in ['?', '\u{1}', 'z', '\0'] {
        let mut wire = Wire::start(&server);
        wire.send(&frontend::message(kind, b"whatever"));
        let messages = wire.until('Z');
        assert_eq!((shape(&messages).as_str(), errors(&messages).as_str()), ("E", "08P01"));
    }
    assert_others_served(&server);
}

#[test]
fn declared_message_lengths_allocate_no_memory() {
    let server = server();
    let before = server.memory_bytes().0;
    let mut clients = Vec::new();
    for _ in 0..200 {
        let mut wire = Wire::start(&server);
        // Declares a 10 MiB message but sends only a few bytes. Only received bytes may use memory.
        let head = [&b"Q"[..], &(10_u32 << 20).to_be_bytes()].concat();
        wire.send(&[&head[..], b"select 1"].concat());
        clients.push(wire);
    }
    assert_others_served(&server);
    let grown = server.memory_bytes().0.saturating_sub(before) / MEBIBYTE;
    assert!(grown < 64, "200 clients that declared 10 MiB each: {grown} MiB");
}

#[test]
fn repeated_ssl_and_gss_requests_are_limited() {
    let server = server();
    let mut wire = Wire::open(&server);
    let pair = [frontend::ssl_request(), frontend::gss_request()].concat();
    // Wait for the response to each encryption request before sending the next. The server rejects
    // pipelined requests anyway, so they would not test its limit on the number of encryption
    // requests.
    let mut answers = 0;
    for request in [&pair[..8], &pair[8..]].into_iter().cycle().take(10_000) {
        let mut byte = [0];
        if wire.stream.write_all(request).is_err() {
            break;
        }
        match std::io::Read::read(&mut wire.stream, &mut byte) {
            Ok(1) if byte == *b"N" => answers += 1,
            _ => break,
        }
    }
    assert!(answers <= 4, "{answers} requests were answered with N");
    assert_others_served(&server);
}

#[test]
fn stalled_handshakes_time_out_without_blocking_others() {
    let server = server();
    let mut stalled = Vec::new();
    for number in 0..300 {
        let mut wire = Wire::open(&server);
        match number % 3 {
            0 => {}
            1 => wire.send(&[0, 0, 0]),
            _ => wire.send(&frontend::start_up(PROTOCOL_3_0, &[("user", "admin")])[..12]),
        }
        stalled.push(wire);
    }
    assert_others_served(&server);
    for wire in &mut stalled {
        wire.until_closed(CLOSE_LIMIT);
    }
    assert_others_served(&server);
}

/// The server must serve new sessions while the sessions that sleep or compute outnumber the
/// machine's cores.
#[test]
fn long_statements_do_not_block_other_sessions() {
    let server = server();
    let work = "select count(*) from generate_series(1, 100000) a, generate_series(1, 100000) b";
    // The planner computes this constant, which takes quadratic time.
    let constant = "select length(regexp_replace(repeat('a', 10000000), 'a*b|a', '', 'g'))";
    for sql in ["select pg_sleep(60)", "select pg_sleep(60) from pg_class limit 1", work, constant]
    {
        let mut busy = Vec::new();
        for number in 0..12 {
            let mut wire = Wire::start(&server);
            match number % 2 {
                0 => wire.send(&frontend::query(sql)),
                _ => wire.send(&[frontend::extended(sql, &[]), frontend::sync()].concat()),
            }
            busy.push(wire);
            assert_others_served(&server);
        }
        let begun = Instant::now();
        for wire in &mut busy {
            // A cancel request has no effect if it arrives before the statement starts.
            let mut has_ended = false;
            while !has_ended {
                wire.cancel(&server);
                has_ended = wire.has_answer(Duration::from_secs(1));
                assert!(begun.elapsed() < Duration::from_secs(15), "cancel is taken during {sql}");
            }
            assert_eq!(errors(&wire.until_ready()), "57014", "{sql}");
        }
    }
}

/// `statement_timeout` interrupts every kind of long-running work.
#[test]
fn statement_timeout_ends_endless_statements() {
    let server = server();
    let mut wire = Wire::start(&server);
    wire.run("create table many as select g from generate_series(1, 20000) g");
    wire.run("set statement_timeout = '300ms'");
    for sql in [
        "select pg_sleep(600)",
        "select count(*) from many a, many b, many c",
        "select count(*) from many a join many b on a.g < b.g join many c on b.g < c.g",
        "select max(g) from generate_series(1, 1000000000000) g",
        "with recursive r as (select 1 n union all select n + 1 from r) select max(n) from r",
        "select sum(length(repeat('x', g))) from generate_series(1, 1000000000) g",
        "select length(regexp_replace(repeat('a', 1000000), 'a*b|a', '', 'g'))",
        "do $$ begin loop null; end loop; end $$",
        "insert into many select a.g from many a, many b",
    ] {
        let begun = Instant::now();
        assert_eq!(errors(&wire.query(sql)), "57014", "{sql}");
        assert!(begun.elapsed() < Duration::from_secs(15), "{sql}: {:?}", begun.elapsed());
    }
    wire.run("reset statement_timeout");
    assert_eq!(
        values(&wire.run("select count(*) from many")),
        ["20000"],
        "nothing was left behind"
    );
}

#[test]
fn queries_before_authentication_are_not_executed() {
    let server = Server::start(Options::secure());
    let plain = [
        frontend::start_up(PROTOCOL_3_0, &[("user", "admin"), ("database", "postgres")]),
        frontend::query("select 1"),
    ];
    let mut wire = Wire::open(&server);
    wire.send(&plain.concat());
    let answer = wire.until_closed(CLOSE_LIMIT);
    assert!(!contains_bytes(&answer, READY) && !contains_bytes(&answer, b"T\0\0"), "{answer:?}");
    for first in [frontend::query("select 1"), frontend::sync(), frontend::copy_data(b"x")] {
        let mut wire = Wire::open(&server);
        wire.send(&first);
        let answer = wire.until_closed(CLOSE_LIMIT);
        assert!(
            !contains_bytes(&answer, READY) && !contains_bytes(&answer, b"T\0\0"),
            "{answer:?}"
        );
    }
}

#[test]
fn random_bytes_cause_no_panic() {
    use rand::{RngExt, SeedableRng};
    let mut server = server();
    let seed = tests::seed();
    let mut random = rand::rngs::StdRng::seed_from_u64(seed);
    for round in 0..300 {
        let mut bytes = vec![0; random.random_range(1..400)];
        random.fill(&mut bytes[..]);
        let mut wire = match round % 2 {
            0 => Wire::open(&server),
            _ => Wire::start(&server),
        };
        if round % 2 == 1 && round % 4 == 1 {
            // Add a valid header, so that the server parses the random body.
            let kinds = b"QPBEDCHSfdcFp";
            let kind = char::from(kinds[random.random_range(0..kinds.len())]);
            bytes = frontend::message(kind, &bytes);
        }
        // The server may already have closed the connection.
        let _ = wire.try_send(&[&bytes[..], &frontend::sync()].concat());
        wire.close();
    }
    assert_others_served(&server);
    assert!(server.is_running());
    assert!(!server.log().contains("panicked"), "a panic, seed {seed}:\n{}", server.log());
}

/// Runs a statement in both protocols. Its SQLSTATE, empty on success, must be in `allowed`, and
/// the session must stay usable.
fn assert_answered(server: &Server, what: &str, sql: &str, allowed: &[&str]) {
    for extended in [false, true] {
        let mut wire = Wire::start(server);
        let answer = match extended {
            false => wire.query(sql),
            true => wire.exchange(&[frontend::extended(sql, &[]), frontend::sync()]),
        };
        let code = errors(&answer);
        assert!(shape(&answer).ends_with('Z'), "{what}: the session lives, extended {extended}");
        assert!(allowed.contains(&code.as_str()), "{what}: `{code}` is not of {allowed:?}");
        assert_eq!(values(&wire.run("select 'alive'")), ["alive"], "{what}");
    }
}

#[test]
fn deeply_nested_statements_return_a_result_or_error() {
    let mut server = server();
    let nested = |open: &str, inner: &str, close: &str, depth: usize| {
        format!("select {}{inner}{}", open.repeat(depth), close.repeat(depth))
    };
    // PostgreSQL returns 54001, or 42601 if its parser runs out of stack first.
    let deep = &["", "54001", "42601"];
    assert_answered(&server, "parentheses", &nested("(", "1", ")", 10_000), deep);
    assert_answered(&server, "100,000 parentheses", &nested("(", "1", ")", 100_000), deep);
    assert_answered(
        &server,
        "unclosed parentheses",
        &nested("(", "1", "", 10_000),
        &["54001", "42601"],
    );
    assert_answered(&server, "functions", &nested("abs(", "1", ")", 10_000), deep);
    assert_answered(&server, "subqueries", &nested("(select ", "1", ")", 5_000), deep);
    assert_answered(&server, "NOT", &nested("not ", "true", "", 20_000), deep);
    assert_answered(&server, "minus", &nested("- ", "1", "", 20_000), deep);
    assert_answered(&server, "CASE", &nested("case when true then ", "1", " end", 5_000), deep);
    assert_answered(
        &server,
        "casts",
        &nested("1", "", "::int", 20_000).replacen(&"1".repeat(20_000), "1", 1),
        deep,
    );
    assert_answered(
        &server,
        "ARRAY",
        &nested("array[", "1", "]", 5_000),
        &["54001", "42601", "54000"],
    );
    assert_answered(&server, "a sum", &format!("select 1{}", " + 1".repeat(20_000)), deep);
    assert_answered(&server, "OR", &format!("select true{}", " or false".repeat(20_000)), deep);
    assert_answered(&server, "AND", &format!("select true{}", " and true".repeat(20_000)), deep);
    assert_answered(
        &server,
        "concatenation",
        &format!("select ''{}", " || 'a'".repeat(20_000)),
        deep,
    );
    assert_answered(
        &server,
        "UNION",
        &format!("select 1{}", " union all select 1".repeat(5_000)),
        deep,
    );
    let joins: String = (0..2_000).map(|n| format!(" cross join (select 1) t{n}")).collect();
    assert_answered(&server, "joins", &format!("select 1 from (select 1) t{joins}"), deep);
    let json = format!("select '{}{}'::json is null", "[".repeat(100_000), "]".repeat(100_000));
    assert_answered(&server, "JSON", &json, deep);
    assert!(server.is_running(), "the node lives");
}

#[test]
fn very_wide_statements_return_a_result_or_error() {
    let server = server();
    let items: Vec<String> = (0..100_000).map(|number| number.to_string()).collect();
    let mut wire = Wire::start(&server);
    let answer = wire.run(&format!("select 99999 in ({})", items.join(", ")));
    assert_eq!(values(&answer), ["t"], "100,000 IN items");
    wire.run("create table if not exists wide (a int primary key)");
    wire.run("insert into wide select g from generate_series(1, 100) g on conflict do nothing");
    let answer = wire.run(&format!("select count(*) from wide where a in ({})", items.join(", ")));
    assert_eq!(values(&answer), ["100"], "100,000 IN items on a key");
    wire.run("drop table wide");
    let name = "n".repeat(1 << 20);
    let answer = wire.run(&format!("select 1 as {name}"));
    let columns = answer.iter().find(|message| message.kind == 'T').expect("columns");
    assert_eq!(columns.body.iter().filter(|byte| **byte == b'n').count(), 63, "names are cut");
    assert_answered(&server, "an unknown long name", &format!("select * from {name}"), &["42P01"]);
    assert_answered(&server, "a long literal", &format!("select length('{name}')"), &[""]);
    let columns: Vec<String> = (0..2_000).map(|number| format!("c{number} int")).collect();
    assert_answered(
        &server,
        "columns",
        &format!("create table w ({})", columns.join(", ")),
        &["54011"],
    );
    let targets = vec!["1"; 2_000].join(", ");
    assert_answered(&server, "targets", &format!("select {targets}"), &["54011"]);
    assert_answered(&server, "a number", &format!("select {}::int", "9".repeat(1_000)), &["22003"]);
    assert_answered(
        &server,
        "a huge number",
        &format!("select {}", "9".repeat(200_000)),
        &["22003"],
    );
    assert_answered(&server, "zeros", "select 'x' || 0 / 0", &["22012"]);
    assert_answered(
        &server,
        "repeat",
        "select length(repeat('x', 2000000000))",
        &["54000", "53200", "22023"],
    );
}

#[test]
fn sort_and_aggregate_spill_beyond_query_memory() {
    let server = Server::start(Options::default().with(&["--query-memory", "16MiB"]));
    let mut wire = Wire::start(&server);
    wire.run("select 1");
    let before = server.memory_bytes().0;
    let sql = "select count(*) from (select g, repeat('y', 300) r from generate_series(1, 200000) g
               order by r, g desc offset 0) s";
    let answer = wire.run(sql);
    assert_eq!(values(&answer), ["200000"], "a sort of 60 MB in 16 MiB");
    let sql = "select count(*) from (select g % 150000, count(*) from
               generate_series(1, 300000) g group by 1) s";
    assert_eq!(values(&wire.run(sql)), ["150000"], "a grouping of many groups");
    let most = server.memory_bytes().1.saturating_sub(before) / MEBIBYTE;
    assert!(most < 128, "{most} MiB for a statement of 16 MiB");
    assert_others_served(&server);
}
