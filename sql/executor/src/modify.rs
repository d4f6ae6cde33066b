//! INSERT, UPDATE, DELETE and MERGE.
//!
//! A modification runs to completion when its first row is requested, and buffers its RETURNING
//! rows. Its input does not see the statement's own writes. Foreign keys are checked at the end of
//! the statement ([`foreign_keys`]).

pub mod errors;
pub mod exclusion;
pub mod foreign_keys;
mod inheritance;
mod instead;
pub mod partitions;
pub(crate) mod prefetch;
pub mod replicated;
mod returning;
mod target_rows;
pub mod triggers;
mod update_locks;
pub mod writer;

use bytes::Bytes;
use catalog::RelationKind;
use planner::expression::Expr;
use planner::optimize::failures::is_recoverable;
use planner::plan::{
    Check, CheckedRow, ConflictAction, Delete, Insert, LockWait, Merge, MergeKind, MergeMatch,
    OnConflict, Operator, PolicyCheck, Target, Update,
};
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::evaluate::{evaluate, holds};
use crate::locking::{self, Locked, Mode};
use crate::node::{BATCH_ROWS, Input};
use crate::row_versions::system_values;
use crate::spill::{BufferCursor, RowBuffer};
use partitions::{Destination, Writers};
use target_rows::TargetRows;
use triggers::Event;

/// The state of a modifying operator: its RETURNING rows, once it has run.
#[derive(Default)]
pub struct ModifyState {
    returned: Option<RowBuffer>,
    cursor: BufferCursor,
}

impl ModifyState {
    pub fn next<'a>(
        &mut self,
        operator: &'a Operator,
        context: &'a Context,
    ) -> SqlResult<Option<Batch>> {
        let buffer = match &mut self.returned {
            Some(buffer) => buffer,
            None => {
                let mut run = Modification {
                    context,
                    buffer: RowBuffer::new(context),
                    affected: 0,
                    update_mode: Mode::NoKeyWrite,
                };
                let is_view = |target: &Target| target.relation.kind == RelationKind::View;
                match operator {
                    Operator::Insert(insert) if is_view(&insert.target) => {
                        run.insert_instead(insert)?;
                    }
                    Operator::Update(update) if is_view(&update.target) => {
                        run.update_instead(update)?;
                    }
                    Operator::Delete(delete) if is_view(&delete.target) => {
                        run.delete_instead(delete)?;
                    }
                    Operator::Insert(insert) => run.insert(insert)?,
                    Operator::Update(update) => run.update(update)?,
                    Operator::Delete(delete) => run.delete(delete)?,
                    Operator::Merge(merge) => run.merge(merge)?,
                    _ => return Err(internal("plan node does not match its operator")),
                }
                context.count_affected(run.affected);
                run.buffer.finish()?;
                self.returned.insert(run.buffer)
            }
        };
        buffer.read(&mut self.cursor, BATCH_ROWS.get())
    }
}

struct Modification<'a> {
    context: &'a Context,
    buffer: RowBuffer,
    affected: u64,
    /// How ON CONFLICT or MERGE locks a row that it may update.
    update_mode: Mode,
}

impl<'a> Modification<'a> {
    fn emit_returning(&mut self, returning: Option<&[Expr]>, row: &[Datum]) -> SqlResult<()> {
        let Some(expressions) = returning else {
            return Ok(());
        };
        let scope = self.context.scope();
        let mut values = Vec::with_capacity(expressions.len());
        for expression in expressions {
            values.push(evaluate(expression, row, &scope)?);
        }
        self.buffer.push(self.context, values)
    }

