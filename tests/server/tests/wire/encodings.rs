//! Client encodings, byte order marks and line endings in the protocol, in COPY and in `quorate sql
//! -f`.

use tests::wire::{Message, PROTOCOL_3_0, Wire, errors, frontend, values};
use tests::{Options, Server};

fn first_value(answer: &[Message]) -> Vec<u8> {
    let row = answer.iter().find(|message| message.kind == 'D').expect("a row");
    row.columns().remove(0).expect("not null")
}

#[test]
fn client_encoding_converts_all_text_in_both_directions() {
    for isolation in ["thread", "process"] {
        let server = Server::start(Options::default().with(&["--qp-isolation", isolation]));
        let (mut utf8, mut wire) = (Wire::start(&server), Wire::open(&server));
        wire.start_up(PROTOCOL_3_0, &[("user", "admin"), ("client_encoding", "windows-1252")]);
        let answer =
            wire.exchange(&[frontend::message('Q', b"select ascii('\x80') || '\xe9' as \xe0\0")]);
        assert_eq!(first_value(&answer), b"8364\xe9");
        assert_eq!(answer[0].body[2..4], *b"\xe0\0");
        assert_eq!(errors(&wire.query("select chr(1078)")), "22P05");

        let array = |text: &[u8]| {
            [&[1, 0, 25, 1, 1, text.len() as u32].map(u32::to_be_bytes).concat(), text].concat()
        };
        let answer = wire.exchange(&[
            frontend::parse("", "select array[upper($1[1]) || ascii($2)]", &[1009, 25]),
            frontend::bind_as("", "", &[1, 0], &[Some(&array(b"\xe9")), Some(b"\x80")], &[1]),
            frontend::execute("", 0),
            frontend::sync(),
        ]);
        assert_eq!(first_value(&answer), array(b"\xc98364"));

        let copied = wire.run("copy (select chr(233)) to stdout");
        assert_eq!(copied[1].body, b"\xe9\n");
        wire.run("listen news");
        utf8.run("notify news, '€'");
        assert!(wire.until('A')[0].body.ends_with(b"news\0\x80\0"), "{isolation}");
    }
}

#[test]
fn copy_handles_boms_line_endings_and_encodings() {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    wire.run("create table t (id int, name text)");
    let cases: [(&str, &[u8], &str); 8] = [
        ("format csv, header", b"id,name\r1,a\r2,\"b\nc\"\r", "1a 2b\nc"),
        ("format csv, header match", b"\xef\xbb\xbfid,name\r\n1,a\r\n", "1a"),
        ("format text", b"\xef\xbb\xbf1\ta\r2\tb", "1a 2b"),
        ("encoding 'SJIS'", b"1\t\x95\\\n2\tb\n", "1表 2b"),
        ("format csv", b"1,a\n2,b\rc\n", "22P04"),
        ("format csv", b"\xff\xfe1\0", "22021"),
        ("encoding 'WIN1252'", b"1\ta\n2\t\x81\n", "22P05"),
        ("encoding 'LATIN1'", b"\xef\xbb\xbf1\ta\n", "22021"),
    ];
    for (options, data, expected) in cases {
        let sql = format!(
            "delete from t; copy t from stdin ({options}); select id || name from t order by id"
        );
        let answer = wire.exchange(&[
            frontend::query(&sql),
            frontend::copy_data(data),
            frontend::copy_done(),
        ]);
        assert_eq!(errors(&answer) + &values(&answer).join(" "), expected, "{options}");
    }

    // The server splits COPY input after 1 MiB, which here falls inside a multibyte character.
    let head = [b"1\t", &vec![b'x'; 1 << 20][..], b"\x95"].concat();
    let sql = "delete from t; copy t from stdin (encoding 'SJIS'); select right(name, 2) from t";
    let answer = wire.exchange(&[
        frontend::query(sql),
        frontend::copy_data(&head),
        frontend::copy_data(b"\\\n"),
        frontend::copy_done(),
    ]);
    assert_eq!(values(&answer), ["x表"]);
}

