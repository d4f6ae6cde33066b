//! The planner statistics of one relation and their stored form. Sizes are in bytes, and the
//! *stamp* identifies the ANALYZE that produced the statistics.
//!
//! ```text
//! format (1) │ stamp (8) │ times and counts of ANALYZE (32) │ columns │ extended statistics
//! ```

use std::sync::Arc;

use bytes::{Buf, BufMut};
use catalog::statistics::{CommonCombination, GroupStatistics};
use catalog::system::{ColumnSummary, RelationStatistics};
use catalog::{AttributeNumber, Relation};
use encoding::{read_datum, write_datum};
use planner::{ColumnStatistics, Statistics};
use protocol::TableId;
use protocol::key::spread_table;
use types::Datum;

/// The current format version. Version 1 has no extended statistics.
const FORMAT: u8 = 2;
/// The largest value that is kept in the statistics. Larger values are omitted, as in PostgreSQL.
const VALUE_BYTES_MAX: usize = 1_024;

/// The statistics of one relation.
#[derive(Clone, Debug)]
pub struct Analyzed {
    pub statistics: Arc<Statistics>,
    pub times: Times,
    /// Identifies the ANALYZE that produced these statistics. Every ANALYZE gets a different stamp.
    /// Its low half is the id of the storage that was analyzed, or else random.
    pub stamp: u64,
}

/// What started an ANALYZE.
#[derive(Clone, Copy)]
pub enum Cause {
    Command,
    /// The background job. `replaces` is the stamp of the statistics that it found outdated.
    Automatic {
        replaces: Option<u64>,
    },
}

impl Analyzed {
    /// The statistics to store in place of `stored`, after an ANALYZE of `storage`. An automatic
    /// ANALYZE is throttled, so it keeps those of another one that has finished in the meantime.
    pub fn next(
        stored: Option<Analyzed>,
        (statistics, storage): (Arc<Statistics>, TableId),
        cause: Cause,
        now: i64,
    ) -> Analyzed {
        let mut times = stored.as_ref().map(|stored| stored.times).unwrap_or_default();
        match cause {
            Cause::Command => (times.last, times.count) = (now, times.count + 1),
            Cause::Automatic { replaces } => {
                if let Some(newer) = stored.filter(|stored| Some(stored.stamp) != replaces) {
                    return newer;
                }
                (times.last_automatic, times.count_automatic) = (now, times.count_automatic + 1);
            }
        }
        let stamp = (u64::from(rand::random::<u32>()) << 32) | u64::from(storage.0);
        Analyzed { statistics, times, stamp }
    }

    /// The statistics of a temporary table, which only its session stores.
    pub fn of_session(statistics: Statistics, before: Option<&Analyzed>, now: i64) -> Analyzed {
        let count = before.map_or(0, |before| before.times.count) + 1;
        let times = Times { last: now, count, ..Times::default() };
        Analyzed { statistics: Arc::new(statistics), times, stamp: 0 }
    }

    /// Whether the statistics are known to describe the table's present storage, which TRUNCATE and
    /// rewrites replace.
    pub fn describes(&self, table: &Relation) -> bool {
        table.table_id == spread_table(table.oid)
            || [table.oid, self.stamp as u32].contains(&table.table_id.0)
    }

    /// The statistics in the form that the system views need.
    pub fn shown(&self) -> RelationStatistics {
        let time = |time: i64| (time != 0).then_some(time);
        let column = |column: &ColumnStatistics| ColumnSummary {
            number: column.attribute,
            null_fraction: column.null_fraction,
            width: column.width,
            distinct: column.distinct,
            most_common: column.most_common.clone(),
            histogram: column.histogram.clone(),
            correlation: column.correlation,
        };
        RelationStatistics {
            last_analyze: time(self.times.last),
            last_automatic: time(self.times.last_automatic),
            analyze_count: self.times.count,
            automatic_count: self.times.count_automatic,
            columns: self.statistics.columns.iter().map(column).collect(),
            groups: self.statistics.groups.clone(),
        }
    }
}

/// When and how often a relation was analyzed. Times are in microseconds since 2000-01-01 UTC, and
/// zero means never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times {
    pub last: i64,
    pub last_automatic: i64,
    pub count: i64,
    pub count_automatic: i64,
}

