//! Measures how much of the differential test corpus the `sqlparser` crate rejects. The figures
//! support the design decision on the SQL engine. Run with `--nocapture` to see them.

use std::fs;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};

use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::parser::Parser;

/// The directory of PostgreSQL's recorded answers. The test reads the statements from these files,
/// because they contain the corpus with its templates already expanded.
const ANSWERS: &str = "../../tests/differential/answers";
/// The stack size of the parsing thread. It is large because sqlparser recurses without growing the
/// stack.
const STACK_BYTES: usize = 256 << 20;

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("a readable folder");
    entries.map(|entry| entry.expect("a readable entry").path()).collect()
}

/// Reverses the escapes `\\`, `\n`, `\t` and `\xHH` of an answer file.
fn unescape(text: &str) -> String {
    let (mut bytes, mut rest) = (Vec::new(), text);
    while let Some((before, escape)) = rest.split_once('\\') {
        bytes.extend(before.bytes());
        let (byte, length) = match escape.as_bytes()[0] {
            b'n' => (b'\n', 1),
            b't' => (b'\t', 1),
            b'x' => (u8::from_str_radix(&escape[1..3], 16).expect("two hex digits"), 3),
            other => (other, 1),
        };
        bytes.push(byte);
        rest = &escape[length..];
    }
    bytes.extend(rest.bytes());
    String::from_utf8_lossy(&bytes).into_owned()
}

#[derive(Default)]
struct Count {
    accepted: usize,
    rejected_by_sqlparser: usize,
}

impl Count {
    fn print(&self, label: &str) {
        let Count { accepted, rejected_by_sqlparser: rejected } = *self;
        let percent = 100.0 * rejected as f64 / accepted.max(1) as f64;
        eprintln!("{label:16} sqlparser rejects {rejected} of {accepted} ({percent:.1} %)");
    }
}

fn count(area: &Path) -> Count {
    let mut count = Count::default();
    for file in entries(area) {
        let text = fs::read_to_string(file).expect("a readable answer file");
        for sql in text.lines().filter_map(|line| line.strip_prefix("sql ")).map(unescape) {
            if syntax::parse(&sql).is_ok() {
                count.accepted += 1;
                let parsed =
                    catch_unwind(|| Parser::parse_sql(&PostgreSqlDialect {}, &sql).is_ok());
                count.rejected_by_sqlparser += usize::from(!parsed.unwrap_or(false));
            }
        }
    }
    count
}

#[test]
fn sqlparser_crate_cannot_parse_all_differential_test_statements() {
    let measure = || {
        let mut areas = entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join(ANSWERS));
        areas.sort();
        let mut total = Count::default();
        for area in areas.iter().filter(|area| area.is_dir()) {
            let count = count(area);
            count.print(&area.file_name().unwrap_or_default().to_string_lossy());
            total.accepted += count.accepted;
            total.rejected_by_sqlparser += count.rejected_by_sqlparser;
        }
        total
    };
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(measure);
    let total = thread.expect("a thread").join().expect("the measurement completes");
    total.print("total");
    assert!(total.accepted > 10_000, "the corpus was not found");
    assert!(total.rejected_by_sqlparser > 0, "the decision record is out of date");
}
