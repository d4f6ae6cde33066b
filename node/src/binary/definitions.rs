//! The checksum of the serializable types in a source file, for the build script.
//!
//! Postcard encodes fields and variants by position, so two builds understand each other only if
//! these definitions are the same. The checksum errs on the safe side: it also changes with a
//! renamed field, or with a type that is in no message. It expects the layout that rustfmt gives.

/// FNV-1a, which is the same with every compiler.
fn hash(state: u64, line: &str) -> u64 {
    let step = |state: u64, byte: u8| (state ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    line.bytes().filter(|byte| *byte != b' ').fold(state, step)
}

const EMPTY: u64 = 0xcbf2_9ce4_8422_2325;

/// Sums the hashes of the items that name `Serialize` or `Deserialize`, so their order does not
/// matter. With `is_whole`, hashes all code. Comments and unit tests never count.
pub fn checksum(source: &str, is_whole: bool) -> u64 {
    let lines = source.lines().take_while(|line| *line != "mod tests {").map(str::trim);
    let lines = lines.filter(|line| !line.starts_with("//") && *line != "#[cfg(test)]");
    if is_whole {
        return lines.fold(EMPTY, hash);
    }
    let (mut sum, mut item, mut depth) = (0_u64, None, 0);
    for line in lines {
        let begins = || {
            !line.starts_with("use ")
                && (line.contains("Serialize") || line.contains("Deserialize"))
        };
        let Some(state) = item.or_else(|| begins().then_some(EMPTY)) else { continue };
        let state = hash(state, line);
        depth = (depth + line.matches('{').count()).saturating_sub(line.matches('}').count());
        item = Some(state);
        if depth == 0 && line.ends_with(['}', ';']) {
            (sum, item) = (sum.wrapping_add(state), None);
        }
    }
    sum.wrapping_add(item.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "use serde::{Deserialize, Serialize};
/// A comment.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    Get { key: Option<u32> },
    Put(Vec<Row>),
}

fn limit() -> usize {
    10
}

#[derive(
    Serialize,
)]
struct Row(u8);

impl Serialize for Id {
    fn serialize(&self) {
        write(1);
    }
}
";

    #[test]
    fn protocol_checksum_changes_with_serialized_types_and_with_nothing_else() {
        let changes = |from, to, is_whole| {
            assert!(SOURCE.contains(from), "{from}");
            checksum(&SOURCE.replace(from, to), is_whole) != checksum(SOURCE, is_whole)
        };
        for (from, to) in [
            ("Option<u32>", "Option<u64>"),
            ("    Put(", "    Audit,\n    Put("),
            ("Row(u8)", "Row(u8, bool)"),
            ("write(1)", "write(2)"),
        ] {
            assert!(changes(from, to, false), "{to}");
        }
        assert!(!changes("10", "20", false) && changes("10", "20", true));
        assert!(!changes("A comment", "Another", false) && !changes("A comment", "Another", true));
    }
}
