//! Scans of `pg_catalog`, `information_schema` and `sys`, whose rows are computed, and of the
//! transition tables of triggers.
//!
//! A join or a correlated subquery scans the same catalog again for every outer row. A scan by a
//! key builds only a few rows. Once the scans have built many in all, the catalog's rows are cached
//! for the rest of the statement. Later scans look up the cached rows by hash, using the scan's
//! equality conditions or the keys of the parent join.

use std::sync::Arc;

use catalog::Relation;
use catalog::keys::{self, Key, Search, Test};
use planner::expression::Expr;
use protocol::threshold::Threshold;
use types::{Datum, Oid, Row, SqlResult};

use super::key_filter::KeyFilter;
use crate::batch::Batch;
use crate::context::Context;
use crate::evaluate::{evaluate, holds};
use crate::keys::{FastMap, hash_all};
use crate::node::BATCH_ROWS;
use crate::row_versions::append_computed_system_values;
use crate::spill::{BufferCursor, RowBuffer};

/// Scans of a system catalog use the cache once they have built more than `FEW_ROWS` rows. Scans by
/// a key are counted apart, against `FEW_ROWS_BY_KEY`. That limit bounds the cost of a join that the
/// planner has underestimated.
const FEW_ROWS: Threshold = Threshold::new(256, 1..=8);
const FEW_ROWS_BY_KEY: Threshold = Threshold::new(16_384, 1..=64);
/// The system catalogs whose rows depend only on the statement's catalog snapshot, and so cannot
/// change during the statement.
const STABLE_CATALOGS: [&str; 18] = [
    "pg_attrdef",
    "pg_attribute",
    "pg_cast",
    "pg_class",
    "pg_collation",
    "pg_constraint",
    "pg_depend",
    "pg_description",
    "pg_enum",
    "pg_index",
    "pg_inherits",
    "pg_namespace",
    "pg_operator",
    "pg_proc",
    "pg_range",
    "pg_rewrite",
    "pg_trigger",
    "pg_type",
];

/// This statement's cache of the rows of system catalogs, by catalog OID.
#[derive(Default)]
pub struct CachedCatalogs {
    catalogs: FastMap<Oid, CachedCatalog>,
    /// The rows built so far, by catalog and by whether the scan had a key.
    built_rows: FastMap<(Oid, bool), usize>,
}

struct CachedCatalog {
    rows: Vec<Row>,
    /// The columns of `rows` that are valid.
    columns: Vec<usize>,
    /// Hash indexes over the cached rows. Each is a list of columns, and a map from the hash of
    /// those columns' values to row positions.
    indexes: Vec<(Vec<usize>, FastMap<u64, Vec<usize>>)>,
}

impl CachedCatalog {
    /// Returns, in ascending order, the positions of the cached rows whose values in `columns` hash
    /// to one of `hashes`.
    fn look_up(&mut self, columns: Vec<usize>, hashes: &[u64]) -> Vec<usize> {
        let known = self.indexes.iter().position(|(known, _)| *known == columns);
        let number = known.unwrap_or_else(|| {
            let mut index = FastMap::<u64, Vec<usize>>::default();
            for (position, row) in self.rows.iter().enumerate() {
                let values = columns.iter().map(|column| row.get(*column).unwrap_or(&Datum::Null));
                index.entry(hash_all(values)).or_default().push(position);
            }
            self.indexes.push((columns, index));
            self.indexes.len() - 1
        });
        let found = hashes.iter().filter_map(|hash| self.indexes[number].1.get(hash));
        let mut positions: Vec<usize> = found.flatten().copied().collect();
        positions.sort_unstable();
        positions.dedup();
        positions
    }
}

#[derive(Default)]
pub struct VirtualScanState {
    /// The remaining rows, projected but not yet filtered.
    rows: Option<std::vec::IntoIter<Row>>,
    join_keys: Option<KeyFilter>,
    /// The transition table from which `rows` is refilled.
    transition: Option<Box<(Arc<RowBuffer>, BufferCursor)>>,
}

impl VirtualScanState {
    pub fn add_key_filter(&mut self, filter: KeyFilter) {
        if filter.keys.few().is_some() {
            self.join_keys = Some(filter);
        }
    }

    pub fn next(
        &mut self,
        relation: &Arc<Relation>,
        columns: &[usize],
        equals: &[(Key, Expr)],
        filter: Option<&Expr>,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        if self.rows.is_none() {
            let table = context.env().transition_rows(relation);
            self.transition = table.map(|rows| Box::new((rows, BufferCursor::default())));
            self.rows = Some(match self.transition {
                Some(_) => Vec::new().into_iter(),
                None => self.read(relation, columns, equals, context)?.into_iter(),
            });
        }
        loop {
            if let Some(batch) = self.filter_rows(filter, context)? {
                return Ok(Some(batch));
            }
            let Some((table, cursor)) = self.transition.as_deref_mut() else { return Ok(None) };
            context.check_interrupts()?;
            let Some(rows) = table.read(cursor, BATCH_ROWS.get())? else { return Ok(None) };
            self.rows = Some(project(relation, columns, rows).into_iter());
        }
    }

