//! Routes rows to the partitions of a table, and moves a row when its partition key changes.
//!
//! A statement uses the column order of the table that it names. A partition's columns can be at
//! other positions, because it was created separately and then attached, or because its dropped
//! columns differ. A [`Layout`] converts between the two orders.

use std::borrow::Cow;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use catalog::Relation;
use catalog::partitions::Strategy;
use catalog::publications::RowChange;
use planner::plan::{PartitionBound, Partitions, Target};
use types::{Datum, Oid, Row, SqlError, SqlResult, sqlstate};

use super::errors;
use super::foreign_keys::EventQueue;
use super::inheritance::ChildWriters;
use super::triggers::Event;
use super::writer::{TableWriter, TargetRef};
use crate::context::internal;
use crate::environment::Environment;
use crate::evaluate::{Scope, evaluate};
use crate::inspect::expression_type;
use crate::keys::FastMap;

/// A callback that fails if the user may not write the given row. The row has the column order of
/// the table that the statement names, not that of a partition.
pub type Allowed<'x> = &'x dyn Fn(&[Datum]) -> SqlResult<()>;

/// The mapping between the column positions of a table and those of a partition.
pub struct Layout {
    /// For each column of the partition, its position in the partitioned table's row; `None` for a
    /// dropped column.
    from_table: Vec<Option<usize>>,
    to_table: Vec<Option<usize>>,
    is_same: bool,
}

impl Layout {
    pub fn new(table: &Relation, partition: &Relation) -> Layout {
        let places = |of: &Relation, within: &Relation| -> Vec<Option<usize>> {
            let places = of.columns.iter().map(|column| {
                let found = within.column(&column.name).filter(|_| !column.dropped)?;
                Some(found.number as usize - 1)
            });
            places.collect()
        };
        let (from_table, to_table) = (places(partition, table), places(table, partition));
        let in_place = |places: &[Option<usize>]| {
            places.iter().enumerate().all(|(position, place)| *place == Some(position))
        };
        let is_same = in_place(&from_table) && in_place(&to_table);
        Layout { from_table, to_table, is_same }
    }

    fn picked(places: &[Option<usize>], row: &[Datum]) -> Row {
        let value = |place: &Option<usize>| place.and_then(|place| row.get(place)).cloned();
        places.iter().map(|place| value(place).unwrap_or_default()).collect()
    }

    pub fn to_partition(&self, row: Row) -> Row {
        if self.is_same { row } else { Self::picked(&self.from_table, &row) }
    }

    pub fn to_table(&self, row: Row) -> Row {
        if self.is_same { row } else { Self::picked(&self.to_table, &row) }
    }

    /// Returns a copy of the child table's row `stored` in which the inherited columns have the
    /// values from `row`. `row` is in the column order of the parent table.
    fn overlay(&self, stored: &[Datum], row: &[Datum]) -> Row {
        let pairs = self.from_table.iter().zip(stored);
        pairs
            .map(|(place, own)| place.and_then(|place| row.get(place)).unwrap_or(own).clone())
            .collect()
    }

    fn as_in_table<'r>(&self, row: &'r Row) -> Cow<'r, [Datum]> {
        match self.is_same {
            true => Cow::Borrowed(row),
            false => Cow::Owned(Self::picked(&self.to_table, row)),
        }
    }
}

/// A partition that the statement writes to.
pub struct Leaf<'a> {
    pub writer: TableWriter<'a>,
    pub layout: Layout,
    /// For each index of the table that the statement names, the position of the corresponding
    /// index in this partition's index list.
    indexes: Vec<Option<usize>>,
}

impl<'a> Leaf<'a> {
    /// Wraps the writer of an inheritance child of `table`. The index mapping is empty, because
    /// inheritance children do not share their parent's indexes.
    pub(super) fn of_child(table: &Relation, writer: TableWriter<'a>) -> Leaf<'a> {
        Leaf { layout: Layout::new(table, writer.relation()), writer, indexes: Vec::new() }
    }

    fn complete(&self, row: &mut Row, allowed: Allowed<'_>) -> SqlResult<()> {
        self.writer.complete_if(row, |row| allowed(&self.layout.as_in_table(row)))
    }

    /// Translates positions in the partitioned table's index list to the positions of the
    /// corresponding indexes of this partition.
    pub fn indexes(&self, of_table: &[usize]) -> Vec<usize> {
        of_table
            .iter()
            .filter_map(|position| self.indexes.get(*position).copied().flatten())
            .collect()
    }
}

/// Writers for the partitions of a table, each opened on first use.
pub struct PartitionWriters<'a> {
    env: &'a dyn Environment,
    scope: Box<dyn Fn() -> Scope<'a> + 'a>,
    events: &'a RefCell<EventQueue>,
    table: &'a Target,
    partitions: &'a Arc<Partitions>,
    leaves: RefCell<FastMap<Oid, Rc<Leaf<'a>>>>,
}

