//! Workload invariants that every snapshot must satisfy.

use std::collections::BTreeMap;

/// The result of checking an invariant. The error describes the violation.
pub type Verdict = Result<(), String>;

/// Checks that the balances sum to `total`, and that none is negative. A balance is a signed number
/// stored in a `u64`, so that an overdraft can be detected.
pub fn bank(balances: &[(u64, u64)], accounts: u64, total: u64) -> Verdict {
    if balances.len() as u64 != accounts {
        return Err(format!("{} accounts are seen, there are {accounts}", balances.len()));
    }
    if let Some((account, balance)) = balances.iter().find(|(_, balance)| (*balance as i64) < 0) {
        return Err(format!("account {account} has {}", *balance as i64));
    }
    let sum: u128 = balances.iter().map(|(_, balance)| u128::from(*balance)).sum();
    if sum != u128::from(total) {
        return Err(format!("the balances add up to {sum}, there is {total}"));
    }
    Ok(())
}

/// Compares the `[id, balance]` of each account, in order of id, with the `[id, source, target,
/// amount]` of all transfers. Accounts are numbered from 0. Returns one message per difference.
pub fn ledger(
    transfers: &[[i64; 4]],
    balances: &[[i64; 2]],
    accounts: i64,
    start_balance: i64,
) -> Vec<String> {
    let mut expected: BTreeMap<i64, i64> = (0..accounts).map(|id| (id, start_balance)).collect();
    for &[_, source, target, amount] in transfers {
        for (account, change) in [(source, amount.saturating_neg()), (target, amount)] {
            let balance = expected.entry(account).or_default();
            *balance = balance.saturating_add(change);
        }
    }
    let pairs = expected.iter().map(|(id, balance)| [*id, *balance]).zip(balances);
    let mut found: Vec<String> = pairs
        .filter(|(wanted, is)| wanted != *is)
        .map(|(wanted, is)| format!("an account is {is:?}, its ledger says {wanted:?}"))
        .collect();
    if expected.len() != balances.len() {
        found.push(format!("{} accounts of {}", balances.len(), expected.len()));
    }
    found
}

/// Checks that the `successors`, which are pairs of an element and the next one, form a single
/// cycle through all elements.
pub fn ring(successors: &[(u64, u64)], elements: u64) -> Verdict {
    if successors.len() as u64 != elements {
        return Err(format!("{} elements are seen, there are {elements}", successors.len()));
    }
    let next: BTreeMap<u64, u64> = successors.iter().copied().collect();
    let Some(start) = next.keys().next().copied() else { return Ok(()) };
    let mut at = start;
    for step in 1..=elements {
        at = match next.get(&at) {
            Some(next) => *next,
            None => return Err(format!("the successor of {at} is missing")),
        };
        if at == start && step < elements {
            return Err(format!("the ring closes after {step} of {elements} elements"));
        }
    }
    if at == start { Ok(()) } else { Err(format!("the ring does not come back to {start}")) }
}

/// Checks that at least one person of each pair is on duty. Write skew breaks this invariant, so it
/// holds only under SERIALIZABLE.
pub fn on_duty(pairs: &[((u64, u64), (u64, u64))]) -> Verdict {
    match pairs.iter().find(|(one, two)| one.1 == 0 && two.1 == 0) {
        Some((one, two)) => Err(format!("neither {} nor {} is on duty", one.0, two.0)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bank_invariant_requires_a_constant_total_and_no_overdraft() {
        assert!(bank(&[(0, 4), (1, 6)], 2, 10).is_ok());
        assert!(bank(&[(0, 4), (1, 5)], 2, 10).is_err());
        assert!(bank(&[(0, 10)], 2, 10).is_err());
        assert!(bank(&[(0, 11), (1, u64::MAX)], 2, 10).is_err());
    }

    #[test]
    fn linked_ring_checker_requires_one_cycle_through_all_elements() {
        assert!(ring(&[(0, 2), (1, 0), (2, 1)], 3).is_ok());
        assert!(ring(&[(0, 1), (1, 0), (2, 2)], 3).is_err());
        assert!(ring(&[(0, 1), (1, 2), (2, 1)], 3).is_err());
        assert!(ring(&[(0, 1), (1, 9), (2, 0)], 3).is_err());
    }

    #[test]
    fn write_skew_invariant_requires_one_person_of_each_pair_on_duty() {
        assert!(on_duty(&[((0, 1), (1, 0)), ((2, 0), (3, 1))]).is_ok());
        assert!(on_duty(&[((0, 0), (1, 0))]).is_err());
    }
}
