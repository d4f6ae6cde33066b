//! Determines which tables a FOR UPDATE or FOR SHARE clause locks.
//!
//! The rules are those of PostgreSQL's `transformLockingClause`. A clause applies to the FROM items
//! that it names, or to all of them if it names none. If an item is a view or a subquery, the
//! clause applies to every table in that item's FROM. It never applies to a WITH query or to a
//! subquery inside an expression. Tables are marked while FROM is bound, so the shape of the plan
//! does not matter.

use std::sync::Arc;

use catalog::row_security::PolicyCommand;
use catalog::{Relation, RelationKind};
use syntax::ast::{self, LockStrength, LockWait};
use types::{SqlResult, sqlstate};

use super::output::Postponed;
use super::row_security::apply_target_policies;
use super::state::Enclosing;
use super::{Binder, error, unsupported};
use crate::logical::{ColumnId, Logical};
use crate::plan::Access;

/// A lock that a query applies to one of its FROM items.
#[derive(Clone, Copy)]
pub struct RowLock {
    strength: LockStrength,
    wait: LockWait,
    /// Whether the lock was inherited through a view, from a locking clause of the query that reads
    /// the view.
    in_view: bool,
}

/// The FOR UPDATE and FOR SHARE clauses that apply to the query being bound, and the tables that
/// they lock.
#[derive(Default)]
pub struct RowLocks {
    clauses: Vec<ast::LockingClause>,
    /// The lock that this query inherits because it is a FROM item of an outer query that has a
    /// locking clause.
    inherited: Option<RowLock>,
    /// The outer joins and set operations that enclose this query.
    enclosing: Enclosing,
    /// Names of the lockable FROM items bound so far.
    names: Vec<String>,
    /// The tables that are marked for row locking, but for which no lock node has been added yet.
    /// Each has the id of its `ctid` column, the lock mode and the wait policy.
    tables: Vec<(Arc<Relation>, ColumnId, LockStrength, LockWait)>,
}

impl RowLocks {
    /// Returns the strongest lock that applies to the FROM item with this name.
    pub fn lock_for(
        &mut self,
        item: Option<&str>,
        enclosing: Enclosing,
    ) -> SqlResult<Option<RowLock>> {
        let applies = |clause: &&ast::LockingClause| {
            clause.of.is_empty() || clause.of.iter().any(|name| Some(name.name()) == item)
        };
        let own = self.clauses.iter().filter(applies);
        let own = own.map(|one| RowLock { strength: one.strength, wait: one.wait, in_view: false });
        let Some(lock) = own.chain(self.inherited).reduce(combine) else { return Ok(None) };
        if enclosing.is_nullable_since(self.enclosing) {
            let keywords = keywords(lock.strength);
            let message =
                format!("{keywords} cannot be applied to the nullable side of an outer join");
            return Err(unsupported(message, 0));
        }
        self.names.extend(item.map(str::to_owned));
        Ok(Some(lock))
    }

    /// Fails if a locking clause such as FOR UPDATE applies to the query. `what` names the
    /// construct that prevents locking. An example is GROUP BY, whose output rows are not table
    /// rows.
    pub fn forbid(&self, what: &str) -> SqlResult<()> {
        let own = self.clauses.first().map(|clause| clause.strength);
        match own.or(self.inherited.map(|lock| lock.strength)) {
            Some(strength) => {
                Err(unsupported(format!("{} is not allowed with {what}", keywords(strength)), 0))
            }
            None => Ok(()),
        }
    }

    /// Fails if a locking clause applies to this set operation. The exception is a lock inherited
    /// through a view, which PostgreSQL accepts without locking anything.
    pub fn check_set_operation(&self) -> SqlResult<()> {
        if self.clauses.is_empty() && self.inherited.is_some_and(|lock| lock.in_view) {
            return Ok(());
        }
        self.forbid("UNION/INTERSECT/EXCEPT")
    }

    /// Rejects a locking clause, such as FOR UPDATE, that is written directly on VALUES. A lock
    /// inherited from an outer query is ignored.
    pub fn check_values(&self) -> SqlResult<()> {
        let Some(clause) = self.clauses.first() else { return Ok(()) };
        Err(unsupported(format!("{} cannot be applied to VALUES", keywords(clause.strength)), 0))
    }

    /// Fails if a locking clause such as `FOR UPDATE OF item` names this FROM item, which cannot be
    /// locked. `what` describes the kind of item in the error message.
    pub fn check_not_named(&self, item: &str, what: &str) -> SqlResult<()> {
        match self.named().find(|(_, name)| name.name() == item) {
            Some((keywords, name)) => {
                Err(unsupported(format!("{keywords} cannot be applied to {what}"), name.location))
            }
            None => Ok(()),
        }
    }

    /// Fails if the OF list of a locking clause, as in `FOR UPDATE OF t`, names something that is
    /// not in FROM.
    pub fn check_names(&self) -> SqlResult<()> {
        for (keywords, name) in self.named() {
            limits::check();
            if name.schema().is_some() {
                let message = format!("{keywords} must specify unqualified relation names");
                return Err(error(sqlstate::SYNTAX_ERROR, message, name.location));
            }
            let item = name.name();
            if !self.names.iter().any(|known| known == item) {
                let message =
                    format!("relation \"{item}\" in {keywords} clause not found in FROM clause");
                return Err(error(sqlstate::UNDEFINED_TABLE, message, name.location));
            }
        }
        Ok(())
    }

