//! Reads or locks with one request what a batch of rows will need: their unique keys, or short
//! ranges of an index. With local storage, mostly [their pages](Environment::load_pages) are loaded.

mod generators;
mod probes;

use bytes::Bytes;
use encoding::references::references;
use planner::expression::Expr;
use planner::plan::{ConflictAction, Insert, Merge, MergeKind, MergeMatch, Target, Update};
use protocol::key::{PRIMARY_INDEX, prefix, table_of};
use protocol::pushdown::{Columns, RangeReads};
use protocol::storage::ExpectedRead;
use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

pub(crate) use self::generators::Generators;
use self::probes::Probes;
pub(super) use self::probes::deferred_exclusions;
use super::writer::large_values::is_suspected;
use crate::batch::Batch;
use crate::context::Context;
use crate::environment::Environment;
use crate::evaluate::{evaluate, holds};
use crate::inspect::is_pure;
use crate::large_values::{is_row_key, record_key};
use crate::locking::{self, Mode};
use crate::lookahead;
use crate::rows::{RowCodec, split_entry};

/// The minimum number of new rows for which keys are prefetched from local storage. One batched read
/// overlaps its disk reads, which is worth the cost of encoding the keys twice.
const LOCAL_ROWS_MIN: Threshold = Threshold::new(8, 1..=4);

/// The most ranges, and the most other keys, that are prefetched together.
pub const RANGES: Threshold = Threshold::new(128, 2..=8);
pub const KEYS: Threshold = Threshold::new(1_024, 2..=8);

/// Prefetches ranges of one index. If they hold index entries of the table `entries_of`, returns the
/// keys of the first rows that those point to.
pub fn ranges(
    env: &dyn Environment,
    reads: RangeReads,
    entries_of: Option<&RowCodec>,
) -> SqlResult<Vec<Bytes>> {
    if reads.ranges.len() < 2 {
        return Ok(Vec::new());
    }
    let then_reads = entries_of.map(|_| Columns::All).or(reads.then_reads);
    let entries = env.prefetch_ranges(RangeReads { then_reads, ..reads })?;
    let Some(codec) = entries_of else { return Ok(Vec::new()) };
    let suffixes = entries.iter().flatten().take(KEYS.get()).map(|entry| split_entry(&entry.value));
    suffixes.map(|suffix| Ok(codec.row_key_from_suffix(suffix?.0))).collect()
}

/// Prefetches rows with their large values, for [`Environment::get_latest`].
pub fn whole_rows(env: &dyn Environment, keys: Vec<Bytes>) -> SqlResult<()> {
    env.prefetch_rows(keys.clone(), true)?;
    let mut records = Vec::new();
    for (key, row) in keys.iter().filter_map(|key| Some((key, env.prefetched(key)?))) {
        records.extend(references(&row).map(|(column, _)| record_key(key, column)));
    }
    env.prefetch_rows(records, true)
}

/// Prefetches from remote storage the rows whose references the writer will look up. Each of `rows`
/// has a stored row, and then its key at `key_column`.
pub fn references_of<'a>(
    rows: impl Iterator<Item = &'a [Datum]>,
    key_column: usize,
    context: &Context,
) -> SqlResult<()> {
    if !context.env().reads_remotely() {
        return Ok(());
    }
    let mut keys = Vec::new();
    for row in rows.filter(|row| row[..key_column].iter().any(is_suspected)) {
        keys.extend(Context::row_key(&row[key_column])?);
    }
    context.env().prefetch_rows(keys, true)
}

/// The row that `assignments` will probably make of the first `width` columns of `input`.
fn assigned(
    assignments: &[(usize, Expr)],
    (input, width): (&[Datum], usize),
    context: &Context,
) -> Row {
    let mut new = input[..width].to_vec();
    for (position, value) in assignments.iter().filter(|(_, value)| is_pure(value)) {
        new[*position] = evaluate(value, input, &context.scope()).unwrap_or_default();
    }
    new
}

/// Prefetches what `update` will read for its input `rows`.
pub fn updated_rows(update: &Update, rows: &Batch, context: &Context) -> SqlResult<()> {
    let env = context.env();
    if !env.reads_remotely() {
        env.load_pages(&mut || {
            new_keys(update, rows, context).map(Probes::into_reads).unwrap_or_default()
        });
        return Ok(());
    }
    if rows.len() < 2 {
        return Ok(());
    }
    lookahead::subqueries(update.assignments.iter().map(|one| &one.1), rows.iter(), context)?;
    new_keys(update, rows, context)?.prefetch().map(drop)
}

