//! The context of one statement: implements the traits through which the planner and the executor
//! reach the transaction.

pub(crate) mod caches;
mod catalog_view;
mod eval_context;
mod executor_view;
pub(crate) mod formats;
pub(crate) mod interrupts;
pub(crate) mod modes;
mod nested;
pub(crate) mod role;
pub(crate) mod times;
pub(crate) mod usage;

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use catalog::{Catalog, Relation};
use commit::CommitFailure;
use functions::context::Formats;
use protocol::run::Run;
use protocol::transaction::CommitRequest;
use protocol::{TableId, Timestamp};
use session::SessionHandle;
use types::charset::Charset;
use types::{Oid, SqlResult};

use crate::errors;
use crate::execution::environment::caches::StatementCaches;
use crate::execution::environment::formats::LiveFormats;
use crate::execution::environment::interrupts::Interrupts;
use crate::execution::environment::modes::StatementModes;
use crate::execution::environment::role::EffectiveRole;
use crate::execution::environment::times::StatementTimes;
use crate::execution::environment::usage::StatementUsage;
use crate::execution::literals::LiteralReader;
use crate::execution::lock_visibility::CatalogPin;
use crate::execution::locking::attempt::Attempt;
use crate::execution::mark::BlockMark;
use crate::execution::routines::call_stack::CallStack;
use crate::execution::session_cell::SessionCell;
use crate::services::Services;
use crate::statistics::growth::TableGrowth;
use crate::transaction::read_view::{ReadView, View};
use crate::transaction::{BULK_BYTES, Transaction};
use crate::wire::values::ValueCodec;

/// The context in which one statement is planned and executed.
///
/// It holds handles to shared state, such as the transaction and the catalog, and components that
/// belong to this statement alone. Each component keeps its state private. The trait
/// implementations of this type delegate to these fields.
pub struct StatementEnvironment {
    pub services: Arc<Services>,
    pub transaction: Arc<Transaction>,
    pub catalog: Arc<Catalog>,
    pub session: Arc<SessionCell>,
    pub formats: LiveFormats,
    pub role: EffectiveRole,
    pub times: StatementTimes,
    pub modes: StatementModes,
    pub interrupts: Interrupts,
    pub catalog_pin: CatalogPin,
    pub attempt: Attempt,
    pub(super) calls: CallStack,
    pub(super) caches: StatementCaches,
    pub(super) usage: StatementUsage,
    pub(super) literals: LiteralReader,
    /// The session's `change_epoch` when this environment was created. If the session's value now
    /// differs, a function has since changed the catalog or the transaction.
    change_epoch: u64,
    pub block: BlockMark,
    /// Set if this environment runs the query of a cursor. It hides the writes that the transaction
    /// makes after the cursor was opened.
    view: OnceLock<ReadView>,
    /// Set by EXPLAIN ANALYZE: counts the scans of foreign keys and exclusion constraints, which
    /// belong to no plan node.
    constraint_reads: OnceLock<Arc<executor::Reads>>,
}

/// The inputs of a [`StatementEnvironment`] that come from the statement's transaction block.
pub struct StatementScope {
    pub transaction: Arc<Transaction>,
    pub catalog: Arc<Catalog>,
    pub statement_time: i64,
    pub may_flush: bool,
    /// Whether a procedure may COMMIT or ROLLBACK. It may not in an explicit transaction block, or
    /// in a query string with several statements.
    pub may_commit: bool,
    pub block: BlockMark,
}

impl StatementEnvironment {
    /// The relation's statistics from its last ANALYZE.
    pub fn analyzed(&self, relation: Oid) -> Option<Arc<crate::statistics::analyzed::Analyzed>> {
        if self.catalog.relation(relation).is_some_and(|relation| relation.is_temporary()) {
            return self.session.temporary.statistics(relation);
        }
        self.services.statistics.of(&self.services, relation)
    }

    fn growth_of(&self, relation: &Relation) -> &TableGrowth {
        match relation.is_temporary() {
            true => &self.session.temporary_growth,
            false => &self.services.statistics.growth,
        }
    }

