//! Parsing of cursor statements.

use std::assert_matches;

use procedures::{Direction, Kind, Opened, parse};

fn first(statement: &str) -> Result<Kind, String> {
    let body = format!("declare c cursor (n int) for select n; begin {statement} end");
    match parse(&body) {
        Ok(block) => Ok(block.body[0].kind.clone()),
        Err(failure) => Err(failure.message),
    }
}

#[test]
fn fetch_directions_parse_as_in_postgresql() {
    let step = |statement: &str| match first(statement) {
        Ok(Kind::Fetch { step, .. }) => {
            Ok((step.direction, step.count.map(|count| count.text().to_owned())))
        }
        Ok(other) => Err(format!("{other:?}")),
        Err(message) => Err(message),
    };
    for (statement, direction, count) in [
        ("fetch c into x;", Direction::Forward(1), None),
        ("fetch next from c into x;", Direction::Forward(1), None),
        ("fetch last in c into x;", Direction::Absolute(-1), None),
        ("fetch relative -n from c into x, y;", Direction::Relative(0), Some("-n")),
        ("fetch backward from c into x;", Direction::Backward(1), None),
        ("move c;", Direction::Forward(1), None),
        ("move forward all from c;", Direction::Forward(i64::MAX), None),
        ("move 3 from c;", Direction::Forward(0), Some("3")),
        ("move backward 2 in c;", Direction::Backward(0), Some("2")),
        ("move forward c;", Direction::Forward(1), None),
    ] {
        let expected = (direction, count.map(str::to_owned));
        assert_eq!(step(statement), Ok(expected), "{statement}");
    }
    assert_eq!(
        step("fetch all from c into x;"),
        Err("FETCH statement cannot return multiple rows".to_owned())
    );
}

#[test]
fn cursor_arguments_are_positional_or_named() {
    let Ok(Kind::Open { what: Opened::Bound(arguments), .. }) = first("open c(1, n := f(2));")
    else {
        panic!("no cursor");
    };
    let arguments: Vec<_> =
        arguments.iter().map(|(name, value)| (name.as_deref(), value.text())).collect();
    assert_eq!(arguments, [(None, "1"), (Some("n"), "f(2)")]);
    assert_matches!(first("for r in c(1) loop null; end loop;"), Ok(Kind::ForCursor { .. }));
    assert_matches!(first("for r in select 1 loop null; end loop;"), Ok(Kind::ForQuery { .. }));
    assert_matches!(first("get stacked diagnostics x = row_count;"),
        Err(message) if message.contains("STACKED"));
}