/// The checks of the keys that `update` gives to `rows`.
fn new_keys<'a>(update: &Update, rows: &Batch, context: &'a Context) -> SqlResult<Probes<'a>> {
    let (mut probes, width) = (Probes::new(context.env()), update.target.relation.columns.len());
    if probes::may_change_keys(&update.target, &update.assignments)? {
        for row in rows {
            let new = assigned(&update.assignments, (row, width), context);
            probes.add_update(&update.target, &row[..width], new);
        }
    }
    Ok(probes)
}

/// Prefetches what the checks of new rows will read, and with `locks` also [locks](lock_new_keys)
/// their keys. This is only a hint: triggers may change the keys, and invalid rows fail when they are
/// inserted. Returns the prefetched keys if storage is remote.
pub fn new_rows<'a, R: AsRef<[Datum]> + ?Sized + 'a>(
    env: &dyn Environment,
    (target, codec): (&Target, &RowCodec),
    rows: impl Iterator<Item = &'a R> + Clone,
    locks: bool,
) -> SqlResult<Vec<Bytes>> {
    let checks = || {
        let mut probes = Probes::new(env);
        rows.clone().for_each(|row| probes.add(target, row.as_ref().to_vec()));
        probes
    };
    if !env.reads_remotely() {
        env.load_pages(&mut || checks().into_reads());
        if rows.clone().nth(LOCAL_ROWS_MIN.get() - 1).is_some() && target.partitions.is_none() {
            env.prefetch(keys_of(codec, rows.clone()))?;
        }
        if locks {
            lock_new_keys(env, codec, rows)?;
        }
        return Ok(Vec::new());
    }
    let probes = checks();
    let keys = probes.prefetch()?;
    if locks && lock_new_keys(env, codec, rows)? {
        return probes.prefetch();
    }
    Ok(keys)
}

/// Like [`new_rows`], and also prefetches the rows that ON CONFLICT will update.
pub fn inserted_rows<'a>(
    insert: &Insert,
    codec: &RowCodec,
    rows: impl Iterator<Item = &'a [Datum]> + Clone,
    env: &dyn Environment,
) -> SqlResult<()> {
    let keys = new_rows(env, (&insert.target, codec), rows.clone(), insert.on_conflict.is_none())?;
    let action = insert.on_conflict.as_ref().map(|on_conflict| &on_conflict.action);
    if !matches!(action, Some(ConflictAction::Update { .. })) {
        return Ok(());
    }
    if rows.clone().nth(1).is_some() && insert.target.partitions.is_none() {
        env.load_pages(&mut || {
            let keys = keys_of(codec, rows.clone());
            let found = env.prefetch(keys.clone()).map(|()| conflicting_rows(env, keys));
            found.into_iter().flatten().map(ExpectedRead::of_key).collect()
        });
    }
    if keys.len() < 2 {
        return Ok(());
    }
    whole_rows(env, conflicting_rows(env, keys))
}

/// The keys of the rows that have one of these prefetched unique `keys`.
fn conflicting_rows(env: &dyn Environment, keys: Vec<Bytes>) -> Vec<Bytes> {
    let row_key = |key: Bytes| {
        let value = env.prefetched(&key)?;
        if is_row_key(&key) {
            return Some(key);
        }
        let start = prefix(table_of(&key)?, PRIMARY_INDEX);
        Some([&start[..], split_entry(&value).ok()?.0].concat().into())
    };
    let mut conflicting: Vec<Bytes> = keys.into_iter().filter_map(row_key).collect();
    conflicting.sort_unstable();
    conflicting.dedup();
    conflicting
}

/// Prefetches from other nodes for the `expected` rows of an INSERT whose input comes one row at a time.
pub fn expected_rows(target: &Target, expected: Vec<Row>, env: &dyn Environment) -> SqlResult<()> {
    let mut probes = Probes::new(env);
    expected.into_iter().for_each(|row| probes.add(target, row));
    probes.prefetch().map(drop)
}

/// No further rows are computed ahead once they have this size.
pub const COMPUTED_BYTES_MAX: usize = 4 << 20;

