//! Bulk operations that run without a plan: COPY, index builds and table rewrites.

mod plain;

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use encoding::RowView;
use encoding::references::is_skipped;
use planner::plan::{Check, Exclusion, Target, TargetIndex};
use protocol::key::prefix;
use protocol::transaction::{ConflictClass, Write};
use types::{Datum, Row, SqlError, SqlResult};
use vectors::kmeans::Sample;

pub use self::plain::{PlainCopier, PlainIndex, PlainTable};
use crate::context::internal;
use crate::environment::Environment;
use crate::evaluate::Scope;
use crate::large_values::{Wanted, used_columns};
use crate::modify::errors;
use crate::modify::foreign_keys::{EventQueue, run_events};
use crate::modify::partitions::Writers;
use crate::modify::prefetch;
use crate::modify::triggers::Event;
use crate::modify::writer::identical::identical;
use crate::modify::writer::{TableWriter, TargetRef, index_values};
use crate::rows::{IndexCodec, RowCodec, split_entry};
use crate::vector_lists::entries::code_of;

/// Inserts complete rows into a table with the same checks and triggers as INSERT.
pub struct InsertPipeline {
    env: Arc<dyn Environment>,
    target: Arc<Target>,
    events: RefCell<EventQueue>,
    rows: u64,
    has_begun: bool,
}

impl InsertPipeline {
    pub fn new(env: Arc<dyn Environment>, target: Arc<Target>) -> InsertPipeline {
        InsertPipeline { env, target, events: RefCell::default(), rows: 0, has_begun: false }
    }

    /// Prefetches the unique keys of rows that are about to be inserted, for the duplicate checks.
    /// In locking mode it also locks those keys.
    pub fn prefetch<'a>(&self, rows: impl Iterator<Item = &'a Row> + Clone) -> SqlResult<()> {
        let codec = RowCodec::cached(&self.target.relation)?;
        prefetch::new_rows(&*self.env, (&self.target, &codec), rows, true).map(drop)
    }

    /// Inserts the rows. Each must have its values in the order of `relation.columns`, with
    /// defaults already filled in and NULL for dropped columns.
    pub fn insert(&mut self, rows: impl IntoIterator<Item = Row>) -> SqlResult<()> {
        self.env.check_interrupts()?;
        let env = &*self.env;
        let scope = move || Scope::detached(env, &[], &[]);
        let writers = Writers::new(env, scope, &self.target, &self.events)?;
        if !self.has_begun {
            self.has_begun = true;
            writers.table.begin_statement(Event::Insert, &[])?;
        }
        for row in rows {
            let destination = writers.for_row(&row)?;
            let writer = destination.writer();
            let Some(mut row) = writer.before_insert(destination.to_leaf_row(row))? else {
                continue;
            };
            writer.complete(&mut row)?;
            writer.insert(&row)?;
            writers.changed(Event::Insert, None, Some(&destination.to_table_row(row)))?;
            self.rows += 1;
        }
        Ok(())
    }

    /// Runs the queued foreign key checks and AFTER triggers. Returns the number of inserted rows.
    pub fn finish(self) -> SqlResult<u64> {
        if !self.has_begun {
            let scope = Scope::detached(&*self.env, &[], &[]);
            TableWriter::new(&*self.env, scope, TargetRef::Borrowed(&self.target), &self.events)?
                .begin_statement(Event::Insert, &[])?;
        }
        run_events(&*self.env, &self.events)?;
        Ok(self.rows)
    }
}

/// Copies existing rows into a rewritten table. Constraints are checked, except for foreign keys,
/// which the rows already satisfy. Triggers do not fire.
pub struct RowCopier {
    env: Arc<dyn Environment>,
    target: Target,
}

/// A callback that receives the key and the value of a row or an index entry.
pub type PairSink<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> SqlResult<()>;

/// A row id and a row to copy. The id serves as the row's key if the table has no primary key.
pub type CopiedRow = ([u8; 16], Row);

