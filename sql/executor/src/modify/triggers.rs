//! Selects and fires triggers, and queues the rows for AFTER triggers.
//!
//! A BEFORE ROW trigger can change or skip its row. AFTER triggers, both row and statement, are
//! queued until the statement and its foreign key work are complete. Each then runs as a separate
//! statement.

mod pending;

use std::sync::Arc;

use catalog::Relation;
use catalog::triggers::{BEFORE, DELETE, INSERT, ROW, TRUNCATE, Trigger, UPDATE};
use types::{Datum, Oid, Row, SqlError, SqlResult};

pub use self::pending::DeferredRows;
use self::pending::{PendingRow, PendingRows};
use crate::environment::{CheckedRows, DeferredCheck, DeferredTrigger, Environment};
use crate::spill::RowBuffer;

/// A trigger event. Each corresponds to a bit of `pg_trigger.tgtype`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Insert,
    Update,
    Delete,
    Truncate,
}

impl Event {
    pub fn bit(self) -> i16 {
        match self {
            Event::Insert => INSERT,
            Event::Update => UPDATE,
            Event::Delete => DELETE,
            Event::Truncate => TRUNCATE,
        }
    }

    /// The value of `TG_OP`.
    pub fn word(self) -> &'static str {
        match self {
            Event::Insert => "INSERT",
            Event::Update => "UPDATE",
            Event::Delete => "DELETE",
            Event::Truncate => "TRUNCATE",
        }
    }
}

/// The context that is passed to one call of a trigger function.
pub struct Firing<'a> {
    pub relation: &'a Arc<Relation>,
    pub trigger: &'a Trigger,
    pub event: Event,
    /// The columns that the UPDATE assigns. Used only for BEFORE triggers.
    pub columns: &'a [i16],
    pub old: Option<&'a Row>,
    pub new: Option<&'a Row>,
    /// The OLD and NEW transition tables, if the trigger's REFERENCING clause names them.
    pub old_rows: Option<Arc<RowBuffer>>,
    pub new_rows: Option<Arc<RowBuffer>>,
}

/// The rows that one statement changed in one table by one kind of event (such as UPDATE), queued
/// for AFTER triggers.
struct Group {
    /// The position at which the group was added to the queue.
    number: usize,
    relation: Arc<Relation>,
    event: Event,
    /// The 1-based attribute numbers of the columns that the UPDATE assigns.
    columns: Vec<i16>,
    /// The OLD and the NEW transition table, once they have a row.
    transitions: [Option<RowBuffer>; 2],
    /// Whether the statement names this table, rather than reaching it as a partition or child.
    /// Only a named table fires its statement triggers.
    is_named: bool,
    /// Whether the table's BEFORE STATEMENT triggers for this event have fired.
    has_begun: bool,
}

/// The AFTER triggers queued for the end of a statement.
#[derive(Default)]
pub struct TriggerQueue {
    groups: Vec<Group>,
    rows: PendingRows,
}

/// Whether the table has triggers at all for the event.
pub fn any(relation: &Relation, event: Event) -> bool {
    relation.triggers.iter().any(|trigger| trigger.kind & event.bit() != 0)
}

/// Whether `column` is a generated column that an update of `columns` may change. A BEFORE ROW
/// trigger may change any of its inputs.
fn is_generated_from(relation: &Relation, column: i16, columns: &[i16]) -> bool {
    const BEFORE_ROW_UPDATE: i16 = BEFORE | ROW | UPDATE;
    let column = relation.column_by_number(column).filter(|column| column.is_generated());
    let changes_rows = |trigger: &Trigger| trigger.kind & BEFORE_ROW_UPDATE == BEFORE_ROW_UPDATE;
    if column.is_some() && relation.triggers.iter().any(changes_rows) {
        return true;
    }
    let tree = column.and_then(|column| catalog::bound::Tree::decode(column.default.as_ref()?));
    tree.is_some_and(|tree| {
        tree.own_columns()
            .filter_map(|name| relation.column(name))
            .any(|input| columns.contains(&input.number))
    })
}

