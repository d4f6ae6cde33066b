//! How many slots a scan reads, as far as its plan tells. Storage finds the slots themselves from the
//! key ranges.

use catalog::{Index, Relation};
use protocol::key_placement::Placement;

use crate::plan::{BitmapSource, EqualTo, IndexRange, Scan};

/// Stands for any number of slots.
const ANY: usize = usize::MAX;

/// The most slots that one execution of a scan reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotsRead {
    /// Those of the rows or index entries that it searches.
    pub searched: usize,
    /// Those of the rows that the entries refer to, if it reads them from other slots.
    pub fetched: Option<usize>,
}

fn fixes_leading_column(range: &IndexRange) -> bool {
    matches!(range.equal.first(), Some(EqualTo::Value(_)))
}

fn is_point(index: &Index, range: &IndexRange) -> bool {
    index.unique
        && range.equal.len() == index.columns.len()
        && range.equal.iter().all(|to| matches!(to, EqualTo::Value(_)))
}

/// The index that the scan searches, and its ranges. Of a bitmap scan, the first such index.
fn first_search(scan: &Scan) -> Option<(&Index, &[IndexRange])> {
    let indexes = &scan.relation.indexes;
    let mut source = match (&scan.bitmap, scan.index) {
        (Some(bitmap), _) => &bitmap.source,
        (None, Some(index)) => return Some((indexes.get(index)?, scan.ranges.as_slice())),
        (None, None) => return Some((scan.relation.primary_key()?, scan.ranges.as_slice())),
    };
    loop {
        source = match source {
            BitmapSource::Index { .. } => return None,
            BitmapSource::Ranges { index, ranges, .. } => {
                return Some((indexes.get(*index)?, ranges.as_slice()));
            }
            BitmapSource::And(parts) | BitmapSource::Or(parts) => parts.first()?,
        };
    }
}

/// Whether the scan reads ranges that each have one value of their index's leading column. It would
/// read fewer slots if the index were placed by that column.
pub fn reads_by_leading_column(scan: &Scan) -> bool {
    first_search(scan).is_some_and(|(index, ranges)| {
        !ranges.is_empty()
            && ranges.iter().all(|range| fixes_leading_column(range) && !is_point(index, range))
    })
}

fn slots_of_ranges(table: &Relation, index: &Index, ranges: &[IndexRange]) -> SlotsRead {
    let count = |has_one_slot: &dyn Fn(&IndexRange) -> bool| {
        if !ranges.is_empty() && ranges.iter().all(has_one_slot) { ranges.len() } else { ANY }
    };
    let is_leading = |rule| matches!(rule, Placement::LeadingColumn(_));
    let is_placed = is_leading(Placement::of_index(table.table_id, index.number));
    let has_same_column =
        is_leading(Placement::of_table(table.table_id)) && table.leads_like_primary_key(index);
    let slots = |is_by_value: bool| {
        count(&|range| is_point(index, range) || is_by_value && fixes_leading_column(range))
    };
    let has_own_rows = index.primary || is_placed && has_same_column;
    SlotsRead {
        searched: slots(is_placed),
        fetched: (!has_own_rows).then(|| slots(has_same_column)),
    }
}

fn slots_of_bitmap(table: &Relation, source: &BitmapSource) -> SlotsRead {
    match source {
        BitmapSource::Index { .. } => SlotsRead { searched: ANY, fetched: Some(ANY) },
        BitmapSource::Ranges { index, ranges, .. } => {
            slots_of_ranges(table, &table.indexes[*index], ranges)
        }
        BitmapSource::And(parts) | BitmapSource::Or(parts) => {
            let add = |all: SlotsRead, part: SlotsRead| SlotsRead {
                searched: all.searched.saturating_add(part.searched),
                fetched: all.fetched.into_iter().chain(part.fetched).reduce(usize::saturating_add),
            };
            let parts = parts.iter().map(|part| slots_of_bitmap(table, part));
            parts.fold(SlotsRead { searched: 0, fetched: None }, add)
        }
    }
}

pub fn slots_read(scan: &Scan) -> SlotsRead {
    let table = &*scan.relation;
    if Placement::of_table(table.table_id) == Placement::EveryNode {
        return SlotsRead { searched: 0, fetched: None };
    }
    if let Some(bitmap) = &scan.bitmap {
        return slots_of_bitmap(table, &bitmap.source);
    }
    let Some((index, ranges)) = first_search(scan) else {
        return SlotsRead { searched: ANY, fetched: None };
    };
    let slots = slots_of_ranges(table, index, ranges);
    SlotsRead { fetched: slots.fetched.filter(|_| !scan.index_only), ..slots }
}