    /// Appends the row's system columns, such as `xmin`, to `row` if one of `expressions` reads
    /// them. `key` is the row's storage key.
    fn add_system_columns<'e>(
        &self,
        expressions: impl IntoIterator<Item = &'e Expr>,
        row: &mut Row,
        writers: &Writers<'a>,
        key: &Bytes,
    ) -> SqlResult<()> {
        if expressions
            .into_iter()
            .all(|expr| planner::walk::all_columns(expr, &|column| column < row.len()))
        {
            return Ok(());
        }
        let env = self.context.env();
        let value = match env.get_latest(key)? {
            Some(value) => value,
            None => env.get(key)?.ok_or_else(|| internal("a modified row is gone"))?,
        };
        row.extend(system_values(writers.of_key(key)?.writer().codec(), key, &value)?);
        Ok(())
    }

    /// Evaluates the built-in casts of constants in `values` in advance. As in PostgreSQL, a
    /// constant that does not fit its column's type is an error even if no row is written, and the
    /// error comes before any column default calls `nextval`. Domain constraints, also those of an
    /// array's elements, are checked only for rows.
    fn check_constants<'e>(&self, values: impl IntoIterator<Item = &'e Expr>) -> SqlResult<()> {
        for mut value in values {
            loop {
                value = match value {
                    Expr::DomainCheck(check) => &check.operand,
                    Expr::Cast(cast) if !matches!(cast.operand, Expr::Constant { .. }) => {
                        &cast.operand
                    }
                    Expr::Cast(_) if is_recoverable(value) => {
                        evaluate(value, &[], &self.context.scope())?;
                        break;
                    }
                    _ => break,
                };
            }
        }
        Ok(())
    }

    /// Whether a data-modifying WITH query has already changed the row. Such a query can run while
    /// the SET expressions are evaluated. The row then keeps that first change.
    fn changed_by_cte(&self, key: &[u8]) -> bool {
        self.context.statement().ctes.iter().any(|cte| cte.modifies)
            && self.context.env().written_by_statement(key)
    }

    /// Enforces WITH CHECK OPTION: the new row must be visible through the view.
    fn check_view(&self, checks: &[Check], target: &Target, row: &[Datum]) -> SqlResult<()> {
        let scope = self.context.scope();
        for check in checks {
            if !holds(Some(&check.condition), row, &scope)? {
                let error = SqlError::new(
                    sqlstate::WITH_CHECK_OPTION_VIOLATION,
                    format!("new row violates check option for view \"{}\"", check.name),
                );
                return Err(errors::with_row(error, self.context.env(), target, row)?);
            }
        }
        Ok(())
    }

    /// Enforces row-level security on `row`. `kind` says how the statement uses the row, for
    /// example as an inserted or an updated row. Only the `checks` for that kind apply.
    fn check_policies(
        &self,
        checks: &[PolicyCheck],
        kind: CheckedRow,
        target: &Target,
        row: &[Datum],
    ) -> SqlResult<()> {
        let scope = self.context.scope();
        for check in checks.iter().filter(|check| check.row == kind) {
            if !holds(Some(&check.condition), row, &scope)? {
                return Err(errors::policy(self.context.env(), &target.relation, check));
            }
        }
        Ok(())
    }

    fn writers(&self, target: &'a Target) -> SqlResult<Writers<'a>> {
        let context = self.context;
        let scope = move || context.scope();
        let mut writers = Writers::new(context.env(), scope, target, &context.events)?;
        writers.reads_snapshot = true;
        Ok(writers)
    }

    fn group_count(&self) -> usize {
        self.context.events.borrow().triggers.group_count()
    }

    /// Makes the AFTER triggers of the statement's WITH queries fire before the statement's own.
    /// See [`triggers::TriggerQueue::move_behind_ctes`].
    fn move_behind_ctes(&self, first: usize, own: usize) {
        self.context.events.borrow_mut().triggers.move_behind_ctes(first, own);
    }

    fn check_inserted_constants(&self, insert: &Insert) -> SqlResult<()> {
        let mut source = &insert.input;
        while let Operator::Project { input, expressions } = &source.operator {
            self.check_constants(expressions)?;
            source = input;
        }
        if let Operator::Values { rows } = &source.operator {
            self.check_constants(rows.iter().flatten())?;
        }
        if let Some(OnConflict { action: ConflictAction::Update { assignments, .. }, .. }) =
            &insert.on_conflict
        {
            self.check_constants(assignments.iter().map(|assignment| &assignment.1))?;
        }
        Ok(())
    }

    fn insert(&mut self, insert: &'a Insert) -> SqlResult<()> {
        let writers = self.writers(&insert.target)?;
        let writer = &writers.table;
        let updated = match &insert.on_conflict {
            Some(OnConflict { action: ConflictAction::Update { assignments, .. }, .. }) => {
                numbers(assignments)
            }
            _ => Vec::new(),
        };
        let first = self.group_count();
        if !updated.is_empty() {
            // Register the UPDATE event first, because AFTER UPDATE statement triggers must fire
            // before AFTER INSERT statement triggers.
            writer.register_statement(Event::Update, &updated);
        }
        writer.begin_statement(Event::Insert, &[])?;
        if !updated.is_empty() {
            writer.begin_statement(Event::Update, &updated)?;
        }
        let own = self.group_count() - first;
        self.check_inserted_constants(insert)?;
        self.update_mode = update_locks::for_upsert(self.context.env(), insert);
        let (mut input, mut begins_batch) = (Input::new(&insert.input), true);
        let (reads_remotely, mut expected) = (self.context.env().reads_remotely(), 0_usize);
        if reads_remotely {
            let generators = &mut prefetch::Generators::of_insert(insert, self.context);
            let allows = &mut |values: &[Expr]| generators.allow(values, self.context);
            input.node.project_whole_batches(&insert.input, allows);
        }
        while let Some(row) = input.next_row(&insert.input, self.context)? {
            if std::mem::replace(&mut begins_batch, input.buffered().len() == 0) {
                let batch = std::iter::once(row.as_slice()).chain(input.buffered());
                prefetch::inserted_rows(insert, writer.codec(), batch, self.context.env())?;
            }
            if reads_remotely && begins_batch && expected == 0 {
                let rows = input.node.expected_rows(&insert.input, self.context);
                expected = rows.len();
                prefetch::expected_rows(&insert.target, rows, self.context.env())?;
            }
            expected = expected.saturating_sub(1);
            let destination = writers.for_row(&row)?;
            let writer = destination.writer();
            let Some(mut row) = writer.before_insert(destination.to_leaf_row(row))? else {
                continue;
            };
            destination.complete(&mut row, &|row| {
                let checks = &insert.policy_checks;
                self.check_policies(checks, CheckedRow::Inserted, &insert.target, row)
            })?;
            let conflicting = match &insert.on_conflict {
                None => None,
                Some(on_conflict) => {
                    let arbiters = destination.indexes(&on_conflict.arbiters);
                    // DO NOTHING only waits for a writer of the row, which may yet delete it or change its key.
                    let mode = match on_conflict.action {
                        ConflictAction::Nothing => Mode::WriteProbe,
                        ConflictAction::Update { .. } => self.update_mode,
                    };
                    let mut found = writer.find_conflict(&row, &arbiters)?;
                    while let Some((key, _)) = &found
                        && locking::lock_key(self.context.env(), key, mode)?
                    {
                        found = writer.find_conflict(&row, &arbiters)?;
                        // A row that is often updated always has another writer to wait for.
                        if mode.is_probe() {
                            break;
                        }
                    }
                    found.map(|found| (found, on_conflict))
                }
            };
            let is_update = conflicting.is_some();
            let conflict_key = conflicting.as_ref().map(|((key, _), _)| key);
            let replaced = self.replaced_row(insert, &destination, conflict_key)?;
            let stored = match conflicting {
                Some((found, on_conflict)) => {
                    self.conflict((&writers, &destination), insert, on_conflict, found, row)?
                }
                None => {
                    let key = writer.insert(&row)?;
                    let row = destination.to_table_row(row);
                    self.check_view(&insert.view_checks, &insert.target, &row)?;
                    writers.changed(Event::Insert, None, Some(&row))?;
                    Some((row, key))
                }
            };
            if let Some(stored) = stored {
                self.affected += 1;
                self.return_inserted(insert, &writers, stored, is_update, replaced)?;
            }
        }
        self.move_behind_ctes(first, own);
        Ok(())
    }

    /// Runs the ON CONFLICT action. Returns the updated row and its key, or `None` if nothing was
    /// written.
    fn conflict(
        &self,
        (writers, destination): (&Writers<'a>, &Destination<'_, 'a>),
        insert: &Insert,
        on_conflict: &OnConflict,
        (key, value): (Bytes, Option<Bytes>),
        proposed: Row,
    ) -> SqlResult<Option<(Row, Bytes)>> {
        let ConflictAction::Update { assignments, condition } = &on_conflict.action else {
            return Ok(None);
        };
        let env = self.context.env();
        if env.written_by_statement(&key) || env.written_by_nested_statement(&key) {
            return Err(SqlError::new(
                sqlstate::CARDINALITY_VIOLATION,
                "ON CONFLICT DO UPDATE command cannot affect row a second time",
            )
            .hint(
                "Ensure that no rows proposed for insertion within the same command have \
                 duplicate constrained values.",
            ));
        }
        let value = match value {
            None => env.get_latest(&key)?,
            known => known,
        };
        let value = value.ok_or_else(|| {
            SqlError::new(sqlstate::INDEX_CORRUPTED, "the conflicting row was not found")
        })?;
        let writer = destination.writer();
        let mut new = destination.to_table_row(writer.codec().decode(&value)?);
        let mut both = Row::with_capacity(2 * new.len());
        both.extend_from_slice(&new);
        both.extend(destination.to_table_row(proposed));
        let expressions = assignments.iter().map(|assignment| &assignment.1).chain(condition);
        self.add_system_columns(expressions, &mut both, writers, &key)?;
        let scope = self.context.scope();
        if !holds(condition.as_ref(), &both, &scope)? {
            return locking::claim_lock(env, &key, Mode::NoKeyUpdate).map(|()| None);
        }
        let checks = &insert.policy_checks;
        let old = &both[..new.len()];
        self.check_policies(checks, CheckedRow::Conflicting, &insert.target, old)?;
        for (position, expression) in assignments {
            assign(&mut new, *position, evaluate(expression, &both, &scope)?)?;
        }
        if self.changed_by_cte(&key) {
            return Ok(None);
        }
        if let Destination::Partition(leaf) = destination
            && !leaf.writer.belongs(&destination.to_leaf_row(new.clone()))?
        {
            return Err(SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "invalid ON UPDATE specification",
            )
            .detail(
                "The result tuple would appear in a different partition than the original tuple.",
            ));
        }
        let allowed =
            |new: &[Datum]| self.check_policies(checks, CheckedRow::Updated, &insert.target, new);
        let new = writers.update(destination, &key, (old, new), &[], &allowed)?;
        update_locks::note_updated(env, std::slice::from_ref(&key), self.update_mode)?;
        if let Some((new, _)) = &new {
            self.check_view(&insert.view_checks, &insert.target, new)?;
        }
        Ok(new)
    }

    fn update(&mut self, update: &'a Update) -> SqlResult<()> {
        let writers = self.writers(&update.target)?;
        let scope = self.context.scope();
        let first = self.group_count();
        writers.table.begin_statement(Event::Update, &numbers(&update.assignments))?;
        let own = self.group_count() - first;
        let width = update.target.relation.columns.len();
        self.check_constants(update.assignments.iter().map(|assignment| &assignment.1))?;
        let context = self.context;
        TargetRows::of_update(update, width, context).for_each(context, |row, key| {
            // A join can produce a target row more than once. Only the first match updates it.
            if self.context.env().written_by_statement(&key) {
                return Ok(());
            }
            let old = &row[..width];
            let mut new = old.to_vec();
            for (position, expression) in &update.assignments {
                assign(&mut new, *position, evaluate(expression, row, &scope)?)?;
            }
            if self.changed_by_cte(&key) {
                return Ok(());
            }
            let destination = writers.of_key(&key)?;
            let allowed = |new: &[Datum]| {
                let checks = &update.policy_checks;
                self.check_policies(checks, CheckedRow::Updated, &update.target, new)
            };
            let new =
                writers.update(&destination, &key, (old, new), &update.delta_columns, &allowed)?;
            let Some((mut new, key)) = new else { return Ok(()) };
            self.check_view(&update.view_checks, &update.target, &new)?;
            self.affected += 1;
            if let Some(returning) = &update.returning {
                new.extend_from_slice(row);
                self.add_system_columns(returning, &mut new, &writers, &key)?;
                self.emit_returning(update.returning.as_deref(), &new)?;
            }
            Ok(())
        })?;
        self.move_behind_ctes(first, own);
        Ok(())
    }

    fn delete(&mut self, delete: &'a Delete) -> SqlResult<()> {
        let writers = self.writers(&delete.target)?;
        let first = self.group_count();
        writers.table.begin_statement(Event::Delete, &[])?;
        let own = self.group_count() - first;
        let width = delete.target.relation.columns.len();
        let context = self.context;
        TargetRows::new(&delete.input, width, Mode::KeyWrite).for_each(context, |row, key| {
            if self.context.env().written_by_statement(&key) {
                return Ok(());
            }
            if !writers.delete(&key, &row[..width])? {
                return Ok(());
            }
            self.affected += 1;
            if delete.returning.is_some() {
                let mut both = row[..width].to_vec();
                both.extend_from_slice(row);
                self.emit_returning(delete.returning.as_deref(), &both)?;
            }
            Ok(())
        })?;
        self.move_behind_ctes(first, own);
        Ok(())
    }

    fn merge(&mut self, merge: &'a Merge) -> SqlResult<()> {
        let writers = self.writers(&merge.target)?;
        let writer = &writers.table;
        let scope = self.context.scope();
        let width = merge.target.relation.columns.len();
        let first = self.group_count();
        let events = merge_events(merge);
        // AFTER STATEMENT triggers fire in the opposite order of BEFORE STATEMENT triggers.
        for (event, columns) in events.iter().rev() {
            writer.register_statement(*event, columns);
        }
        for (event, columns) in &events {
            writer.begin_statement(*event, columns)?;
        }
        let own = self.group_count() - first;
        for action in &merge.actions {
            match &action.action {
                MergeKind::Insert(values) => self.check_constants(values)?,
                MergeKind::Update(set) => {
                    self.check_constants(set.iter().map(|one| &one.1))?;
                    if self.update_mode == Mode::NoKeyWrite {
                        self.update_mode =
                            update_locks::for_row(self.context.env(), &merge.target, set);
                    }
                }
                MergeKind::Delete | MergeKind::Nothing => {}
            }
        }
        let (mut input, mut is_outdated) = (Input::new(&merge.input), false);
        let (mut begins_batch, mut computed) = (true, Vec::new().into_iter());
        while let Some(row) = input.next_row(&merge.input, self.context)? {
            let is_last = input.buffered().len() == 0;
            if std::mem::replace(&mut begins_batch, is_last)
                && !is_last
                && !is_outdated
                && self.context.env().reads_remotely()
            {
                let batch = std::iter::once(row.as_slice()).chain(input.buffered());
                computed = prefetch::merged_rows(merge, batch, self.context)?.into_iter();
            }
            let new = computed.next().flatten();
            let key = key_at(&row, width)?;
            let matched =
                if key.is_some() { MergeMatch::Matched } else { MergeMatch::NotMatchedByTarget };
            for action in merge.actions.iter().filter(|action| action.matched == matched) {
                if !holds(action.condition.as_ref(), &row, &scope)? {
                    continue;
                }
                is_outdated |= self.lock_matched(&action.action, key.as_ref())? == Locked::Outdated;
                if is_outdated {
                    break;
                }
                let done =
                    self.merge_row(&writers, merge, &action.action, key.as_ref(), (&row, new))?;
                if let Some((mut stored, key, word)) = done {
                    self.affected += 1;
                    if let Some(returning) = &merge.returning {
                        stored.extend_from_slice(&row);
                        stored.push(Datum::text(word));
                        self.add_system_columns(returning, &mut stored, &writers, &key)?;
                        self.emit_returning(merge.returning.as_deref(), &stored)?;
                    }
                }
                break;
            }
        }
        if is_outdated {
            return Err(locking::outdated());
        }
        self.move_behind_ctes(first, own);
        Ok(())
    }

    fn lock_matched(&self, action: &MergeKind, key: Option<&Bytes>) -> SqlResult<Locked> {
        let mode = match action {
            MergeKind::Update(_) => self.update_mode,
            MergeKind::Delete => Mode::KeyWrite,
            MergeKind::Insert(_) | MergeKind::Nothing => return Ok(Locked::Current),
        };
        match locking::for_writes(self.context.env()).zip(key) {
            Some((locks, key)) => locks.lock_rows(std::slice::from_ref(key), mode, LockWait::Block),
            None => Ok(Locked::Current),
        }
    }

    /// `computed` is the row to insert, if it has been computed ahead.
    fn merge_row(
        &self,
        writers: &Writers<'a>,
        merge: &Merge,
        action: &MergeKind,
        key: Option<&Bytes>,
        (row, computed): (&Row, Option<Row>),
    ) -> SqlResult<Option<(Row, Bytes, &'static str)>> {
        let scope = self.context.scope();
        let width = merge.target.relation.columns.len();
        let allowed = |kind: CheckedRow, row: &[Datum]| {
            self.check_policies(&merge.policy_checks, kind, &merge.target, row)
        };
        if let (Some(key), MergeKind::Update(_) | MergeKind::Delete) = (key, action)
            && self.context.env().written_by_statement(key)
        {
            return Err(SqlError::new(
                sqlstate::CARDINALITY_VIOLATION,
                "MERGE command cannot affect row a second time",
            )
            .hint("Ensure that not more than one source row matches any one target row."));
        }
        match (action, key) {
            (MergeKind::Nothing, _) => Ok(None),
            (MergeKind::Insert(expressions), _) => {
                let mut new = computed.unwrap_or_else(|| Vec::with_capacity(width));
                for expression in &expressions[new.len()..] {
                    new.push(evaluate(expression, row, &scope)?);
                }
                let destination = writers.for_row(&new)?;
                let writer = destination.writer();
                let Some(mut new) = writer.before_insert(destination.to_leaf_row(new))? else {
                    return Ok(None);
                };
                destination.complete(&mut new, &|new| allowed(CheckedRow::Inserted, new))?;
                let key = writer.insert(&new)?;
                let new = destination.to_table_row(new);
                writers.changed(Event::Insert, None, Some(&new))?;
                Ok(Some((new, key, "INSERT")))
            }
            (MergeKind::Update(assignments), Some(key)) => {
                let old = &row[..width];
                allowed(CheckedRow::MergeUpdated, old)?;
                let mut new = old.to_vec();
                for (position, expression) in assignments {
                    assign(&mut new, *position, evaluate(expression, row, &scope)?)?;
                }
                if self.changed_by_cte(key) {
                    return Ok(None);
                }
                let destination = writers.of_key(key)?;
                let allowed = |new: &[Datum]| allowed(CheckedRow::Updated, new);
                let new = writers.update(&destination, key, (old, new), &[], &allowed)?;
                update_locks::note_updated(
                    self.context.env(),
                    std::slice::from_ref(key),
                    self.update_mode,
                )?;
                Ok(new.map(|(new, key)| (new, key, "UPDATE")))
            }
            (MergeKind::Delete, Some(key)) => {
                allowed(CheckedRow::MergeDeleted, &row[..width])?;
                let deleted = writers.delete(key, &row[..width])?;
                Ok(deleted.then(|| (row[..width].to_vec(), key.clone(), "DELETE")))
            }
            (_, None) => Err(internal("MERGE changes a row that did not match")),
        }
    }
}