pub fn encode(analyzed: &Analyzed) -> Vec<u8> {
    let Analyzed { statistics, times, stamp } = analyzed;
    let mut bytes = vec![FORMAT];
    bytes.put_u64(*stamp);
    for time in [times.last, times.last_automatic, times.count, times.count_automatic] {
        bytes.put_i64(time);
    }
    bytes.put_f64(statistics.rows);
    bytes.put_f64(statistics.size_bytes);
    bytes.put_u16(u16::try_from(statistics.columns.len()).unwrap_or(u16::MAX));
    for column in statistics.columns.iter().take(usize::from(u16::MAX)) {
        bytes.put_i16(column.attribute);
        for number in [column.null_fraction, column.width, column.distinct, column.correlation] {
            bytes.put_f64(number);
        }
        let common: Vec<(Vec<u8>, f64)> = column
            .most_common
            .iter()
            .filter_map(|(value, fraction)| Some((encode_if_small(value)?, *fraction)))
            .collect();
        bytes.put_u16(u16::try_from(common.len()).unwrap_or(u16::MAX));
        for (value, fraction) in common.iter().take(usize::from(u16::MAX)) {
            bytes.put_f64(*fraction);
            bytes.extend_from_slice(value);
        }
        let bounds: Option<Vec<Vec<u8>>> = column.histogram.iter().map(encode_if_small).collect();
        let bounds = bounds.unwrap_or_default();
        bytes.put_u16(u16::try_from(bounds.len()).unwrap_or(u16::MAX));
        bounds.iter().take(usize::from(u16::MAX)).for_each(|bound| bytes.extend_from_slice(bound));
    }
    bytes.put_u16(u16::try_from(statistics.groups.len()).unwrap_or(u16::MAX));
    for group in statistics.groups.iter().take(usize::from(u16::MAX)) {
        encode_group(group, &mut bytes);
    }
    bytes
}

fn put_columns(columns: &[AttributeNumber], bytes: &mut Vec<u8>) {
    bytes.put_u8(columns.len() as u8);
    columns.iter().for_each(|column| bytes.put_i16(*column));
}

/// Encodes one group of extended statistics. A group has at most eight columns, so every count fits
/// in 16 bits.
fn encode_group(group: &GroupStatistics, bytes: &mut Vec<u8>) {
    bytes.put_u32(group.object);
    put_columns(&group.columns, bytes);
    bytes.put_u16(group.distinct.len() as u16);
    for (columns, distinct) in &group.distinct {
        put_columns(columns, bytes);
        bytes.put_f64(*distinct);
    }
    bytes.put_u16(group.dependencies.len() as u16);
    for (from, to, degree) in &group.dependencies {
        put_columns(from, bytes);
        bytes.put_i16(*to);
        bytes.put_f64(*degree);
    }
    let combination = |common: &CommonCombination| -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        bytes.put_f64(common.fraction);
        bytes.put_f64(common.independent);
        for value in &common.values {
            bytes.extend(encode_if_small(value)?);
        }
        Some(bytes)
    };
    let common: Vec<Vec<u8>> = group.most_common.iter().filter_map(combination).collect();
    bytes.put_u16(common.len() as u16);
    common.iter().for_each(|one| bytes.extend_from_slice(one));
}

fn columns(bytes: &mut &[u8]) -> Option<Vec<AttributeNumber>> {
    (0..bytes.try_get_u8().ok()?).map(|_| bytes.try_get_i16().ok()).collect()
}

fn decode_group(bytes: &mut &[u8]) -> Option<GroupStatistics> {
    let mut group = GroupStatistics {
        object: bytes.try_get_u32().ok()?,
        columns: columns(bytes)?,
        ..GroupStatistics::default()
    };
    for _ in 0..bytes.try_get_u16().ok()? {
        group.distinct.push((columns(bytes)?, bytes.try_get_f64().ok()?));
    }
    for _ in 0..bytes.try_get_u16().ok()? {
        let (from, to) = (columns(bytes)?, bytes.try_get_i16().ok()?);
        group.dependencies.push((from, to, bytes.try_get_f64().ok()?));
    }
    for _ in 0..bytes.try_get_u16().ok()? {
        let (fraction, independent) = (bytes.try_get_f64().ok()?, bytes.try_get_f64().ok()?);
        let values = group.columns.iter().map(|_| read_datum(bytes).ok()).collect::<Option<_>>()?;
        group.most_common.push(CommonCombination { values, fraction, independent });
    }
    Some(group)
}

fn encode_if_small(value: &Datum) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    write_datum(value, &mut bytes);
    (bytes.len() <= VALUE_BYTES_MAX).then_some(bytes)
}

/// Whether `value` may be a most common value or a histogram bound.
pub(super) fn is_small(value: &Datum) -> bool {
    encode_if_small(value).is_some()
}