    /// A counter that changes when a table gets new statistics, or has grown so much that its
    /// cached plans should be rebuilt.
    pub fn estimates_epoch(&self) -> u64 {
        let statistics = &self.services.statistics;
        statistics.epoch() + statistics.growth.epoch() + self.session.temporary_growth.epoch()
    }

    pub fn new(
        services: Arc<Services>,
        session: Arc<SessionCell>,
        handle: SessionHandle,
        scope: StatementScope,
    ) -> StatementEnvironment {
        let (formats, timeout) = session.with_settings(|settings| {
            (Arc::clone(settings.formats()), settings.statement_timeout_millis())
        });
        let state = &scope.transaction.state;
        StatementEnvironment {
            role: EffectiveRole::new(session.current_role(&scope.catalog)),
            times: StatementTimes::new(state.started_at(), scope.statement_time),
            modes: StatementModes::new(state.is_read_only(), scope.may_flush, scope.may_commit),
            interrupts: Interrupts::new(handle, timeout),
            formats: LiveFormats::new(formats, session.epoch()),
            change_epoch: session.change_epoch(),
            block: scope.block,
            attempt: Attempt::new(&scope.transaction),
            services,
            transaction: scope.transaction,
            catalog: scope.catalog,
            session,
            catalog_pin: CatalogPin::default(),
            calls: CallStack::default(),
            caches: StatementCaches::default(),
            usage: StatementUsage::default(),
            literals: LiteralReader::default(),
            view: OnceLock::new(),
            constraint_reads: OnceLock::new(),
        }
    }

    pub fn change_epoch(&self) -> u64 {
        self.change_epoch
    }

    pub fn is_superuser(&self) -> bool {
        catalog::privileges::is_superuser(&self.catalog, self.role.oid())
    }

    /// Makes the statement run as `role`, which SET ROLE then cannot change.
    pub fn fix_role(&mut self, role: Oid) {
        self.role.fix(role, &self.catalog, &self.session);
    }

    /// The timestamp at which the statement reads.
    pub fn snapshot(&self) -> Timestamp {
        match self.transaction.is_read_committed() {
            true => self.attempt.snapshot(),
            false => self.transaction.tau_start(),
        }
    }

    /// Fails if the statement was cancelled or has run out of time. Always reads the clock.
    pub fn check_interrupts_now(&self) -> SqlResult<()> {
        let age_limit = self.services.config.transaction_age;
        let check = |open: &Transaction| {
            self.interrupts.check(self.view().is_some(), &open.state, age_limit)
        };
        // After a procedure's COMMIT, only the later deadlines of its new transaction count.
        check(&self.transaction).or_else(|error| match self.change_since_start().1 {
            Some(changed) => check(&changed.transaction),
            None => Err(error),
        })
    }

    /// The time at which the transaction reaches its age limit.
    pub fn age_deadline(&self) -> Instant {
        self.transaction.state.begun() + self.services.config.transaction_age
    }

    /// Makes the rest of the statement use the settings that have changed since it began.
    #[inline]
    pub fn follow_settings(&self) {
        self.formats.follow(&self.session, &self.catalog, &self.role);
    }

    /// Starts counting the rows that constraint checks read, for EXPLAIN ANALYZE.
    pub(super) fn count_constraint_reads(&self) -> &Arc<executor::Reads> {
        self.constraint_reads.get_or_init(Arc::default)
    }

    /// Commits the buffered rows of tables that this transaction has created, ahead of its COMMIT,
    /// once enough of them have accumulated.
    pub fn flush_bulk(&self) -> SqlResult<()> {
        // Do not commit rows ahead of COMMIT while running a cursor's query. The query may resume
        // after a later savepoint, and a rollback to that savepoint could not undo rows that are
        // already committed.
        if !self.modes.may_flush() || self.view().is_some() {
            return Ok(());
        }
        let at_least = BULK_BYTES.after(self.usage.flushed_bytes());
        if !self.transaction.has_bulk(at_least) {
            return Ok(());
        }
        crate::execution::locking::collection::stop(self)?;
        let Some(request) = self.transaction.take_bulk(at_least)? else { return Ok(()) };
        self.usage.add_flushed_bytes(at_least);
        self.commit_ahead(request, || Ok(()))
    }