impl<'a> PartitionWriters<'a> {
    /// Creates the writers for the partitions of `table`. Returns `None` if the table is not
    /// partitioned.
    pub fn new(
        env: &'a dyn Environment,
        scope: impl Fn() -> Scope<'a> + 'a,
        table: &'a Target,
        events: &'a RefCell<EventQueue>,
    ) -> Option<PartitionWriters<'a>> {
        let partitions = table.partitions.as_ref()?;
        let leaves = RefCell::default();
        Some(PartitionWriters { env, scope: Box::new(scope), events, table, partitions, leaves })
    }

    fn open(&self, partition: Oid) -> SqlResult<Rc<Leaf<'a>>> {
        if let Some(known) = self.leaves.borrow().get(&partition) {
            return Ok(Rc::clone(known));
        }
        let target = self.env.target(partition)?;
        let (table, relation) = (&self.table.relation, Arc::clone(&target.relation));
        let indexes =
            table.indexes.iter().map(|index| part_of(self.env, table, index.oid, &relation));
        let indexes = indexes.collect::<SqlResult<Vec<_>>>()?;
        let layout = Layout::new(table, &relation);
        let writer =
            TableWriter::new(self.env, (self.scope)(), TargetRef::Shared(target), self.events)?;
        let leaf = Rc::new(Leaf { writer, layout, indexes });
        self.leaves.borrow_mut().insert(partition, Rc::clone(&leaf));
        Ok(leaf)
    }

    /// Returns the writer for the partition in which a new row belongs. `row` is in the column
    /// order of the partitioned table.
    pub fn for_row(&self, row: &[Datum]) -> SqlResult<Rc<Leaf<'a>>> {
        let scope = (self.scope)();
        // The table may itself be a partition. Its bounds count before a trigger can skip the row.
        if !belongs(&self.table.bounds, row, &scope)? {
            return Err(errors::partition(self.env, self.table, row)?);
        }
        self.open(route(self.env, &scope, self.table, self.partitions, row)?)
    }

    /// Returns the partition that stores the row at `key`.
    pub fn of_key(&self, key: &Bytes) -> SqlResult<Rc<Leaf<'a>>> {
        let leaves = &self.partitions.leaves;
        let found = protocol::key::table_of(key)
            .and_then(|table| leaves.binary_search_by_key(&table, |leaf| leaf.table_id).ok())
            .ok_or_else(|| internal("a row is in no partition of its table"))?;
        self.open(leaves[found].oid)
    }

    /// Moves an updated row from the partition `from` to another, as a delete and an insert. `old`
    /// has the column order of `from`. `new` and the returned row have that of the partitioned
    /// table. Returns `None` if a trigger skipped the insert.
    pub fn move_row(
        &self,
        from: &Leaf<'a>,
        key: &Bytes,
        (old, new): (&[Datum], Row),
        allowed: Allowed<'_>,
    ) -> SqlResult<Option<(Row, Bytes)>> {
        let to = self.for_row(&new)?;
        from.writer.delete_for_move(key, old)?;
        let Some(mut row) = to.writer.before_insert(to.layout.to_partition(new))? else {
            from.writer.queue_move(old, None);
            return Ok(None);
        };
        to.complete(&mut row, allowed)?;
        let key = to.writer.insert(&row)?;
        from.writer.queue_move(old, Some((&to.writer, &row)));
        crate::locking::note_new_key(self.env, &key);
        Ok(Some((to.layout.to_table(row), key)))
    }
}

/// Returns the leaf partition for a row, descending through subpartitions.
pub fn route(
    env: &dyn Environment,
    scope: &Scope<'_>,
    table: &Target,
    partitions: &Arc<Partitions>,
    row: &[Datum],
) -> SqlResult<Oid> {
    let mut current = (Arc::clone(&table.relation), Arc::clone(partitions), row.to_vec());
    loop {
        let (relation, partitions, row) = &current;
        let key = key_of(&partitions.key, row, scope)?;
        let found = partitions.members.find(&key)?;
        refuse_routing_by_blanks(relation, partitions, &key, found)?;
        let partition = found.ok_or_else(|| no_partition(env, relation, &key))?;
        let next = env.target(partition)?;
        let Some(below) = &next.partitions else { return Ok(partition) };
        let row = Layout::new(relation, &next.relation).to_partition(row.clone());
        current = (Arc::clone(&next.relation), Arc::clone(below), row);
    }
}

