//! Works out which keys and ranges the unique and exclusion checks of some rows will read.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use planner::expression::Expr;
use planner::plan::{Exclusion, Target, TargetIndex};
use protocol::key::{PRIMARY_INDEX, prefix, table_of};
use protocol::pushdown::{Columns, RangeReads};
use protocol::storage::{Direction, ExpectedRead};
use types::{Datum, Oid, Row, SqlResult};

use super::{KEYS, RANGES, whole_rows};
use crate::environment::{DeferredCheck, Environment};
use crate::evaluate::{Scope, evaluate};
use crate::inspect::is_pure;
use crate::keys::FastMap;
use crate::modify::exclusion::checked_range;
use crate::modify::partitions::{Layout, key_of};
use crate::modify::writer::identical::identical;
use crate::modify::writer::index_values;
use crate::rows::{RowCodec, split_entry};

/// The entries that are read for a check that the last entry decides. The first ones may be those of
/// the row itself, or of rows that the transaction has changed.
const LAST_ENTRIES: u64 = 4;

/// The scan for one row in the index of an exclusion constraint or a deferrable key.
struct Search {
    range: (Bytes, Bytes),
    last_decides: bool,
    values: Row,
}

impl Search {
    fn new(codec: &RowCodec, exclusion: &Exclusion, values: Row) -> Option<Search> {
        let range = checked_range(codec, exclusion, &values)?;
        Some(Search { range, last_decides: exclusion.is_ordered, values })
    }

    fn is_same(&self, other: &Search) -> bool {
        self.range == other.range
            && self.values.iter().zip(&other.values).all(|(one, other)| identical(one, other))
    }
}

/// Prefetches from other nodes what the deferred `checks` of exclusion constraints will read.
pub fn deferred_exclusions(env: &dyn Environment, checks: &[DeferredCheck]) -> SqlResult<()> {
    if checks.len() < 2 || !env.reads_remotely() {
        return Ok(());
    }
    let search = |check: &DeferredCheck| {
        let target = env.target(check.child).ok().filter(|_| check.trigger.is_none())?;
        let exclusion = target.exclusions.iter().find(|one| one.constraint == check.constraint)?;
        let bound = Some(&exclusion.keys).filter(|bound| is_computable(bound))?;
        let codec = RowCodec::cached(&target.relation).ok()?;
        let row = codec.decode(&env.get_latest(&check.row_key).ok()??).ok()?;
        let scope = Scope::detached(env, &[], &[]);
        let values = index_values(&codec, Some(bound), exclusion.index, &row, &scope).ok()??;
        Search::new(&codec, exclusion, values)
    };
    let searches = checks.iter().filter_map(search).collect();
    Probes { searches, ..Probes::new(env) }.prefetch().map(drop)
}

/// The reads of a batch of rows. A row whose keys cannot be computed is left out.
pub struct Probes<'a> {
    env: &'a dyn Environment,
    keys: Vec<Bytes>,
    searches: Vec<Search>,
    /// The partitions that rows have reached, each with its layout in its parent.
    partitions: FastMap<Oid, Rc<(Arc<Target>, Layout)>>,
}

fn is_computable(index: &TargetIndex) -> bool {
    index.keys.iter().chain(&index.predicate).all(is_pure)
}

/// Whether `assignments` can give a row of `target` another unique key.
pub fn may_change_keys(target: &Target, assignments: &[(usize, Expr)]) -> SqlResult<bool> {
    let codec = RowCodec::cached(&target.relation)?;
    let changed = || assignments.iter().chain(&target.generated);
    Ok(may_be_checked(target, &codec, |column| changed().any(|one| one.0 == column)))
}

/// Whether a unique or exclusion check of `target` may depend on one of the chosen columns.
fn may_be_checked(target: &Target, codec: &RowCodec, is_chosen: impl Fn(usize) -> bool) -> bool {
    let may_depend = |attribute: &Option<usize>| attribute.is_none_or(&is_chosen);
    let mut indexes = codec.indexes().iter().zip(&target.relation.indexes).enumerate();
    indexes.any(|(position, (layout, index))| {
        (layout.unique || target.exclusions.iter().any(|one| one.index == position))
            && (index.predicate.is_some() || layout.attributes.iter().any(may_depend))
    })
}

