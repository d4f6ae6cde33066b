//! Works out which keys and ranges the unique checks of some rows will read.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use planner::expression::Expr;
use planner::plan::{Target, TargetIndex};
use protocol::pushdown::RangeReads;
use protocol::storage::Direction;
use types::{Datum, Oid, Row, SqlResult};

use super::RANGES;
use crate::environment::Environment;
use crate::evaluate::{Scope, evaluate};
use crate::inspect::is_pure;
use crate::keys::FastMap;
use crate::modify::exclusion::key_range;
use crate::modify::partitions::{Layout, key_of};
use crate::modify::writer::index_values;
use crate::rows::RowCodec;

/// The reads of a batch of rows. A row whose keys cannot be computed is left out.
pub struct Probes<'a> {
    env: &'a dyn Environment,
    keys: Vec<Bytes>,
    /// The ranges of deferrable keys, whose entries may repeat.
    ranges: Vec<(Bytes, Bytes)>,
    /// The partitions that rows have reached, each with its layout in its parent.
    partitions: FastMap<Oid, Rc<(Arc<Target>, Layout)>>,
}

fn is_computable(index: &TargetIndex) -> bool {
    index.keys.iter().chain(&index.predicate).all(is_pure)
}

/// Whether `assignments` can give a row of `target` another unique key.
pub fn may_change_keys(target: &Target, assignments: &[(usize, Expr)]) -> SqlResult<bool> {
    let codec = RowCodec::cached(&target.relation)?;
    let may_change = |attribute: &Option<usize>| {
        let mut changed = assignments.iter().chain(&target.generated);
        attribute.is_none_or(|attribute| changed.any(|(position, _)| *position == attribute))
    };
    let mut indexes = codec.indexes().iter().zip(&target.relation.indexes).enumerate();
    Ok(indexes.any(|(position, (layout, index))| {
        (layout.unique || target.exclusions.iter().any(|one| one.index == position))
            && (index.predicate.is_some() || layout.attributes.iter().any(may_change))
    }))
}

impl<'a> Probes<'a> {
    pub fn new(env: &'a dyn Environment) -> Probes<'a> {
        Probes { env, keys: Vec::new(), ranges: Vec::new(), partitions: FastMap::default() }
    }

    /// Adds the reads for a new row of `target`.
    pub fn add(&mut self, target: &Target, row: Row) {
        if row.len() == target.relation.columns.len() {
            self.try_add(target, row);
        }
    }

    /// Adds the reads for the keys that `new` has and `old` has not.
    pub fn add_update(&mut self, target: &Target, old: &[Datum], new: Row) {
        let (keys, ranges) = (self.keys.len(), self.ranges.len());
        self.add(target, old.to_vec());
        let (old_keys, old_ranges) = (self.keys.split_off(keys), self.ranges.split_off(ranges));
        self.add(target, new);
        self.keys.extract_if(keys.., |key| old_keys.contains(key)).for_each(drop);
        self.ranges.extract_if(ranges.., |range| old_ranges.contains(range)).for_each(drop);
    }

    fn try_add(&mut self, target: &Target, mut row: Row) -> Option<()> {
        let scope = Scope::detached(self.env, &[], &[]);
        if let Some(partitions) = &target.partitions {
            let key = partitions.key.iter().all(is_pure).then_some(&partitions.key)?;
            let oid = partitions.members.find(&key_of(key, &row, &scope).ok()?).ok()??;
            let partition = self.partition(target, oid)?;
            return self.try_add(&partition.0, partition.1.to_partition(row));
        }
        for (position, value) in &target.generated {
            let value = is_pure(value).then(|| evaluate(value, &row, &scope).ok());
            row[*position] = value.flatten().unwrap_or_default();
        }
        let codec = RowCodec::cached(&target.relation).ok()?;
        for (position, index) in codec.indexes().iter().enumerate() {
            let exclusion = target.exclusions.iter().find(|one| one.index == position);
            let oid = target.relation.indexes[position].oid;
            let bound = target.indexes.iter().find(|bound| bound.index.oid == oid);
            if !exclusion.map_or(index.unique, |one| one.is_key) || !bound.is_none_or(is_computable)
            {
                continue;
            }
            let Ok(Some(values)) = index_values(&codec, bound, position, &row, &scope) else {
                continue;
            };
            match exclusion {
                Some(exclusion) => self.ranges.extend(key_range(&codec, exclusion, &values)),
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

    /// Reads everything, and returns the keys.
    pub fn prefetch(&self) -> SqlResult<Vec<Bytes>> {
        self.env.prefetch(self.keys.clone())?;
        if self.ranges.len() > 1 && self.env.reads_other_nodes() {
            for ranges in self.ranges.chunks(RANGES.get()) {
                let (ranges, direction) = (ranges.to_vec(), Direction::Descending);
                self.env.prefetch_ranges(RangeReads { ranges, direction, limit: None })?;
            }
        }
        Ok(self.keys.clone())
    }
}
