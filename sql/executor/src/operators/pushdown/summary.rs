//! The entries of a page that stand for rows that the holder has not returned.

use std::borrow::Cow;

use encoding::{read_datum, write_datum};
use serde::{Deserialize, Serialize};
use types::{Row, SqlResult};

use super::program::{Kind, Reduction};
use crate::context::{Context, internal};
use crate::operators::aggregate::hash_of;
use crate::operators::partial_aggregate::PartialGroup;

/// No row begins with these bytes, and no index entry: a row key is shorter than 65,535 bytes.
pub(super) const MARKER: [u8; 2] = [0xFF; 2];

pub fn is_summary(value: &[u8]) -> bool {
    value.starts_with(&MARKER)
}

#[derive(Default, Serialize, Deserialize)]
pub struct Summary {
    /// For each stage of the reduction, the rows that it has dropped; then the rows that were left.
    pub(super) absorbed: Vec<u64>,
    groups: Vec<EncodedGroup>,
}

#[derive(Serialize, Deserialize)]
struct EncodedGroup {
    set: usize,
    keys: Vec<u8>,
    states: Vec<Vec<u8>>,
}

fn encode_values(values: &Row) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for value in values {
        encoding::is_decodable(value).then(|| write_datum(value, &mut bytes))?;
    }
    Some(bytes)
}

fn decode_values(mut bytes: &[u8]) -> SqlResult<Row> {
    let mut values = Row::new();
    while !bytes.is_empty() {
        values.push(read_datum(&mut bytes)?);
    }
    Ok(values)
}

impl Summary {
    pub(super) fn add_group(&mut self, set: usize, keys: &Row, states: &[Row]) -> Option<()> {
        let states = states.iter().map(encode_values).collect::<Option<_>>()?;
        self.groups.push(EncodedGroup { set, keys: encode_values(keys)?, states });
        Some(())
    }

    pub(super) fn encode(&self) -> Option<Vec<u8>> {
        postcard::serialize_with_flavor(self, MARKER.to_vec()).ok()
    }

    /// Returns the partial groups of an entry, and the number of scanned rows that it accounts for.
    /// Adds those rows to the counts of EXPLAIN ANALYZE.
    pub fn read(
        value: &[u8],
        reduction: &Reduction,
        context: &Context,
    ) -> SqlResult<(Vec<PartialGroup>, u64)> {
        let damaged = || internal("a partial result of another node is damaged");
        let summary: Option<Summary> =
            value.strip_prefix(&MARKER).and_then(|rest| postcard::from_bytes(rest).ok());
        let Summary { absorbed, groups } = summary.ok_or_else(damaged)?;
        let rows: u64 = absorbed.iter().sum();
        let (mut left, dropped) = (rows, [&0].into_iter().chain(&absorbed));
        for (node, dropped) in reduction.nodes.iter().zip(dropped) {
            left -= dropped;
            context.count_bypassed(*node, left, *dropped);
        }
        let decode = |EncodedGroup { set, keys, states }: EncodedGroup| -> SqlResult<PartialGroup> {
            let Kind::Groups { sets, calls } = &reduction.kind else { return Err(damaged()) };
            let keys = decode_values(&keys)?;
            let is_whole = keys.len() == reduction.keys && states.len() == calls.len();
            let in_set = sets.get(set).filter(|_| is_whole).ok_or_else(damaged)?;
            let hash = hash_of(set, in_set, &keys.iter().map(Cow::Borrowed).collect());
            let states =
                states.iter().map(|state| decode_values(state)).collect::<SqlResult<_>>()?;
            Ok(PartialGroup { set, hash, keys, states })
        };
        Ok((groups.into_iter().map(decode).collect::<SqlResult<_>>()?, rows))
    }
}