impl RowCopier {
    pub fn new(env: Arc<dyn Environment>, target: &Target) -> RowCopier {
        let mut relation = (*target.relation).clone();
        relation.triggers.clear();
        // Enforce only the validated CHECK constraints, because existing rows need not satisfy a
        // NOT VALID constraint.
        let is_valid = |check: &Check| {
            let mut constraints = relation.constraints.iter();
            constraints.find(|known| known.name == check.name).is_none_or(|known| known.validated)
        };
        let checks = target.checks.iter().filter(|check| is_valid(check)).cloned().collect();
        // Make deferrable constraints immediate: the copied rows will not change again, and a
        // background job has no end of statement at which to run deferred checks.
        let immediate = |exclusion: &Exclusion| Exclusion {
            deferrable: false,
            initially_deferred: false,
            ..exclusion.clone()
        };
        let target = Target {
            checks,
            exclusions: target.exclusions.iter().map(immediate).collect(),
            relation: Arc::new(relation),
            outgoing: Vec::new(),
            incoming: Vec::new(),
            ..target.clone()
        };
        RowCopier { env, target }
    }

    /// Computes only the generated columns at these positions, and copies the others. Their
    /// expressions may no longer give the result that they gave when the row was written.
    pub fn generate_only(&mut self, positions: &[usize]) {
        self.target.generated.retain(|(position, _)| positions.contains(position));
    }

    /// Skips CHECK constraints.
    pub fn skip_checks(&mut self) {
        self.target.checks.clear();
    }

    /// Deletes rows from the rewritten copy of a table. `rows` must have the columns of that copy.
    /// Rows that do not exist are skipped.
    pub fn remove(&self, rows: Vec<CopiedRow>) -> SqlResult<()> {
        self.each(rows, |writer, id, row| {
            let key = writer.codec().row_key(&row, || id)?;
            let Some(stored) = self.env.get_latest(&key)? else { return Ok(()) };
            let stored = writer.codec().decode(&stored)?;
            writer.delete(&key, &stored)
        })
    }

    /// Updates a copied row without writing its large values again. `new` has the values of `wanted`,
    /// and its skipped values must be those that were copied under its key.
    ///
    /// Returns `false`, and writes nothing, if the row must be removed and inserted instead. That
    /// includes a change of a unique value, which another row may not have given up yet.
    pub fn update(
        &self,
        old: &CopiedRow,
        (id, mut new): CopiedRow,
        wanted: &Wanted,
    ) -> SqlResult<bool> {
        let (env, target, events) = (&*self.env, &self.target, RefCell::default());
        let scope = Scope::detached(env, &[], &[]);
        let writer = TableWriter::new(env, scope, TargetRef::Borrowed(target), &events)?;
        // The insertion reports a violated constraint, because the error shows the whole row.
        if writer.complete(&mut new).is_err() {
            return Ok(false);
        }
        let key = writer.codec().row_key(&old.1, || old.0)?;
        if key != writer.codec().row_key(&new, || id)? {
            return Ok(false);
        }
        let Some(stored) = env.get_stored(&key, true)? else { return Ok(false) };
        let copied = writer.codec().decode(&env.large_values(true).load(&key, stored, wanted)?)?;
        let unique = target.indexes.iter().filter(|bound| bound.index.unique);
        let exclusive = unique.chain(target.exclusions.iter().map(|exclusion| &exclusion.keys));
        let mut constrained = exclusive.flat_map(used_columns::of_index);
        let fits = copied.iter().zip(&new).all(|(old, new)| is_skipped(old) == is_skipped(new))
            && constrained.all(|column| identical(&copied[column], &new[column]));
        if fits {
            writer.update(&key, &copied, &new)?;
        }
        Ok(fits)
    }

    /// Inserts the rows into the rewritten table. Each row must have its values in the order of
    /// `relation.columns`, with NULL for dropped columns.
    pub fn insert(&self, rows: Vec<CopiedRow>) -> SqlResult<()> {
        let codec = RowCodec::cached(&self.target.relation)?;
        let new = rows.iter().map(|(_, row)| row);
        prefetch::new_rows(&*self.env, (&self.target, &codec), new, false)?;
        self.each(rows, |writer, id, mut row| {
            writer.complete(&mut row)?;
            writer.insert_as(&row, || id).map(drop)
        })
    }