fn names_columns(relation: &Relation, trigger: &Trigger, event: Event, columns: &[i16]) -> bool {
    event != Event::Update
        || trigger.columns.is_empty()
        || trigger
            .columns
            .iter()
            .any(|column| columns.contains(column) || is_generated_from(relation, *column, columns))
}

fn matching<'r>(
    relation: &'r Relation,
    event: Event,
    columns: &'r [i16],
    before: bool,
    row: bool,
) -> impl Iterator<Item = &'r Trigger> {
    // A partitioned table fires no row triggers itself. Each partition has a copy of them, which
    // fires for the partition's rows.
    let has_rows = !row || !relation.is_partitioned();
    relation.triggers.iter().filter(move |trigger| {
        has_rows
            && trigger.is_for(event.bit(), before, row)
            && names_columns(relation, trigger, event, columns)
    })
}

/// Whether the trigger is enabled for the current `session_replication_role`.
fn fires(env: &dyn Environment, trigger: &Trigger) -> bool {
    trigger.enabled == 'A' || trigger.enabled == if env.is_replica() { 'R' } else { 'O' }
}

/// Fires the table's BEFORE … FOR EACH STATEMENT triggers for the event.
pub fn before_statement(
    env: &dyn Environment,
    relation: &Arc<Relation>,
    event: Event,
    columns: &[i16],
) -> SqlResult<()> {
    for trigger in matching(relation, event, columns, true, false).filter(|one| fires(env, one)) {
        let firing = Firing {
            relation,
            trigger,
            event,
            columns,
            old: None,
            new: None,
            old_rows: None,
            new_rows: None,
        };
        if env.trigger_applies(&firing)? {
            env.fire_trigger(&firing)?;
        }
    }
    Ok(())
}

/// Returns the AFTER ROW triggers that must fire for a changed row. Their WHEN conditions are
/// evaluated now, not when the triggers fire.
pub fn after_row(
    env: &dyn Environment,
    relation: &Arc<Relation>,
    event: Event,
    columns: &[i16],
    (old, new): (Option<&[Datum]>, Option<&Row>),
) -> SqlResult<Vec<Oid>> {
    let mut firing = Vec::new();
    for trigger in matching(relation, event, columns, false, true).filter(|one| fires(env, one)) {
        let applies = trigger.when.is_none()
            || env.trigger_applies(&Firing {
                relation,
                trigger,
                event,
                columns,
                old: old.map(<[_]>::to_vec).as_ref(),
                new,
                old_rows: None,
                new_rows: None,
            })?;
        firing.extend(applies.then_some(trigger.oid));
    }
    Ok(firing)
}

/// Fires BEFORE ROW triggers. Returns the row that the statement must use from then on, or `None`
/// to skip the operation.
pub fn before_row(
    env: &dyn Environment,
    relation: &Arc<Relation>,
    event: Event,
    columns: &[i16],
    old: Option<&Row>,
    new: Option<Row>,
) -> SqlResult<Option<Row>> {
    let triggers = matching(relation, event, columns, true, true);
    fire_in_order(env, relation, event, columns, triggers, old, new)
}

/// Fires the INSTEAD OF triggers of a view. Returns the resulting row, or `None` if a trigger
/// skipped it.
pub fn instead_of_row(
    env: &dyn Environment,
    relation: &Arc<Relation>,
    event: Event,
    old: Option<&Row>,
    new: Option<Row>,
) -> SqlResult<Option<Row>> {
    let triggers = relation.triggers.iter().filter(|trigger| trigger.is_instead(event.bit()));
    fire_in_order(env, relation, event, &[], triggers, old, new)
}

/// Fires triggers in order, passing each the row that the previous one returned.
fn fire_in_order<'r>(
    env: &dyn Environment,
    relation: &Arc<Relation>,
    event: Event,
    columns: &[i16],
    triggers: impl Iterator<Item = &'r Trigger>,
    old: Option<&Row>,
    new: Option<Row>,
) -> SqlResult<Option<Row>> {
    let mut current = new;
    for trigger in triggers.filter(|one| fires(env, one)) {
        let firing = Firing {
            relation,
            trigger,
            event,
            columns,
            old,
            new: current.as_ref(),
            old_rows: None,
            new_rows: None,
        };
        if !env.trigger_applies(&firing)? {
            continue;
        }
        match env.fire_trigger(&firing)? {
            Some(row) if event == Event::Delete => drop(row),
            Some(row) => current = Some(row),
            None => return Ok(None),
        }
    }
    Ok(Some(current.or_else(|| old.cloned()).unwrap_or_default()))
}

