//! One buffered write, and how two writes of the same key merge.

use bytes::Bytes;
use executor::modify::writer::MAXIMUM_DELTA;
use protocol::transaction::{ConflictClass, Delta};

/// A row or index entry as the transaction has written it.
#[derive(Clone, Debug)]
pub struct BufferedWrite {
    pub value: Option<Bytes>,
    pub class: Option<ConflictClass>,
    /// The increments to the row's `merge = delta` columns. The list is empty if the transaction
    /// has also changed the row in any other way. If it is not empty, `value` is the row as the
    /// transaction itself reads it.
    pub deltas: Vec<Delta>,
}

impl BufferedWrite {
    pub fn whole(value: Option<Bytes>, class: Option<ConflictClass>) -> BufferedWrite {
        BufferedWrite { value, class, deltas: Vec::new() }
    }

    /// Merges this write with the transaction's earlier write of the same key.
    pub fn after(self, before: Option<&BufferedWrite>) -> BufferedWrite {
        let Some(before) = before else { return self };
        if let Some(deltas) = sum(&before.deltas, &self.deltas) {
            return BufferedWrite { deltas, ..self };
        }
        let class = stronger(before.class, self.class).map(|class| match class {
            // The merged write replaces the whole row, so its class changes from `Delta` to an
            // ordinary update. The class `Delta` is also used, without a value, for a FOR SHARE
            // lock. Such a lock keeps its class.
            ConflictClass::Delta if self.value.is_some() => ConflictClass::NonKeyUpdate,
            other => other,
        });
        BufferedWrite::whole(self.value, class)
    }
}

/// Sums two lists of deltas; `None` if either is empty or a sum exceeds [`MAXIMUM_DELTA`].
fn sum(before: &[Delta], after: &[Delta]) -> Option<Vec<Delta>> {
    if before.is_empty() || after.is_empty() {
        return None;
    }
    let mut deltas = before.to_vec();
    for delta in after {
        match deltas.iter_mut().find(|known| known.column == delta.column) {
            Some(known) => {
                let amount = known.amount.checked_add(delta.amount);
                known.amount = amount.filter(|amount| amount.abs() <= MAXIMUM_DELTA)?;
            }
            None => deltas.push(*delta),
        }
    }
    Some(deltas)
}

/// The conflict class of a key that is written twice: the stronger of the two classes.
fn stronger(a: Option<ConflictClass>, b: Option<ConflictClass>) -> Option<ConflictClass> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (some, None) | (None, some) => some,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(column: u16, amount: i64) -> BufferedWrite {
        let deltas = vec![Delta { column, amount }];
        BufferedWrite { value: Some(Bytes::new()), class: Some(ConflictClass::Delta), deltas }
    }

    #[test]
    fn buffered_deltas_of_one_row_are_summed() {
        let both = added(1, 5).after(Some(&added(1, -7)));
        assert_eq!(both.deltas, [Delta { column: 1, amount: -2 }]);
        assert_eq!(both.class, Some(ConflictClass::Delta));
        let two = added(2, 1).after(Some(&added(1, 1)));
        assert_eq!(two.deltas.len(), 2);
    }

    #[test]
    fn buffered_delta_and_row_write_merge_into_a_row_write() {
        for class in [ConflictClass::Exclusive, ConflictClass::NonKeyUpdate] {
            let whole = BufferedWrite::whole(None, Some(class));
            for both in [added(1, 1).after(Some(&whole)), whole.clone().after(Some(&added(1, 1)))] {
                assert!(both.deltas.is_empty());
                assert_eq!(both.class, Some(class));
            }
        }
    }

    #[test]
    fn buffered_deltas_whose_sum_exceeds_the_limit_become_an_ordinary_update() {
        let both = added(1, 1).after(Some(&added(1, MAXIMUM_DELTA)));
        assert!(both.deltas.is_empty());
        assert_eq!(both.class, Some(ConflictClass::NonKeyUpdate));
    }
}
