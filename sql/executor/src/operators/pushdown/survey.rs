//! A program that counts the entries of a range and returns a sample of them, for ANALYZE and for the
//! sizes of tables and indexes.
//!
//! The sample depends only on the keys. So the reader treats all entries alike, whether a holder has
//! chosen them, has declined the program, or the transaction has written them.

use bytes::{Bytes, BytesMut};
use encoding::references::referenced_bytes;
use protocol::paging::Page;
use protocol::pushdown::{EvaluatedPage, PageBounds, Pushdown};
use protocol::storage::{ReadError, ScanCursor};
use protocol::threshold::Threshold;
use serde::{Deserialize, Serialize};
use types::SqlResult;

use super::serve::read_page;
use super::summary::MARKER;
use crate::context::internal;
use crate::large_values::is_row_key;

/// Stands where other programs have their release, so that holders of other releases decline it.
const NAME: &str = concat!("survey ", env!("CARGO_PKG_VERSION"));
/// A page ends when its sampled entries have this many bytes.
const SAMPLED_BYTES: Threshold = Threshold::new(1 << 20, 256..=4_096);

/// Samples one entry in 2^`halvings`.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Survey {
    pub halvings: u32,
}

/// The number and size of some entries. Large values count with their rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub count: u64,
    pub key_bytes: u64,
    pub value_bytes: u64,
}

impl Totals {
    pub fn bytes(&self) -> u64 {
        self.key_bytes + self.value_bytes
    }

    /// Adds an entry of a scan. Returns `false` if it only stands for entries that a holder has kept.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> SqlResult<bool> {
        let Some(encoded) = value.strip_prefix(&MARKER) else {
            self.add_stored(key, value);
            return Ok(true);
        };
        let kept: Totals =
            postcard::from_bytes(encoded).map_err(|_| internal("a holder's totals are damaged"))?;
        self.count += kept.count;
        self.key_bytes += kept.key_bytes;
        self.value_bytes += kept.value_bytes;
        Ok(false)
    }

    fn add_stored(&mut self, key: &[u8], value: &[u8]) {
        let apart = if is_row_key(key) { referenced_bytes(value) } else { 0 };
        self.count += 1;
        self.key_bytes += key.len() as u64;
        self.value_bytes += (value.len() + apart) as u64;
    }
}

impl Survey {
    /// Samples no entry.
    pub const COUNT: Survey = Survey { halvings: u32::MAX };

    /// Offers the program to a new cursor. Returns `false` if all entries will be returned.
    pub fn push_down(self, cursor: &mut dyn ScanCursor) -> bool {
        postcard::to_vec(&(NAME, self)).is_ok_and(|program| {
            cursor.push_down(Pushdown {
                program: program.into(),
                reduces: true,
                skipped: Vec::new(),
                expected_rows: None,
                removed: Default::default(),
                then_reads: None,
            })
        })
    }

    pub fn samples(self, key: &[u8]) -> bool {
        match self.halvings {
            0 => true,
            64.. => false,
            halvings => hash(key).leading_zeros() >= halvings,
        }
    }

    pub(super) fn decode(pushdown: &Pushdown) -> Option<Survey> {
        let (name, survey): (&str, Survey) = postcard::from_bytes(&pushdown.program).ok()?;
        (name == NAME && pushdown.reduces).then_some(survey)
    }

    /// The totals of the entries that are not returned take the place of the first of them.
    pub(super) fn serve(
        self,
        pushdown: &Pushdown,
        cursor: &mut dyn ScanCursor,
        end: (PageBounds, &dyn Fn() -> bool),
    ) -> Result<Option<EvaluatedPage>, ReadError> {
        let (mut page, mut kept) = (BytesMut::new(), Totals::default());
        let mut first_kept: Option<(usize, Bytes)> = None;
        let last = read_page(pushdown, cursor, end, |_, key, value| {
            if self.samples(key) {
                Page::encode_row(key, value, &mut page);
            } else {
                first_kept.get_or_insert_with(|| (page.len(), Bytes::copy_from_slice(key)));
                kept.add_stored(key, value);
            }
            page.len() >= SAMPLED_BYTES.get()
        })?;
        if let Some((position, key)) = first_kept {
            let Ok(totals) = postcard::serialize_with_flavor(&kept, MARKER.to_vec()) else {
                return Ok(None);
            };
            let later = page.split_off(position);
            Page::encode_row(&key, &totals, &mut page);
            page.extend_from_slice(&later);
        }
        Ok(Some(EvaluatedPage { rows: page.freeze(), last, removed: 0 }))
    }
}

/// Mixes every byte of a key into the high bits. It is independent of the hash that chooses slots.
fn hash(key: &[u8]) -> u64 {
    key.chunks(size_of::<u32>()).fold(0, |hash: u64, chunk| {
        let word = chunk.iter().fold(1, |word: u64, byte| word << 8 | u64::from(*byte));
        let mixed = (hash ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (mixed ^ (mixed >> 32)).wrapping_mul(0xBF58_476D_1CE4_E5B9)
    })
}