impl TriggerQueue {
    fn group(&mut self, relation: &Arc<Relation>, event: Event, columns: &[i16]) -> &mut Group {
        let known = self
            .groups
            .iter()
            .position(|group| group.relation.oid == relation.oid && group.event == event);
        let position = known.unwrap_or_else(|| {
            self.groups.push(Group {
                relation: Arc::clone(relation),
                event,
                columns: columns.to_vec(),
                number: self.groups.len(),
                transitions: [None, None],
                is_named: false,
                has_begun: false,
            });
            self.groups.len() - 1
        });
        &mut self.groups[position]
    }

    /// Registers an event on a table, so that its AFTER STATEMENT triggers fire even if no row
    /// changes.
    pub fn statement(&mut self, relation: &Arc<Relation>, event: Event, columns: &[i16]) {
        if any(relation, event) {
            self.group(relation, event, columns).is_named = true;
        }
    }

    /// Registers the event's AFTER STATEMENT triggers, like [`TriggerQueue::statement`]. Returns
    /// `true` on the first call for this table and event; the caller must then fire the BEFORE
    /// STATEMENT triggers.
    pub fn begin(&mut self, relation: &Arc<Relation>, event: Event, columns: &[i16]) -> bool {
        let group = self.group(relation, event, columns);
        group.is_named = true;
        !std::mem::replace(&mut group.has_begun, true)
    }