impl<'a> Probes<'a> {
    pub fn new(env: &'a dyn Environment) -> Probes<'a> {
        Probes { env, keys: Vec::new(), searches: Vec::new(), partitions: FastMap::default() }
    }

    /// Adds the reads for a new row of `target`.
    pub fn add(&mut self, target: &Target, row: Row) {
        if row.len() == target.relation.columns.len() {
            self.try_add(target, row);
        }
    }

    /// Adds the reads for the keys that `new` has and `old` has not.
    pub fn add_update(&mut self, target: &Target, old: &[Datum], new: Row) {
        let (keys, searches) = (self.keys.len(), self.searches.len());
        self.add(target, old.to_vec());
        let old_keys = self.keys.split_off(keys);
        let old_searches = self.searches.split_off(searches);
        self.add(target, new);
        self.keys.extract_if(keys.., |key| old_keys.contains(key)).for_each(drop);
        let is_old = |search: &mut Search| old_searches.iter().any(|old| old.is_same(search));
        self.searches.extract_if(searches.., is_old).for_each(drop);
    }

    fn try_add(&mut self, target: &Target, mut row: Row) -> Option<()> {
        let scope = Scope::detached(self.env, &[], &[]);
        if let Some(partitions) = &target.partitions {
            let key = partitions.key.iter().all(is_pure).then_some(&partitions.key)?;
            let oid = partitions.members.find(&key_of(key, &row, &scope).ok()?).ok()??;
            let partition = self.partition(target, oid)?;
            return self.try_add(&partition.0, partition.1.to_partition(row));
        }
        let codec = RowCodec::cached(&target.relation).ok()?;
        let is_needed = |column: usize| may_be_checked(target, &codec, |other| other == column);
        for (position, value) in target.generated.iter().filter(|one| is_needed(one.0)) {
            let value = is_pure(value).then(|| evaluate(value, &row, &scope).ok());
            row[*position] = value.flatten().unwrap_or_default();
        }
        for (position, index) in codec.indexes().iter().enumerate() {
            let exclusion = target.exclusions.iter().find(|one| one.index == position);
            let oid = target.relation.indexes[position].oid;
            let bound = target.indexes.iter().find(|bound| bound.index.oid == oid);
            let is_checked_now =
                exclusion.map_or(index.unique, |one| one.is_key || !one.deferrable);
            if !is_checked_now || !bound.is_none_or(is_computable) {
                continue;
            }
            let Ok(Some(values)) = index_values(&codec, bound, position, &row, &scope) else {
                continue;
            };
            match exclusion {
                Some(exclusion) => self.searches.extend(Search::new(&codec, exclusion, values)),
                None if index.is_exclusive(&values) => {
                    self.keys.extend(codec.unique_key(position, &values).ok());
                }
                None => {}
            }
        }
        Some(())
    }

    fn partition(&mut self, parent: &Target, oid: Oid) -> Option<Rc<(Arc<Target>, Layout)>> {
        if !self.partitions.contains_key(&oid) {
            let target = self.env.target(oid).ok()?;
            let layout = Layout::new(&parent.relation, &target.relation);
            self.partitions.insert(oid, Rc::new((target, layout)));
        }
        self.partitions.get(&oid).cloned()
    }

    pub fn into_reads(self) -> Vec<ExpectedRead> {
        let of_search = |Search { range, last_decides, .. }| {
            let direction = if last_decides { Direction::Descending } else { Direction::Ascending };
            ExpectedRead::of_range(range, direction)
        };
        let keys = self.keys.into_iter().map(ExpectedRead::of_key);
        keys.chain(self.searches.into_iter().map(of_search)).collect()
    }

    /// Reads everything, and returns the keys.
    pub fn prefetch(&self) -> SqlResult<Vec<Bytes>> {
        self.env.prefetch(self.keys.clone())?;
        if self.searches.len() > 1 && self.env.reads_remotely() {
            let mut rows = self.prefetch_entries(true)?;
            rows.append(&mut self.prefetch_entries(false)?);
            rows.sort_unstable();
            rows.dedup();
            whole_rows(self.env, rows)?;
        }
        Ok(self.keys.clone())
    }

    /// Reads the ranges of one kind of search, and returns the keys of the rows that their entries point to.
    fn prefetch_entries(&self, last_decides: bool) -> SqlResult<Vec<Bytes>> {
        let searches = self.searches.iter().filter(|one| one.last_decides == last_decides);
        let mut ranges: Vec<(Bytes, Bytes)> = searches.map(|one| one.range.clone()).collect();
        ranges.sort_unstable();
        ranges.dedup();
        let mut keys = Vec::new();
        for ranges in ranges.chunks(RANGES.get()) {
            let reads = RangeReads {
                ranges: ranges.to_vec(),
                direction: Direction::Descending,
                limit: last_decides.then_some(LAST_ENTRIES),
                then_reads: Some(Columns::All),
            };
            for entry in self.env.prefetch_ranges(reads)?.iter().flatten().take(KEYS.get()) {
                let Some(table) = table_of(&entry.key) else { continue };
                let suffix = split_entry(&entry.value)?.0;
                keys.push([&prefix(table, PRIMARY_INDEX)[..], suffix].concat().into());
            }
        }
        Ok(keys)
    }
}