/// Returns `None` for an unknown format version or corrupt data.
pub fn decode(mut bytes: &[u8]) -> Option<Analyzed> {
    let format = bytes.try_get_u8().ok()?;
    if !(1..=FORMAT).contains(&format) {
        return None;
    }
    let stamp = bytes.try_get_u64().ok()?;
    let mut time = || bytes.try_get_i64().ok();
    let times =
        Times { last: time()?, last_automatic: time()?, count: time()?, count_automatic: time()? };
    let rows = bytes.try_get_f64().ok()?;
    let size_bytes = bytes.try_get_f64().ok()?;
    let mut columns = Vec::new();
    for _ in 0..bytes.try_get_u16().ok()? {
        let attribute = bytes.try_get_i16().ok()?;
        let mut number = || bytes.try_get_f64().ok();
        let (null_fraction, width, distinct, correlation) =
            (number()?, number()?, number()?, number()?);
        let mut most_common = Vec::new();
        for _ in 0..bytes.try_get_u16().ok()? {
            let fraction = bytes.try_get_f64().ok()?;
            most_common.push((read_datum(&mut bytes).ok()?, fraction));
        }
        let mut histogram = Vec::new();
        for _ in 0..bytes.try_get_u16().ok()? {
            histogram.push(read_datum(&mut bytes).ok()?);
        }
        columns.push(ColumnStatistics {
            attribute,
            null_fraction,
            width,
            distinct,
            most_common,
            histogram,
            correlation,
        });
    }
    let mut groups = Vec::new();
    if format > 1 {
        for _ in 0..bytes.try_get_u16().ok()? {
            groups.push(decode_group(&mut bytes)?);
        }
    }
    let statistics = Arc::new(Statistics { rows, size_bytes, columns, groups });
    Some(Analyzed { statistics, times, stamp })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn automatic_analyze_keeps_the_statistics_of_one_that_finished_first() {
        let next = |stored: Option<&Analyzed>, rows, cause| {
            let statistics = Statistics { rows, size_bytes: 0.0, columns: vec![], groups: vec![] };
            Analyzed::next(stored.cloned(), (Arc::new(statistics), TableId(9)), cause, 1)
        };
        let first = next(None, 10.0, Cause::Automatic { replaces: None });
        let manual = next(Some(&first), 30.0, Cause::Command);
        for replaces in [None, Some(first.stamp)] {
            let late = next(Some(&manual), 20.0, Cause::Automatic { replaces });
            assert_eq!((late.statistics.rows, late.times), (30.0, manual.times));
        }
        let last = next(Some(&manual), 40.0, Cause::Automatic { replaces: Some(manual.stamp) });
        let Times { count, count_automatic, .. } = last.times;
        assert_eq!((last.statistics.rows, count, count_automatic), (40.0, 1, 2));
    }

    #[test]
    fn planner_statistics_encoding_round_trips_and_rejects_corrupt_input() {
        let column = ColumnStatistics {
            attribute: 3,
            null_fraction: 0.25,
            width: 7.5,
            distinct: -0.5,
            most_common: vec![(Datum::text("often"), 0.5), (Datum::text("x".repeat(2_000)), 0.1)],
            histogram: vec![Datum::Int4(1), Datum::Null, Datum::text("z")],
            correlation: -1.0,
        };
        let times = Times { last: 5, last_automatic: 0, count: 2, count_automatic: 0 };
        let group = GroupStatistics {
            object: 77,
            columns: vec![1, 3],
            distinct: vec![(vec![1, 3], 12.0)],
            dependencies: vec![(vec![1], 3, 0.75)],
            most_common: vec![
                CommonCombination {
                    values: vec![Datum::Int4(1), Datum::text("often")],
                    fraction: 0.5,
                    independent: 0.25,
                },
                CommonCombination {
                    values: vec![Datum::Null, Datum::text("x".repeat(2_000))],
                    fraction: 0.1,
                    independent: 0.1,
                },
            ],
        };
        let statistics = Statistics {
            rows: 1e9,
            size_bytes: 3.0,
            columns: vec![column],
            groups: vec![group.clone()],
        };
        let analyzed = Analyzed { statistics: Arc::new(statistics), times, stamp: 7 };
        let bytes = encode(&analyzed);
        let read = decode(&bytes).expect("the bytes are complete");
        assert_eq!((read.stamp, read.times, read.statistics.rows), (7, times, 1e9));
        let column = &read.statistics.columns[0];
        assert_eq!((column.attribute, column.width, column.correlation), (3, 7.5, -1.0));
        // The value that exceeds the size limit was omitted from the encoded statistics.
        assert_eq!(format!("{:?}", column.most_common), r#"[(Text("often"), 0.5)]"#);
        assert_eq!(column.histogram.len(), 3);
        let without_large =
            GroupStatistics { most_common: group.most_common[..1].to_vec(), ..group };
        assert_eq!(format!("{:?}", read.statistics.groups), format!("[{without_large:?}]"));
        for length in 0..bytes.len() {
            assert!(decode(&bytes[..length]).is_none(), "{length}");
        }
        assert!(decode(&[&[FORMAT + 1], &bytes[1..]].concat()).is_none());
        // Format version 1 has no extended statistics (`groups`).
        let read = decode(&[&[1], &bytes[1..]].concat()).expect("format 1 is readable");
        assert_eq!((read.statistics.columns.len(), read.statistics.groups.len()), (1, 0));
    }
}