    fn named(&self) -> impl Iterator<Item = (&'static str, &ast::ObjectName)> {
        let clauses = self.clauses.iter();
        clauses.flat_map(|clause| clause.of.iter().map(|name| (keywords(clause.strength), name)))
    }

    /// Adds the plan node that locks rows for FOR UPDATE or FOR SHARE. The node belongs after ORDER
    /// BY and before LIMIT. No node is added for a subquery without a LIMIT, OFFSET or locking
    /// clause of its own. The outer query locks that subquery's rows instead, so that the rows that
    /// the outer query filters out stay unlocked.
    ///
    /// As in PostgreSQL, the select list is computed before its row is locked. A row that one of its
    /// functions changes is therefore skipped.
    pub fn apply(
        &mut self,
        mut input: Logical,
        postponed: &mut Postponed,
        query: &ast::Query,
    ) -> Logical {
        let is_limited = query.limit.is_some() || query.offset.is_some();
        if self.tables.is_empty() || (self.clauses.is_empty() && !is_limited) {
            return input;
        }
        if !postponed.has_sets() {
            input = std::mem::take(postponed).over(input);
        }
        Logical::Lock { input: Box::new(input), tables: std::mem::take(&mut self.tables) }
    }

    /// The row-locking state for a parenthesized query that is the whole body of this query. The
    /// inner query inherits this query's locking clauses.
    pub fn for_parenthesized(&self, inner: &ast::Query) -> RowLocks {
        RowLocks::new([&self.clauses[..], &inner.locking].concat(), self.inherited)
    }

    pub fn new(clauses: Vec<ast::LockingClause>, inherited: Option<RowLock>) -> RowLocks {
        RowLocks { clauses, inherited, ..RowLocks::default() }
    }
}

/// Runs `bind` with `locks` as the FOR UPDATE/SHARE state of the query being bound. If the query
/// marks tables for locking but adds no lock node for them, the marked tables are passed on to the
/// outer query, which locks their rows.
pub(super) fn with_row_locks<T>(
    binder: &mut Binder<'_>,
    locks: RowLocks,
    bind: impl FnOnce(&mut Binder<'_>) -> T,
) -> T {
    let locks = RowLocks { enclosing: binder.enclosing, ..locks };
    let outer = std::mem::replace(&mut binder.row_locks, locks);
    let bound = bind(binder);
    let inner = std::mem::replace(&mut binder.row_locks, outer);
    binder.row_locks.tables.extend(inner.tables);
    bound
}

/// Returns the lock that applies to a relation in FROM, as [`RowLocks::lock_for`] does. Locking a
/// relation requires the UPDATE privilege.
pub(super) fn relation_lock(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
    alias: Option<&ast::Alias>,
) -> SqlResult<Option<RowLock>> {
    let name = alias.map_or(relation.name.as_str(), |alias| alias.name.as_str());
    let Some(mut lock) = binder.row_locks.lock_for(Some(name), binder.enclosing)? else {
        return Ok(None);
    };
    let reject = |kind: &str| {
        let message = format!("cannot lock rows in {kind} \"{}\"", relation.name);
        Err(error(sqlstate::WRONG_OBJECT_TYPE, message, 0))
    };
    match relation.kind {
        RelationKind::Table => {}
        RelationKind::View => lock.in_view = true,
        RelationKind::Virtual | RelationKind::VirtualView => return Ok(None),
        RelationKind::MaterializedView => return reject("materialized view"),
        RelationKind::Sequence => return reject("sequence"),
    }
    binder.privileges.require(relation, Access::Lock);
    Ok(Some(lock))
}

/// Marks a table for row locking, as by FOR UPDATE, and applies its row-level security policies for
/// UPDATE. `first` is the id of the table's first column.
pub(super) fn mark_locked(
    binder: &mut Binder<'_>,
    input: &mut Logical,
    (relation, first): (&Arc<Relation>, ColumnId),
    lock: RowLock,
) -> SqlResult<()> {
    let key = first + relation.columns.len();
    binder.row_locks.tables.push((Arc::clone(relation), key, lock.strength, lock.wait));
    apply_target_policies(binder, input, (relation, first), false, Some(PolicyCommand::Update))
}

/// Combines two row locks on one FROM item. The stronger lock mode wins. For the wait policy,
/// NOWAIT overrides SKIP LOCKED, which overrides waiting.
fn combine(one: RowLock, other: RowLock) -> RowLock {
    let stronger = if other.strength as u8 > one.strength as u8 { other } else { one };
    let wait = if other.wait as u8 > one.wait as u8 { other.wait } else { one.wait };
    RowLock { wait, ..stronger }
}

fn keywords(strength: LockStrength) -> &'static str {
    match strength {
        LockStrength::KeyShare => "FOR KEY SHARE",
        LockStrength::Share => "FOR SHARE",
        LockStrength::NoKeyUpdate => "FOR NO KEY UPDATE",
        LockStrength::Update => "FOR UPDATE",
    }
}