    /// Whether the statement may commit new rows of `table` ahead of the transaction.
    pub fn may_load_ahead(&self, table: TableId) -> bool {
        self.modes.may_flush() && self.view().is_none() && self.transaction.may_load_ahead(table)
    }

    pub fn may_commit_ahead(&self, writes: &Run) -> bool {
        self.modes.may_flush() && self.transaction.may_commit_ahead(writes)
    }

    /// Commits `request`, which holds rows of tables that this transaction has created, ahead of
    /// the transaction's COMMIT. Runs `meanwhile` while waiting for the rows to become visible.
    pub fn commit_ahead<T>(
        &self,
        request: CommitRequest,
        meanwhile: impl FnOnce() -> SqlResult<T>,
    ) -> SqlResult<T> {
        let values = request.writes.iter().filter_map(|write| write.value.map(<[u8]>::len));
        crate::services::commit::check_size(&self.services, values.max().unwrap_or(0))?;
        let (id, committing) = (request.id, self.services.committer.commit_ahead(request));
        let result = meanwhile();
        match self.services.block_on(committing) {
            Ok(tau) => {
                self.transaction.bulk_committed(tau);
                result
            }
            Err(CommitFailure::Refused(refusal)) => {
                Err(errors::from_refusal(refusal, |table, key| self.describe_key(table, key)))
            }
            Err(CommitFailure::Unknown { attempt, reason }) => {
                Err(errors::outcome_unknown(attempt.unwrap_or(id), &reason))
            }
        }
    }

    /// The DETAIL of a conflict: the table's name, and the key's values if the user may read them.
    pub fn describe_key(&self, table: TableId, key: &[u8]) -> Option<String> {
        // Check the privileges of the session's current user, not of the statement's role. A
        // function may run as its owner, but its error still reaches the client.
        describe_key(&self.catalog, self.session.current_user().0, table, key, &self.formats)
    }

    /// Makes this environment ignore the writes of the transaction's later statements. Used for a
    /// cursor's query, which stays open while they run.
    pub fn freeze(&self) {
        self.view.get_or_init(|| ReadView::open(&self.transaction));
    }

    /// If `outer` runs the query of a cursor, makes this environment ignore the same writes as
    /// `outer`: those made after the cursor was opened.
    pub(crate) fn inherit_view(&mut self, outer: &StatementEnvironment) {
        if Arc::ptr_eq(&self.transaction, &outer.transaction) {
            self.view.clone_from(&outer.view);
        }
    }

    pub(super) fn view(&self) -> Option<&ReadView> {
        self.view.get()
    }

    fn visible(&self) -> View<'_> {
        View { cursor: self.view(), snapshot: self.snapshot() }
    }

    pub fn codec(&self, charset: Charset) -> ValueCodec<'_> {
        ValueCodec::new(self, &self.catalog, charset)
    }
}

/// The DETAIL of a conflict on `key`. It includes the key's values only if `role` may read them.
pub fn describe_key(
    catalog: &Catalog,
    role: Oid,
    table: TableId,
    key: &[u8],
    formats: &Formats,
) -> Option<String> {
    if table.0 < protocol::key::FIRST_USER_TABLE {
        return Some(super::ddl::conflict_errors::describe_system_key(catalog, table, key));
    }
    let relation = catalog.relation_of_table(table);
    // If the transaction conflicted with a schema change, `table` is not a storage id but an id
    // derived from the relation's OID. The lookup above then finds nothing, so convert `table` back
    // to the OID.
    let relation =
        relation.or_else(|| catalog.relation(crate::services::commit::relation_of(table)))?;
    let schema = catalog.schema(relation.schema)?;
    let name = catalog::qualified(&schema.name, &relation.name);
    let key = match crate::execution::privileges::may_read_key(catalog, role, relation, key) {
        true => crate::execution::expressions::describe_key(catalog, relation, key, formats),
        false => None,
    };
    Some(errors::table_detail(&name, key))
}