    /// Takes the next of `rows` that pass the filter.
    fn filter_rows(
        &mut self,
        filter: Option<&Expr>,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let (scope, mut batch) = (context.scope(), Batch::new());
        for row in self.rows.iter_mut().flatten() {
            if !holds(filter, &row, &scope)? {
                context.count_removed(1);
                continue;
            }
            batch.push(row);
            if batch.len() == BATCH_ROWS.get() {
                break;
            }
        }
        Ok(if batch.is_empty() { None } else { Some(batch) })
    }

    /// Reads the rows of a virtual relation. The result includes every row that satisfies the
    /// `equals` conditions, and may include other rows. If a parent join has passed its keys to
    /// this scan, rows that match none of those keys may be left out.
    fn read(
        &self,
        relation: &Relation,
        columns: &[usize],
        equals: &[(Key, Expr)],
        context: &Context,
    ) -> SqlResult<Vec<Row>> {
        let mut known = Vec::with_capacity(equals.len());
        for (key, expression) in equals {
            match evaluate(expression, &[], &context.scope())? {
                Datum::Null => return Ok(Vec::new()),
                value => known.push((*key, value)),
            }
        }
        let is_stable = relation.schema == catalog::PG_CATALOG
            && STABLE_CATALOGS.contains(&relation.name.as_str());
        if !is_stable {
            return build(relation, columns, &known, context);
        }
        let is_by_key = known.iter().any(|(key, value)| keys::is_direct(relation, *key, value));
        let (counter, limit) =
            ((relation.oid, is_by_key), if is_by_key { FEW_ROWS_BY_KEY } else { FEW_ROWS });
        let built = context.cached_catalogs.borrow().built_rows.get(&counter).copied();
        if built.is_none_or(|built| built <= limit.get()) {
            let rows = build(relation, columns, &known, context)?;
            let built_rows = &mut context.cached_catalogs.borrow_mut().built_rows;
            *built_rows.entry(counter).or_default() += rows.len().max(1);
            return Ok(rows);
        }
        cache(relation, columns, context)?;
        known.retain(|(key, _)| key.test == Test::Equal);
        let mut cache = context.cached_catalogs.borrow_mut();
        let cached = cache.catalogs.get_mut(&relation.oid).expect("cached above");
        let positions = match self
            .join_keys
            .as_ref()
            .and_then(|join| Some((&join.columns, join.keys.few()?)))
        {
            Some((joined, hashes)) => {
                cached.look_up(joined.iter().map(|place| columns[*place]).collect(), hashes)
            }
            None if known.is_empty() => (0..cached.rows.len()).collect(),
            None => {
                let hash = hash_all(known.iter().map(|(_, value)| value));
                cached.look_up(known.iter().map(|(key, _)| key.column).collect(), &[hash])
            }
        };
        let pick = |position: usize| {
            columns
                .iter()
                .map(|column| cached.rows[position].get(*column).cloned().unwrap_or_default())
                .collect()
        };
        Ok(positions.into_iter().map(pick).collect())
    }
}

/// Builds the `columns` of at least the rows that satisfy `conditions`.
fn build(
    relation: &Relation,
    columns: &[usize],
    conditions: &[(Key, Datum)],
    context: &Context,
) -> SqlResult<Vec<Row>> {
    let rows =
        context.env().virtual_rows(relation, Search { conditions, columns: Some(columns) })?;
    Ok(project(relation, columns, rows))
}

fn project(
    relation: &Relation,
    columns: &[usize],
    rows: impl IntoIterator<Item = Row>,
) -> Vec<Row> {
    let reads_system = columns.iter().any(|column| *column >= relation.columns.len());
    let pick = |mut row: Row| {
        if reads_system {
            append_computed_system_values(relation, &mut row);
        }
        let take = |column: &usize| row.get_mut(*column).map(std::mem::take).unwrap_or_default();
        columns.iter().map(take).collect()
    };
    rows.into_iter().map(pick).collect()
}

/// Caches all rows of a catalog, unless they are cached with these columns.
fn cache(relation: &Relation, columns: &[usize], context: &Context) -> SqlResult<()> {
    let columns = match context.cached_catalogs.borrow().catalogs.get(&relation.oid) {
        Some(known) if columns.iter().all(|one| known.columns.contains(one)) => return Ok(()),
        Some(known) => [&known.columns[..], columns].concat(),
        None => columns.to_vec(),
    };
    let search = Search { conditions: &[], columns: Some(&columns) };
    let mut rows = context.env().virtual_rows(relation, search)?;
    rows.iter_mut().for_each(|row| append_computed_system_values(relation, row));
    let cached = CachedCatalog { rows, columns, indexes: Vec::new() };
    context.cached_catalogs.borrow_mut().catalogs.insert(relation.oid, cached);
    Ok(())
}
