//! The net change of one key over a time range, and the composition of such changes.
//!
//! ```text
//! 0 │ value        put
//! 1                delete
//! 2 │ deltas       add to delta columns; a postcard list of (column, amount)
//! ```

use encoding::deltas::add_to_columns;
use protocol::transaction::Delta;

use crate::error::{Error, Result};

const PUT: u8 = 0;
const DELETE: u8 = 1;
const ADD: u8 = 2;

/// The net change of one key over a time range, in encoded form: a put, a delete or deltas. The
/// default value means that the key is unchanged.
#[derive(Default)]
pub struct Change(Vec<u8>);

fn inconsistent(reason: impl std::fmt::Display) -> Error {
    Error::Inconsistent(format!("a change cannot be applied: {reason}"))
}

/// Whether an encoded change is a delta, which can be applied only to the row's earlier value.
pub fn is_delta(encoded: &[u8]) -> bool {
    encoded.first() == Some(&ADD)
}

impl Change {
    pub fn encoded(&self) -> &[u8] {
        &self.0
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    pub fn copy_from(&mut self, other: &Change) {
        self.0.clone_from(&other.0);
    }

    pub fn write(&mut self, value: Option<&[u8]>) {
        self.0.clear();
        self.0.push(if value.is_some() { PUT } else { DELETE });
        self.0.extend_from_slice(value.unwrap_or_default());
    }

    pub fn add_deltas(&mut self, deltas: &[Delta]) -> Result<()> {
        let mut sums: Vec<Delta> = match self.0.split_first() {
            None => Vec::new(),
            Some((&ADD, earlier)) => postcard::from_bytes(earlier).map_err(inconsistent)?,
            Some((&PUT, row)) => {
                let amounts = deltas.iter().map(|delta| (delta.column, delta.amount));
                let row = add_to_columns(row, amounts).map_err(inconsistent)?;
                self.write(Some(&row));
                return Ok(());
            }
            Some(_) => return Err(inconsistent("a delta for a deleted row")),
        };
        for delta in deltas {
            match sums.iter_mut().find(|sum| sum.column == delta.column) {
                Some(sum) => sum.amount = sum.amount.wrapping_add(delta.amount),
                None => sums.push(*delta),
            }
        }
        self.0 = postcard::serialize_with_flavor(&sums, vec![ADD]).expect("plain data");
        Ok(())
    }

    /// Applies a later encoded change on top of this one.
    pub fn then(&mut self, later: &[u8]) -> Result<()> {
        match later {
            [PUT, ..] | [DELETE] => {
                later.clone_into(&mut self.0);
                Ok(())
            }
            [ADD, deltas @ ..] => {
                self.add_deltas(&postcard::from_bytes::<Vec<Delta>>(deltas).map_err(inconsistent)?)
            }
            _ => Err(inconsistent("unknown kind")),
        }
    }

    /// The row that results from this change, or `None` if there is no row. The change must combine
    /// all of the key's changes since it was created, because a delta alone does not give a row.
    pub fn row(&self) -> Result<Option<&[u8]>> {
        match &self.0[..] {
            [PUT, row @ ..] => Ok(Some(row)),
            [] | [DELETE] => Ok(None),
            _ => Err(inconsistent("a delta for a missing row")),
        }
    }
}