/// Prefetches from other nodes the keys that `merge` will check for its input `rows`. Returns, for
/// the first of them, the rows that they insert if those were computed. The statement must insert
/// exactly these, because a serial key cannot be computed twice.
pub fn merged_rows<'a>(
    merge: &Merge,
    rows: impl Iterator<Item = &'a [Datum]> + Clone,
    context: &Context,
) -> SqlResult<Vec<Option<Row>>> {
    let (scope, width) = (context.scope(), merge.target.relation.columns.len());
    let mut kinds = merge.actions.iter().map(|action| &action.action);
    if kinds.any(|kind| matches!(kind, MergeKind::Update(_) | MergeKind::Delete)) {
        references_of(rows.clone(), width, context)?;
    }
    if !merge.actions.iter().flat_map(|action| &action.condition).all(is_pure) {
        return Ok(Vec::new());
    }
    let (mut probes, mut inserted) = (Probes::new(context.env()), Vec::new());
    let computes_inserts = Generators::allow_merge(merge, context);
    let mut bytes = 0;
    'rows: for row in rows {
        let matched = match row.get(width) {
            Some(Datum::Null) => MergeMatch::NotMatchedByTarget,
            _ => MergeMatch::Matched,
        };
        let mut new = None;
        for action in merge.actions.iter().filter(|action| action.matched == matched) {
            // The statement meets the same error at this row.
            match (holds(action.condition.as_ref(), row, &scope), &action.action) {
                (Err(_), _) => break 'rows,
                (Ok(false), _) => continue,
                (Ok(true), MergeKind::Insert(values)) if computes_inserts => {
                    let values = values.iter().map(|value| evaluate(value, row, &scope));
                    match values.collect::<SqlResult<Row>>() {
                        Ok(values) => probes.add(&merge.target, new.insert(values).clone()),
                        Err(error) if crate::node::is_data_error(&error) => break 'rows,
                        Err(error) => return Err(error),
                    }
                }
                (Ok(true), MergeKind::Insert(values)) => {
                    let guess = |value| is_pure(value).then(|| evaluate(value, row, &scope).ok());
                    let values =
                        values.iter().map(|value| guess(value).flatten().unwrap_or_default());
                    probes.add(&merge.target, values.collect());
                }
                (Ok(true), MergeKind::Update(assignments)) => {
                    let new = assigned(assignments, (row, width), context);
                    probes.add_update(&merge.target, &row[..width], new);
                }
                (Ok(true), MergeKind::Delete | MergeKind::Nothing) => {}
            }
            break;
        }
        bytes += new.as_deref().map_or(0, crate::memory::row_bytes);
        inserted.push(new);
        if bytes >= COMPUTED_BYTES_MAX {
            break;
        }
    }
    probes.prefetch().map(|_| inserted)
}

/// In locking mode under READ COMMITTED, locks the unique keys of a batch of new rows before the
/// rows are inserted. Stops before the first key that already exists. Does nothing if triggers or
/// generated columns could change the keys. Each insert still checks its own keys afterwards.
/// Returns whether the keys must be read again.
fn lock_new_keys<'a, R: AsRef<[Datum]> + ?Sized + 'a>(
    env: &dyn Environment,
    codec: &RowCodec,
    rows: impl Iterator<Item = &'a R> + Clone,
) -> SqlResult<bool> {
    let Some(locks) = locking::for_writes(env).filter(|locks| locks.reads_latest()) else {
        return Ok(false);
    };
    let relation = codec.relation();
    if rows.clone().nth(1).is_none()
        || relation.is_partitioned()
        || !relation.triggers.is_empty()
        || relation.live_columns().any(|column| column.is_generated())
    {
        return Ok(false);
    }
    let mut absent = Vec::new();
    for key in keys_of(codec, rows) {
        if env.get_stored(&key, true)?.is_some() {
            break;
        }
        absent.push(key);
    }
    locks.lock_keys(&absent, Mode::KeyWrite)
}

fn keys_of<'a, R: AsRef<[Datum]> + ?Sized + 'a>(
    codec: &RowCodec,
    rows: impl Iterator<Item = &'a R> + Clone,
) -> Vec<Bytes> {
    let mut keys = Vec::new();
    for (position, index) in codec.indexes().iter().enumerate() {
        if !index.unique || codec.relation().indexes[position].predicate.is_some() {
            continue;
        }
        let values = rows.clone().filter_map(|row| codec.index_values(position, row.as_ref()).ok());
        let exclusive = values.filter(|values| index.is_exclusive(values));
        keys.extend(exclusive.filter_map(|values| codec.unique_key(position, &values).ok()));
    }
    keys
}