#[test]
fn shell_scripts_handle_boms_line_endings_and_encodings() {
    let server = Server::start(Options::default());
    let (url, file) = (
        format!("postgresql://admin@{}/postgres", server.sql_address()),
        server.data_directory().join("script.sql"),
    );
    let run = |script: &[u8]| {
        std::fs::write(&file, script).expect("written");
        let mut command = std::process::Command::new(tests::server::program());
        let output = command
            .args(["sql", &url, "--format", "csv", "--quiet", "-f"])
            .arg(&file)
            .output()
            .expect("runs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let clean = "-- a note\ncreate temp table t (s text);\ncopy t from stdin;\né\n\\.\nselect s || 'ü' as s from t;\n";
    let variants: [Vec<u8>; 6] = [
        clean.into(),
        clean.replace('\n', "\r").into(),
        format!("\u{feff}{clean}").replace('\n', "\r\n").into(),
        format!("\u{feff}{clean}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        format!("SET client_encoding = 'LATIN1';\n{clean}").chars().map(|c| c as u8).collect(),
        format!("\\restrict k\n{clean}\\unrestrict k\n").into(),
    ];
    for (number, script) in variants.iter().enumerate() {
        assert_eq!(run(script), "s\néü\n", "variant {number}");
    }
    assert!(run(b"\\restrict k\n\\conninfo\n").contains("restricted mode"));
    assert!(run(b"\nselect '\xe9';\n").contains("script.sql:2: invalid byte sequence"));
}

#[test]
fn backslash_quote_decides_whether_a_backslash_may_escape_a_quote() {
    let server = Server::start(Options::default());
    let mut wire = Wire::start(&server);
    wire.run(
        r"create function in_sql() returns text language sql as $$select E'a\'b'$$;
          create function in_plpgsql() returns text language plpgsql as $$begin return E'a\'b'; end$$;
          create function dynamic(sql text, out result text) language plpgsql
              as $$begin execute sql into result; end$$;
          create view stored as select E'a\'b'; prepare prepared as select E'a\'b'",
    );
    let escaping = [
        r"select E'a\'b'",
        "select e'a'\n'\\'b'",
        "select in_sql()",
        "select in_plpgsql()",
        r"select dynamic($$select E'a\'b'$$)",
        r"do $$begin perform E'a\'b'; end$$",
        r"create or replace function f() returns text language sql as $$select E'a\'b'$$",
    ];
    let harmless =
        [r#"select E'a''b\\', $$E'\''$$ as "\'" -- E'\''"#, "table stored", "execute prepared"];
    // The settings that allow the escape come first, so that the others meet cached plans.
    for (setting, encoding, expected) in [
        ("safe_encoding", "UTF8", ""),
        ("safe_encoding", "EUC_JP", ""),
        ("on", "SJIS", ""),
        ("safe_encoding", "SJIS", "22P06"),
        ("safe_encoding", "GB18030", "22P06"),
        ("off", "UTF8", "22P06"),
    ] {
        wire.run(&format!("set backslash_quote = {setting}; set client_encoding = {encoding}"));
        for sql in escaping {
            assert_eq!(errors(&wire.query(sql)), expected, "{setting}, {encoding}: {sql}");
            let extended = wire.exchange(&[frontend::extended(sql, &[]), frontend::sync()]);
            assert_eq!(errors(&extended), expected, "{setting}, {encoding}: {sql}");
        }
        for sql in harmless {
            wire.run(sql);
        }
        assert_eq!(values(&wire.run(r"select 'a\'")), [r"a\"]);
        wire.run("set standard_conforming_strings = off");
        assert_eq!(errors(&wire.query(r"select 'a\'b'")), expected, "{setting}, {encoding}");
        wire.run("reset standard_conforming_strings");
    }
    assert_eq!(wire.query(r"select 1, E'a\'b'")[0].fields()[&'P'], "11");
}
