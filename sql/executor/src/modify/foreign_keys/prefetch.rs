//! Reads the rows that a batch of foreign key checks will need if they are on other nodes, and
//! otherwise loads their pages.

use bytes::Bytes;
use catalog::Relation;
use planner::plan::OutgoingKey;
use protocol::pushdown::RangeReads;
use protocol::storage::{Direction, ExpectedRead};
use types::{Datum, SqlResult};

use super::children::index_range;
use super::{ParentChange, ParentCheck, holder_of_key, parent_values};
use crate::environment::{DeferredCheck, Environment};
use crate::modify::prefetch;
use crate::rows::RowCodec;

/// The key that proves that the parent of a child row with these `values` exists.
fn parent_key(
    env: &dyn Environment,
    child: &Relation,
    key: &OutgoingKey,
    values: &[Datum],
) -> Option<Bytes> {
    let values = parent_values(env, child, key, values)?;
    let (parent, index) = holder_of_key(env, key, &values).ok()??;
    RowCodec::cached(&parent).ok()?.unique_key(index, &values).ok()
}

/// Prepares for [`Environment::get_latest`] of `keys`.
pub(super) fn rows(
    env: &dyn Environment,
    keys: impl Fn() -> SqlResult<Vec<Bytes>>,
) -> SqlResult<()> {
    if env.reads_remotely() {
        return env.prefetch_rows(keys()?, true);
    }
    env.load_pages(&mut || keys().into_iter().flatten().map(ExpectedRead::of_key).collect());
    Ok(())
}

pub(super) fn parents(env: &dyn Environment, checks: &[ParentCheck]) -> SqlResult<()> {
    let key_of = |check: &ParentCheck| parent_key(env, &check.child, &check.key, &check.values);
    rows(env, || Ok(checks.iter().filter_map(key_of).collect()))
}

pub(super) fn deferred_parents(env: &dyn Environment, checks: &[DeferredCheck]) -> SqlResult<()> {
    let key_of = |check: &DeferredCheck| {
        let target = env.target(check.child).ok().filter(|_| check.trigger.is_none())?;
        let key = target.outgoing.iter().find(|key| key.constraint.oid == check.constraint)?;
        parent_key(env, &target.relation, key, &check.values)
    };
    rows(env, || {
        let mut keys: Vec<Bytes> = checks.iter().filter_map(key_of).collect();
        keys.sort_unstable();
        keys.dedup();
        Ok(keys)
    })
}

/// Reads the child rows of changed parents, for the foreign keys that have an index.
pub(super) fn children<'a>(
    env: &dyn Environment,
    mut changes: impl Iterator<Item = &'a ParentChange>,
) -> SqlResult<()> {
    if !env.reads_remotely() {
        env.load_pages(&mut || {
            let ranges = changes.by_ref().filter_map(|change| index_range(env, change));
            ranges.map(|range| ExpectedRead::of_range(range, Direction::Ascending)).collect()
        });
        return Ok(());
    }
    let mut searches: Vec<(&ParentChange, Vec<(Bytes, Bytes)>)> = Vec::new();
    for change in changes {
        let Some(range) = index_range(env, change) else { continue };
        let id = |change: &ParentChange| (change.key.constraint.oid, change.key.child.oid);
        match searches.iter_mut().find(|(known, _)| id(known) == id(change)) {
            Some((_, ranges)) => ranges.push(range),
            None => searches.push((change, vec![range])),
        }
    }
    let has_triggers = searches.iter().any(|(change, _)| !change.key.child.triggers.is_empty());
    let mut keys = Vec::new();
    for (change, ranges) in searches {
        let codec = RowCodec::cached(&change.key.child)?;
        let index = change.key.child_index.map(|index| codec.index(index)).transpose()?;
        let entries_of = index.filter(|index| !index.primary).map(|_| &*codec);
        let reads =
            RangeReads { ranges, direction: Direction::Ascending, limit: None, then_reads: None };
        keys.extend(prefetch::ranges(env, reads, entries_of)?);
    }
    if has_triggers { prefetch::whole_rows(env, keys) } else { env.prefetch_rows(keys, true) }
}
