//! Checks the SQLSTATEs that clients got. A fault can explain a lost connection, but never an
//! internal error.

use crate::nemesis::Nemesis;
use crate::scenarios::NO_QUORUM;
use crate::timeline::{ErrorCount, Timeline};

/// Returns a finding for each SQLSTATE that occurred, except those that `nemesis` can cause and
/// those listed in `conflicts`.
pub fn unexpected_errors(timeline: &Timeline, nemesis: Nemesis, conflicts: &[&str]) -> Vec<String> {
    let wrong = timeline.codes.iter().filter(|(code, _)| !is_expected(code, nemesis, conflicts));
    wrong
        .map(|(code, ErrorCount { times, message })| {
            format!("{times} times SQLSTATE {code}, which no fault explains: {message}")
        })
        .collect()
}

/// Whether an error with this SQLSTATE is expected. The workloads themselves cause the codes in
/// `conflicts`; any other code needs a fault of `nemesis` that explains it.
fn is_expected(code: &str, nemesis: Nemesis, conflicts: &[&str]) -> bool {
    match code {
        _ if conflicts.contains(&code) => true,
        _ if nemesis == Nemesis::NoQuorum => NO_QUORUM.contains(&code),
        "57014" => nemesis.cancels(),
        "25006" => nemesis == Nemesis::Switchover,
        "53100" => nemesis.fills_disks(),
        // A node shut down, lost its quorum, or does not know the outcome of a commit.
        "57P01" | "57P02" | "57P03" | "08006" | "08007" | "40003" => !nemesis.is_transparent(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_errors_other_than_conflicts_must_be_explained_by_an_injected_fault() {
        for (code, nemesis, expected) in [
            ("40001", Nemesis::None, true),
            ("57P01", Nemesis::None, false),
            ("57P01", Nemesis::Kill, true),
            ("57P01", Nemesis::Recycle, false),
            ("57014", Nemesis::Kill, false),
            ("57014", Nemesis::Cancel, true),
            ("57P03", Nemesis::NoQuorum, true),
            ("08006", Nemesis::NoQuorum, false),
            ("40P01", Nemesis::Mixed, false),
            ("XX000", Nemesis::Mixed, false),
        ] {
            assert_eq!(
                is_expected(code, nemesis, &["40001"]),
                expected,
                "{code} under {nemesis:?}"
            );
        }
    }
}