    /// Whether [`RowCopier::encode`] can replace [`RowCopier::insert`]. It cannot if the table has
    /// an exclusion constraint, because checking one requires a search of the other rows.
    pub fn can_encode(target: &Target) -> bool {
        target.exclusions.is_empty()
    }

    /// Checks the rows' constraints, and passes to `sink` each key and value that
    /// [`RowCopier::insert`] would write. The caller must detect duplicate keys.
    pub fn encode(&self, rows: Vec<CopiedRow>, sink: PairSink<'_>) -> SqlResult<()> {
        self.each(rows, |writer, id, mut row| {
            writer.complete(&mut row)?;
            writer.encode_new(&row, id, sink)
        })
    }

    fn each(
        &self,
        rows: Vec<CopiedRow>,
        mut take: impl FnMut(&TableWriter<'_>, [u8; 16], Row) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let events = RefCell::default();
        let scope = Scope::detached(&*self.env, &[], &[]);
        let writer =
            TableWriter::new(&*self.env, scope, TargetRef::Borrowed(&self.target), &events)?;
        for (id, row) in rows {
            self.env.check_interrupts()?;
            take(&writer, id, row)?;
        }
        Ok(())
    }
}

/// Builds the writes that add a batch of existing rows to one index. Each row comes with its row
/// key. For a unique index, a duplicate within the batch fails with SQLSTATE 23505. The caller must
/// detect duplicates across batches. To do so, it must check that [`Write::key`] does not exist yet
/// for each write whose conflict class is `Exclusive`.
pub fn build_index_entries(
    env: &dyn Environment,
    codec: &RowCodec,
    position: usize,
    bound: Option<&TargetIndex>,
    rows: &[(Bytes, Row)],
) -> SqlResult<Vec<Write>> {
    let lists = |position| env.vector_lists(codec, position);
    let scope = Scope::detached(env, &[], &[]);
    let mut writes = Vec::with_capacity(rows.len());
    let mut seen = std::collections::HashSet::new();
    for (key, row) in rows {
        let Some(values) = index_values(codec, bound, position, row, &scope)? else {
            continue;
        };
        for entry in codec.index_entries(position, &values, row, key, &lists)? {
            crate::rows::check_encoded_key(&entry.key)?;
            if entry.exclusive && !seen.insert(entry.key.clone()) {
                let relation = codec.relation();
                return Err(errors::duplicate(
                    env,
                    relation,
                    &relation.indexes[position],
                    &values,
                )?);
            }
            writes.push(Write {
                key: entry.key,
                value: Some(entry.value),
                class: entry.exclusive.then_some(ConflictClass::Exclusive),
            });
        }
    }
    if env.reads_remotely() {
        let unique = writes.iter().filter(|write| write.class.is_some());
        env.prefetch(unique.map(|write| write.key.clone()).collect())?;
    }
    Ok(writes)
}

/// Encodes the entries of one index from stored rows. The caller detects duplicate keys.
pub struct EntryEncoder<'a> {
    env: &'a dyn Environment,
    codec: &'a RowCodec,
    position: usize,
    bound: Option<&'a TargetIndex>,
    /// The columns that the index needs; the others stay NULL in `row`.
    columns: Vec<usize>,
    row: Row,
    plain: Option<PlainIndex>,
}