/// Stored rows were routed with the trailing blanks of a `bpchar` without a length, which comparisons
/// ignore. Fails if those blanks decide that `key` belongs to the partition `found`.
fn refuse_routing_by_blanks(
    relation: &Relation,
    partitions: &Partitions,
    key: &[Datum],
    found: Option<Oid>,
) -> SqlResult<()> {
    let is_padded = |column: usize| {
        let ty = partitions.key.get(column).map(expression_type);
        ty.is_some_and(|ty| ty.oid == types::oid::BPCHAR && ty.modifier < 0)
    };
    if partitions.members.strategy == Strategy::Hash
        || !(0..key.len()).any(is_padded)
        || partitions.members.find_unpadded(key, is_padded)? == found
    {
        return Ok(());
    }
    let name = &relation.name;
    let message = format!("the partition of a row of \"{name}\" cannot depend on trailing blanks");
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
        .hint("Remove the blanks, or give the bpchar partition key a length."))
}

/// Whether a row satisfies the bounds of its partition and of all ancestors.
pub fn belongs(bounds: &[PartitionBound], row: &[Datum], scope: &Scope<'_>) -> SqlResult<bool> {
    for bound in bounds {
        let key = key_of(&bound.key, row, scope)?;
        if !bound.members.is_in(bound.partition, &key)? {
            return Ok(false);
        }
    }
    Ok(true)
}

pub fn key_of(
    key: &[planner::expression::Expr],
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<Row> {
    key.iter().map(|part| evaluate(part, row, scope)).collect()
}

fn no_partition(env: &dyn Environment, table: &Relation, key: &[Datum]) -> SqlError {
    let mut error = SqlError::new(
        sqlstate::CHECK_VIOLATION,
        format!("no partition of relation \"{}\" found for row", table.name),
    );
    errors::name_table(&mut error, env, table);
    let Some(partitioning) = &table.partitioning else { return error };
    let (mut names, mut values) = (Vec::new(), Vec::new());
    for (part, value) in partitioning.keys.iter().zip(key) {
        let (name, type_oid) = match &part.key {
            catalog::IndexKey::Column(number) => match table.column_by_number(*number) {
                Some(column) if env.may_read(table.oid, *number) => {
                    (column.name.clone(), column.type_oid)
                }
                _ => return error,
            },
            catalog::IndexKey::Expression { sql, type_oid, .. } => {
                (errors::key_expression(sql), *type_oid)
            }
        };
        names.push(name);
        values.push(errors::value_text(env, type_oid, value).unwrap_or_default());
    }
    error.detail(format!(
        "Partition key of the failing row contains ({}) = ({}).",
        names.join(", "),
        values.join(", ")
    ))
}

/// Finds the index of `partition` that is attached to `index` of its ancestor `table`. Returns its
/// position in the partition's index list.
pub fn part_of(
    env: &dyn Environment,
    table: &Relation,
    index: Oid,
    partition: &Relation,
) -> SqlResult<Option<usize>> {
    // Find the partition's counterpart of the table's index. Collect the ancestors from the
    // partition up to the table, then follow the attached indexes back down through them.
    let mut way = vec![partition.partition.clone()];
    while let Some(Some(above)) = way.last() {
        if above.parent == table.oid {
            break;
        }
        let next = env.target(above.parent)?.relation.partition.clone();
        way.push(next);
    }
    let mut current = index;
    for step in way.iter().rev().flatten() {
        match step.indexes.iter().find(|(_, of_parent)| *of_parent == current) {
            Some((own, _)) => current = *own,
            None => return Ok(None),
        }
    }
    Ok(partition.indexes.iter().position(|index| index.oid == current))
}

/// The writers of one modifying statement: one for the table that it names, and those for the
/// table's partitions or inheritance children.
pub struct Writers<'a> {
    pub table: TableWriter<'a>,
    partitions: Option<PartitionWriters<'a>>,
    children: Option<ChildWriters<'a>>,
    /// Whether the rows to change were read as of the statement's start. Foreign key actions and
    /// subscriptions read their latest versions instead.
    pub reads_snapshot: bool,
}

