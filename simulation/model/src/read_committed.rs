//! What READ COMMITTED validates in storage, against every history of a few optimistic commits.
//!
//! [`super::locks`] covers who waits. Here the locks are ignored throughout.

/// Optimistic commits during the transaction.
const COMMITS: u32 = 5;

/// How a key is validated from the time of its lock to the transaction's last snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRule {
    Versions,
    /// For a node that cannot read versions.
    ValuesAtEachClaim,
    /// A mutation.
    ValuesAtFirstClaim,
}

/// The values of a counter, and the positions among them at which a transaction locks it and then writes its whole row.
#[derive(Debug, PartialEq, Eq)]
pub struct LostUpdate {
    pub values: Vec<i32>,
    pub locked: usize,
    pub written: usize,
}

/// Each commit adds -1, 0 or 1. Returns the number of runs that commit.
pub fn check_counter(rule: KeyRule) -> Result<usize, LostUpdate> {
    let mut commits = 0;
    for history in 0..3_i32.pow(COMMITS) {
        let mut values = vec![0];
        for commit in 0..COMMITS {
            values.push(values[commit as usize] + history / 3_i32.pow(commit) % 3 - 1);
        }
        let last = values[COMMITS as usize];
        for locked in 0..values.len() {
            for written in locked..values.len() {
                let is_valid = match rule {
                    KeyRule::Versions => values[locked..].iter().all(|value| *value == last),
                    KeyRule::ValuesAtEachClaim => values[locked] == last && values[written] == last,
                    KeyRule::ValuesAtFirstClaim => values[locked] == last,
                };
                if is_valid && values[written] != last {
                    return Err(LostUpdate { values, locked, written });
                }
                commits += usize::from(is_valid);
            }
        }
    }
    Ok(commits)
}