    /// Queues a changed row for AFTER triggers and transition tables. `triggers` lists the row
    /// triggers to fire, as returned by [`after_row`].
    ///
    /// `relation` may also be an ancestor of the partition or child table that holds the row. In
    /// that case the row is queued only for the ancestor's transition tables: `triggers` is empty,
    /// and the row must have the ancestor's column order.
    pub fn row(
        &mut self,
        env: &dyn Environment,
        relation: &Arc<Relation>,
        event: Event,
        columns: &[i16],
        (old, new): (Option<&[Datum]>, Option<&Row>),
        triggers: Vec<Oid>,
    ) -> SqlResult<()> {
        let is_read = transitions_read(relation, event);
        if triggers.is_empty() && is_read == [false; 2] {
            return Ok(());
        }
        let group = self.group(relation, event, columns);
        let rows = [old, new.map(Vec::as_slice)].into_iter().zip(is_read);
        for (table, (row, is_read)) in group.transitions.iter_mut().zip(rows) {
            if let Some(row) = row.filter(|_| is_read) {
                table
                    .get_or_insert_with(|| RowBuffer::detached(env))
                    .push_detached(env, row.to_vec())?;
            }
        }
        let number = group.number;
        if triggers.is_empty() {
            Ok(())
        } else {
            self.rows.push(env, number, &triggers, (old, new))
        }
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// The number of entries in the queue. There is one for each table and event (such as UPDATE)
    /// that has been registered.
    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Reorders the queue so that the AFTER triggers of a statement's WITH queries fire before
    /// those of the main statement, because the WITH queries finished earlier. `first` is the
    /// position of the main statement's first entry in `groups`, and `own` is the number of its
    /// entries.
    pub fn move_behind_ctes(&mut self, first: usize, own: usize) {
        if let Some(since) = self.groups.get_mut(first..).filter(|since| since.len() >= own) {
            since.rotate_left(own);
        }
    }
}

/// Whether a trigger for the event names the OLD transition table, and whether one names the NEW.
fn transitions_read(relation: &Relation, event: Event) -> [bool; 2] {
    let all = || relation.triggers.iter().filter(|trigger| trigger.kind & event.bit() != 0);
    [all().any(|one| one.old_table.is_some()), all().any(|one| one.new_table.is_some())]
}

impl Group {
    /// Takes the OLD and the NEW transition table, if triggers name them.
    fn take_transitions(
        &mut self,
        env: &dyn Environment,
    ) -> SqlResult<[Option<Arc<RowBuffer>>; 2]> {
        let mut finished = [None, None];
        for (at, is_read) in transitions_read(&self.relation, self.event).into_iter().enumerate() {
            if is_read {
                let mut rows =
                    self.transitions[at].take().unwrap_or_else(|| RowBuffer::detached(env));
                rows.finish()?;
                finished[at] = Some(Arc::new(rows));
            }
        }
        Ok(finished)
    }
}

/// Fires all queued AFTER triggers.
pub fn after_statement(env: &dyn Environment, queue: TriggerQueue) -> SqlResult<()> {
    let TriggerQueue { mut groups, rows } = queue;
    let (mut statements, mut by_number) = (Vec::new(), Vec::with_capacity(groups.len()));
    for group in &mut groups {
        let [old_rows, new_rows] = group.take_transitions(env)?;
        let group @ Group { relation, event, columns, is_named, .. } = &*group;
        let firing = |trigger| Firing {
            relation,
            trigger,
            event: *event,
            columns: &[],
            old: None,
            new: None,
            old_rows: old_rows.clone(),
            new_rows: new_rows.clone(),
        };
        let all = matching(relation, *event, columns, false, false);
        for firing in all.filter(|one| *is_named && fires(env, one)).map(firing) {
            if env.trigger_applies(&firing)? {
                statements.push(firing);
            }
        }
        by_number.push((group, old_rows, new_rows));
    }
    by_number.sort_by_key(|(group, ..)| group.number);
    rows.for_each(|pending| {
        let (Group { relation, event, .. }, old_rows, new_rows) = &by_number[pending.group];
        for trigger in relation.triggers.iter().filter(|one| pending.triggers.contains(&one.oid)) {
            env.check_interrupts()?;
            let deferrable = trigger.constraint && trigger.deferrable;
            if deferrable && env.is_deferred(trigger.oid, trigger.initially_deferred()) {
                env.defer(deferred(relation, trigger, *event, &pending))?;
                continue;
            }
            env.fire_trigger(&Firing {
                relation,
                trigger,
                event: *event,
                columns: &[],
                old: pending.old.as_ref(),
                new: pending.new.as_ref(),
                old_rows: old_rows.clone(),
                new_rows: new_rows.clone(),
            })?;
        }
        Ok(())
    })?;
    // Statement triggers fire after all row triggers.
    for firing in &statements {
        env.fire_trigger(firing)?;
    }
    Ok(())
}

/// Builds the deferred check that fires a constraint trigger at the end of the transaction.
fn deferred(
    relation: &Arc<Relation>,
    trigger: &Trigger,
    event: Event,
    pending: &PendingRow,
) -> DeferredCheck {
    DeferredCheck {
        group: None,
        constraint: trigger.oid,
        child: relation.oid,
        values: Row::new(),
        row_key: bytes::Bytes::new(),
        rows: CheckedRows::One,
        trigger: Some(Arc::new(DeferredTrigger { event, rows: pending.deferred() })),
    }
}

/// Fires a deferred trigger, unless the trigger was dropped after it was queued.
pub fn run_deferred(
    env: &dyn Environment,
    relation: &Arc<Relation>,
    oid: Oid,
    pending: &DeferredTrigger,
) -> SqlResult<()> {
    let Some(trigger) = relation.triggers.iter().find(|trigger| trigger.oid == oid) else {
        return Ok(());
    };
    let (old, new) = pending.rows.read()?;
    env.fire_trigger(&Firing {
        relation,
        trigger,
        event: pending.event,
        columns: &[],
        old: old.as_ref(),
        new: new.as_ref(),
        old_rows: None,
        new_rows: None,
    })?;
    Ok(())
}

pub(super) fn already_modified(verb: &str) -> SqlError {
    let cause = "an operation triggered by the current command";
    let hint = "Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows.";
    SqlError::new("27000", format!("tuple to be {verb} was already modified by {cause}")).hint(hint)
}

pub(super) fn moved_to_another_partition() -> SqlError {
    let message =
        "moving row to another partition during a BEFORE FOR EACH ROW trigger is not supported";
    SqlError::new(types::sqlstate::FEATURE_NOT_SUPPORTED, message)
}