/// The table, partition or inheritance child that stores a row.
pub enum Destination<'w, 'a> {
    Table(&'w TableWriter<'a>),
    Partition(Rc<Leaf<'a>>),
    /// An inheritance child, and the row as the child stores it. The stored row supplies the
    /// columns that the parent lacks.
    Child(Rc<Leaf<'a>>, Row),
}

impl<'a> Writers<'a> {
    pub fn new(
        env: &'a dyn Environment,
        scope: impl Fn() -> Scope<'a> + 'a,
        target: &'a Target,
        events: &'a RefCell<EventQueue>,
    ) -> SqlResult<Writers<'a>> {
        let table = TableWriter::new(env, scope(), TargetRef::Borrowed(target), events)?;
        let (partitions, children) = match target.relation.inheritance.children().is_empty() {
            true => (PartitionWriters::new(env, scope, target, events), None),
            false => (None, Some(ChildWriters::new(env, scope, target, events))),
        };
        Ok(Writers { table, partitions, children, reads_snapshot: false })
    }

    /// Deletes a row. Returns `false` if a BEFORE trigger skipped the deletion.
    pub fn delete(&self, key: &Bytes, old: &[Datum]) -> SqlResult<bool> {
        let destination = self.of_key(key)?;
        let (writer, own) = (destination.writer(), destination.as_leaf_row(old));
        writer.check_replica_identity(RowChange::Delete)?;
        self.check_before_triggers(writer, key, Event::Delete)?;
        if !writer.before_delete(key, &own)? {
            return Ok(false);
        }
        self.check_not_rewritten(writer, key, "deleted")?;
        writer.delete(key, &own)?;
        self.changed_in(&destination, Event::Delete, Some(old), None)?;
        Ok(true)
    }

    /// As in PostgreSQL, a row that an earlier trigger has written fails before its own triggers fire.
    fn check_before_triggers(
        &self,
        writer: &TableWriter<'a>,
        key: &[u8],
        event: Event,
    ) -> SqlResult<()> {
        match writer.has_before_row_trigger(event) {
            true => self.check_not_rewritten(writer, key, "updated"),
            false => Ok(()),
        }
    }

    /// Fails if a trigger or function has written the row, even with the values that it had.
    fn check_not_rewritten(
        &self,
        writer: &TableWriter<'a>,
        key: &[u8],
        verb: &str,
    ) -> SqlResult<()> {
        if self.reads_snapshot { writer.check_not_rewritten(key, verb) } else { Ok(()) }
    }

    /// Returns the table or partition into which a new row must be inserted.
    pub fn for_row(&self, row: &[Datum]) -> SqlResult<Destination<'_, 'a>> {
        match &self.partitions {
            Some(partitions) => partitions.for_row(row).map(Destination::Partition),
            None => Ok(Destination::Table(&self.table)),
        }
    }

    /// Returns the table, partition or inheritance child that stores the row with this key.
    pub fn of_key(&self, key: &Bytes) -> SqlResult<Destination<'_, 'a>> {
        let is_own = || protocol::key::table_of(key) == Some(self.table.relation().table_id);
        match (&self.partitions, &self.children) {
            (Some(partitions), _) => partitions.of_key(key).map(Destination::Partition),
            (None, Some(children)) if !is_own() => {
                children.of_key(key).map(|(child, stored)| Destination::Child(child, stored))
            }
            (None, _) => Ok(Destination::Table(&self.table)),
        }
    }

    /// Updates a row, and moves it if it now belongs to another partition. Returns the stored row
    /// and its key, or `None` if a trigger skipped the update. `old`, `new` and the result have the
    /// column order of the table that the statement names.
    pub fn update(
        &self,
        destination: &Destination<'_, 'a>,
        key: &Bytes,
        (old, new): (&[Datum], Row),
        additions: &[usize],
        allowed: Allowed<'_>,
    ) -> SqlResult<Option<(Row, Bytes)>> {
        let is_named = matches!(destination, Destination::Table(_));
        if !is_named {
            destination.writer().check_replica_identity(RowChange::Update)?;
            destination.writer().inherit_assigned_columns(&self.table);
        }
        self.check_before_triggers(destination.writer(), key, Event::Update)?;
        let own_old = destination.as_leaf_row(old);
        let Some(mut new) =
            destination.writer().before_update(key, &own_old, destination.to_leaf_row(new))?
        else {
            return Ok(None);
        };
        if let (Destination::Partition(leaf), Some(partitions)) = (destination, &self.partitions)
            && !leaf.writer.belongs(&new)?
        {
            if !leaf.writer.before_delete(key, &own_old)? {
                return Ok(None);
            }
            self.check_not_rewritten(&leaf.writer, key, "deleted")?;
            let rows = (&own_old[..], destination.to_table_row(new));
            let moved = partitions.move_row(leaf, key, rows, allowed)?;
            self.changed(Event::Update, Some(old), moved.as_ref().map(|moved| &moved.0))?;
            return Ok(moved);
        }
        let writer = destination.writer();
        if let Err(error) = destination.complete(&mut new, allowed) {
            // The error shows the row, so it needs the large values that the scan has skipped.
            if writer.load_skipped(key, &mut new)? {
                destination.complete(&mut new, allowed)?;
            }
            return Err(error);
        }
        self.check_not_rewritten(writer, key, "updated")?;
        let key = if is_named && writer.add(key, &own_old, &new, additions)? {
            key.clone()
        } else {
            writer.update(key, &own_old, &new)?
        };
        let new = destination.to_table_row(new);
        self.changed_in(destination, Event::Update, Some(old), Some(&new))?;
        Ok(Some((new, key)))
    }

    /// Records a changed row of a partition or inheritance child in the transition tables of the
    /// statement's target table.
    pub fn changed_in(
        &self,
        destination: &Destination<'_, 'a>,
        event: Event,
        old: Option<&[Datum]>,
        new: Option<&Row>,
    ) -> SqlResult<()> {
        match destination {
            Destination::Table(_) => Ok(()),
            Destination::Partition(_) | Destination::Child(..) => {
                self.table.capture_transition(event, old, new)
            }
        }
    }

    /// If the statement's target table is partitioned, adds a changed row to that table's
    /// transition tables. Statement-level triggers read them.
    pub fn changed(&self, event: Event, old: Option<&[Datum]>, new: Option<&Row>) -> SqlResult<()> {
        match self.partitions {
            Some(_) => self.table.queue_triggers(event, old, new),
            None => Ok(()),
        }
    }
}

impl<'a> Destination<'_, 'a> {
    pub fn writer(&self) -> &TableWriter<'a> {
        match self {
            Destination::Table(writer) => writer,
            Destination::Partition(leaf) | Destination::Child(leaf, _) => &leaf.writer,
        }
    }

    /// Computes the row's generated columns, calls `allowed` to check that the user may write the
    /// row, and checks the constraints. See [`TableWriter::complete_if`].
    pub fn complete(&self, row: &mut Row, allowed: Allowed<'_>) -> SqlResult<()> {
        match self {
            Destination::Table(writer) => writer.complete_if(row, |row| allowed(row)),
            Destination::Partition(leaf) | Destination::Child(leaf, _) => {
                leaf.complete(row, allowed)
            }
        }
    }

    /// Converts a row from the column order of the table that the statement names to that of the
    /// partition or child that stores it.
    pub fn to_leaf_row(&self, row: Row) -> Row {
        match self {
            Destination::Table(_) => row,
            Destination::Partition(leaf) => leaf.layout.to_partition(row),
            Destination::Child(child, stored) => child.layout.overlay(stored, &row),
        }
    }

    /// Converts a row to the column order of the partition or child that stores it. Unlike
    /// [`Destination::to_leaf_row`], it borrows the row.
    pub fn as_leaf_row<'r>(&self, row: &'r [Datum]) -> Cow<'r, [Datum]> {
        match self {
            Destination::Table(_) => Cow::Borrowed(row),
            Destination::Partition(leaf) => Cow::Owned(leaf.layout.to_partition(row.to_vec())),
            Destination::Child(child, stored) => Cow::Owned(child.layout.overlay(stored, row)),
        }
    }

    /// Converts a row from the column order of the partition or child that stores it to that of the
    /// table that the statement names.
    pub fn to_table_row(&self, row: Row) -> Row {
        match self {
            Destination::Table(_) => row,
            Destination::Partition(leaf) | Destination::Child(leaf, _) => leaf.layout.to_table(row),
        }
    }

    /// Translates positions in the parent table's index list to the positions of the corresponding
    /// indexes of the partition or child that stores the row.
    pub fn indexes<'i>(&self, of_table: &'i [usize]) -> Cow<'i, [usize]> {
        match self {
            Destination::Table(_) => of_table.into(),
            Destination::Partition(leaf) | Destination::Child(leaf, _) => {
                leaf.indexes(of_table).into()
            }
        }
    }
}