/// Returns the trigger events (INSERT, UPDATE, DELETE) that a MERGE can cause, in the order in
/// which their statement triggers fire. The UPDATE event comes with the columns that any UPDATE
/// action assigns.
fn merge_events(merge: &Merge) -> Vec<(Event, Vec<i16>)> {
    let (mut insert, mut update, mut delete) = (None, None, None);
    for action in &merge.actions {
        match &action.action {
            MergeKind::Insert(_) => insert = Some((Event::Insert, Vec::new())),
            MergeKind::Update(assignments) => {
                update.get_or_insert((Event::Update, Vec::new())).1.extend(numbers(assignments))
            }
            MergeKind::Delete => delete = Some((Event::Delete, Vec::new())),
            MergeKind::Nothing => {}
        }
    }
    [insert, update, delete].into_iter().flatten().collect()
}

fn key_at(row: &Row, position: usize) -> SqlResult<Option<Bytes>> {
    let value = row.get(position).ok_or_else(|| internal("a modified row has no row key"))?;
    Context::row_key(value)
}

/// The 1-based numbers of the assigned columns.
fn numbers(assignments: &[(usize, Expr)]) -> Vec<i16> {
    let positions = assignments.iter().map(|assignment| assignment.0 + 1);
    positions.filter_map(|number| i16::try_from(number).ok()).collect()
}

fn assign(row: &mut Row, position: usize, value: Datum) -> SqlResult<()> {
    let slot = row
        .get_mut(position)
        .ok_or_else(|| internal("an assignment names a column the table does not have"))?;
    *slot = value;
    Ok(())
}