impl<'a> EntryEncoder<'a> {
    pub fn new(
        env: &'a dyn Environment,
        codec: &'a RowCodec,
        position: usize,
        bound: Option<&'a TargetIndex>,
    ) -> SqlResult<EntryEncoder<'a>> {
        let (index, width) = (codec.index(position)?, codec.types().len());
        let is_partial = codec.relation().indexes[position].predicate.is_some();
        let keys: Option<Vec<usize>> = index.attributes.iter().copied().collect();
        let columns = match keys.filter(|_| !is_partial) {
            Some(keys) => [&keys[..], &index.include].concat(),
            None => match bound {
                Some(bound) => {
                    Vec::from_iter(used_columns::of_index(bound).range(..width).copied())
                }
                None => (0..width).collect(),
            },
        };
        let (row, plain) = (vec![Datum::Null; width], PlainIndex::new(codec, position));
        Ok(EntryEncoder { env, codec, position, bound, columns, row, plain })
    }

    /// The columns whose large values the rows must have.
    pub fn wanted(&self) -> Wanted {
        Wanted::columns(self.columns.iter().copied())
    }

    pub fn encode(&mut self, key: &[u8], stored: &[u8], sink: PairSink<'_>) -> SqlResult<()> {
        let EntryEncoder { env, codec, position, bound, .. } = *self;
        let view = RowView::new(stored)?;
        if let Some((key, value)) = self.plain.as_mut().and_then(|plain| plain.encode(&view, key)) {
            return sink(key, value);
        }
        for &column in &self.columns {
            self.row[column] = codec.column(&view, column)?;
        }
        let scope = Scope::detached(env, &[], &[]);
        let Some(values) = index_values(codec, bound, position, &self.row, &scope)? else {
            return Ok(());
        };
        let lists = |position| env.vector_lists(codec, position);
        for entry in codec.index_entries(position, &values, &self.row, key, &lists)? {
            crate::rows::check_encoded_key(&entry.key)?;
            sink(&entry.key, &entry.value)?;
        }
        Ok(())
    }
}

/// Builds the unique violation error for a duplicate row key or index entry. For an index entry,
/// the row that it points to must be readable through `env`.
pub fn duplicate_error(
    env: &dyn Environment,
    target: &Target,
    key: &[u8],
    value: &[u8],
) -> SqlResult<SqlError> {
    let (relation, codec) = (&target.relation, RowCodec::cached(&target.relation)?);
    let is_row = key.starts_with(&codec.row_prefix());
    let has_key = |index: &IndexCodec| match index.primary {
        true => is_row,
        false => key.starts_with(&prefix(relation.table_id, index.number)),
    };
    let position = codec.indexes().iter().position(has_key);
    let position = position.ok_or_else(|| internal("duplicate row id"))?;
    let (row_key, stored) = match is_row {
        true => (Bytes::copy_from_slice(key), Some(Bytes::copy_from_slice(value))),
        false => {
            let row_key = codec.row_key_from_suffix(split_entry(value)?.0);
            (row_key.clone(), env.get_stored(&row_key, true)?)
        }
    };
    let stored = stored.ok_or_else(|| internal("an index entry has no row"))?;
    let (index, scope) = (&relation.indexes[position], Scope::detached(env, &[], &[]));
    let bound = target.indexes.iter().find(|bound| bound.index.oid == index.oid);
    let mut columns = Vec::new();
    for expr in bound.iter().flat_map(|bound| bound.keys.iter().chain(&bound.predicate)) {
        planner::walk::columns(expr, &mut |column| columns.push(column));
    }
    // A load that ends at a duplicate has not written the records, which sort last.
    let Ok(loaded) = env.large_values(true).load(&row_key, stored, &Wanted::columns(columns))
    else {
        return errors::duplicate(env, relation, index, &[]);
    };
    let row = codec.decode(&loaded)?;
    let values = index_values(&codec, bound, position, &row, &scope)?.unwrap_or_default();
    errors::duplicate(env, relation, index, &values)
}

/// Adds the indexed vectors of `rows` to the sample from which the cluster centres of a vector
/// index are computed.
pub fn sample_vectors(
    env: &dyn Environment,
    codec: &RowCodec,
    position: usize,
    bound: Option<&TargetIndex>,
    rows: &[(Bytes, Row)],
    into: &mut Sample,
) -> SqlResult<()> {
    let (class, _) = codec.index(position)?.vector.ok_or_else(|| internal("not a vector index"))?;
    let scope = Scope::detached(env, &[], &[]);
    for (_, row) in rows {
        let values = index_values(codec, bound, position, row, &scope)?;
        if let Some([value]) = values.as_deref()
            && let Some(code) = code_of(class, value)?
        {
            into.offer(&vectors::codes::point(class.metric, &code));
        }
    }
    Ok(())
}
