//! The state that all operators of a running statement share.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use bytes::Bytes;
use catalog::Relation;
use planner::expression::ExecParameter;
use planner::plan::{Plan, Statement};
use protocol::storage::ReadError;
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::counted::Reads;
use crate::ctes::CteState;
use crate::environment::Environment;
use crate::evaluate::subplan::SubPlanState;
use crate::evaluate::{Caches, InSet, Scope};
use crate::keys::FastMap;
use crate::lock_pass::LockPass;
use crate::memory::MemoryAccount;
use crate::modify::foreign_keys::EventQueue;
use crate::node::Node;
use crate::pace::Pace;
use crate::rows::RowCodec;
use crate::spill::RowBuffer;

/// The measurements of one plan node, for EXPLAIN ANALYZE.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct NodeActuals {
    pub rows: u64,
    /// The number of times that the node was started.
    pub loops: u64,
    /// Total time in this node and its children. `startup_microseconds` is the time until the first
    /// batch.
    pub microseconds: i64,
    pub startup_microseconds: i64,
    /// The number of rows that this plan node read from storage. `bytes_read` is the size of their
    /// keys and values.
    pub rows_read: u64,
    pub bytes_read: u64,
    /// Rows rejected by the node's filter.
    pub removed: u64,
    /// Bytes written to temporary files.
    pub spilled_bytes: u64,
}

/// The execution state that all operators of a statement share. Only one thread uses it at a time.
pub struct Context {
    env: Arc<dyn Environment>,
    statement: Arc<Statement>,
    parameters: Arc<[Datum]>,
    pub(crate) exec_parameters: RefCell<Vec<Datum>>,
    /// For each of them, the number of the assignment from which its value comes.
    pub(crate) parameter_origins: RefCell<Vec<u64>>,
    assignments: Cell<u64>,
    pub(crate) subplans: RefCell<FastMap<usize, Box<SubPlanState>>>,
    pub(crate) in_sets: RefCell<FastMap<usize, Arc<InSet>>>,
    pub(crate) caches: Arc<Caches>,
    pub(crate) cached_catalogs: RefCell<crate::operators::virtual_scan::CachedCatalogs>,
    pub(crate) ctes: RefCell<Vec<CteState>>,
    pub(crate) working_tables: RefCell<FastMap<usize, Arc<RowBuffer>>>,
    pub(crate) tid_handles: RefCell<FastMap<u32, crate::tids::TableHandles>>,
    pub(crate) actuals: RefCell<FastMap<usize, NodeActuals>>,
    pub(crate) reads: RefCell<FastMap<usize, Arc<Reads>>>,
    /// The address of the plan node that is currently running, to which reads are attributed. Set
    /// only if the statement collects measurements, as for EXPLAIN ANALYZE.
    pub(crate) running: Cell<usize>,
    codecs: RefCell<FastMap<usize, Arc<RowCodec>>>,
    memory: Arc<MemoryAccount>,
    pub(crate) instrumented: bool,
    pub(crate) affected: Cell<u64>,
    /// The number of WITH queries that are currently running, one inside another. Rows written
    /// while this is positive do not count towards the statement's affected rows.
    pub(crate) cte_depth: Cell<u32>,
    pub(crate) events: RefCell<EventQueue>,
    /// The pace of the plan node that is currently running.
    pace: Cell<Pace>,
    pub(crate) lock_pass: LockPass,
    /// Set while [`EarlyRows`](crate::early_rows::EarlyRows) are computed.
    pub(crate) early_entries: RefCell<Option<RowBuffer>>,
}

impl Context {
    pub fn new(
        env: Arc<dyn Environment>,
        statement: Arc<Statement>,
        parameters: Vec<Datum>,
        instrumented: bool,
    ) -> Context {
        let memory = MemoryAccount::new(env.memory_budget());
        let exec_parameters = vec![Datum::Null; statement.exec_parameters];
        let ctes = statement.ctes.iter().map(|_| CteState::default()).collect();
        Context {
            caches: Arc::new(Caches::new(Arc::clone(&env))),
            env,
            pace: Cell::new(Pace::within(&statement)),
            lock_pass: LockPass::default(),
            early_entries: RefCell::default(),
            statement,
            parameters: parameters.into(),
            exec_parameters: RefCell::new(exec_parameters),
            parameter_origins: RefCell::default(),
            assignments: Cell::new(0),
            subplans: RefCell::default(),
            in_sets: RefCell::default(),
            cached_catalogs: RefCell::default(),
            ctes: RefCell::new(ctes),
            working_tables: RefCell::default(),
            tid_handles: RefCell::default(),
            actuals: RefCell::default(),
            reads: RefCell::default(),
            running: Cell::new(0),
            codecs: RefCell::default(),
            memory,
            instrumented,
            affected: Cell::new(0),
            cte_depth: Cell::new(0),
            events: RefCell::default(),
        }
    }

    /// A context for another run of the same statement, within the same memory budget.
    pub(crate) fn again(&self) -> Context {
        let (env, statement) = (Arc::clone(&self.env), Arc::clone(&self.statement));
        let fresh = Context::new(env, statement, self.parameters.to_vec(), self.instrumented);
        Context { memory: Arc::clone(&self.memory), ..fresh }
    }

    pub(crate) fn pace(&self) -> Pace {
        self.pace.get()
    }

    pub(crate) fn at_pace<T>(&self, pace: Pace, work: impl FnOnce() -> T) -> T {
        let around = self.pace.replace(pace);
        let result = work();
        self.pace.set(around);
        result
    }

    pub fn env(&self) -> &dyn Environment {
        &*self.env
    }

    pub fn shared_env(&self) -> &Arc<dyn Environment> {
        &self.env
    }

    pub fn statement(&self) -> &Arc<Statement> {
        &self.statement
    }

    pub fn parameters(&self) -> &Arc<[Datum]> {
        &self.parameters
    }

    pub fn memory(&self) -> &Arc<MemoryAccount> {
        &self.memory
    }

    pub fn check_interrupts(&self) -> SqlResult<()> {
        limits::check();
        self.env.check_interrupts()
    }

    pub fn scope(&self) -> Scope<'_> {
        Scope::of(self)
    }

    pub fn set_exec_parameter(&self, id: ExecParameter, value: Datum) {
        let mut slots = self.exec_parameters.borrow_mut();
        if id >= slots.len() {
            slots.resize(id + 1, Datum::Null);
        }
        slots[id] = value;
        let mut origins = self.parameter_origins.borrow_mut();
        origins.resize(slots.len(), 0);
        self.assignments.set(self.assignments.get() + 1);
        origins[id] = self.assignments.get();
    }

    /// Returns the codec of a relation, cached for the statement.
    pub fn codec(&self, relation: &Arc<Relation>) -> SqlResult<Arc<RowCodec>> {
        let address = Arc::as_ptr(relation) as usize;
        if let Some(codec) = self.codecs.borrow().get(&address) {
            return Ok(Arc::clone(codec));
        }
        let codec = RowCodec::cached(relation)?;
        self.codecs.borrow_mut().insert(address, Arc::clone(&codec));
        Ok(codec)
    }

    /// Runs a plan to its end and buffers its rows.
    pub(crate) fn collect(&self, plan: &Plan) -> SqlResult<RowBuffer> {
        let mut node = Node::new(plan);
        let mut buffer = RowBuffer::new(self);
        while let Some(batch) = node.next(plan, self)? {
            for row in batch {
                buffer.push(self, row)?;
            }
        }
        buffer.finish()?;
        Ok(buffer)
    }

    pub(crate) fn count_affected(&self, rows: u64) {
        if self.cte_depth.get() == 0 {
            self.affected.set(self.affected.get() + rows);
        }
    }

    /// Extracts the row key from the value of a scan's row key column.
    pub(crate) fn row_key(value: &Datum) -> SqlResult<Option<Bytes>> {
        match value {
            Datum::Null => Ok(None),
            Datum::Bytea(bytes) => Ok(Some(Bytes::copy_from_slice(bytes))),
            _ => Err(internal("a row key is not bytes")),
        }
    }
}

pub fn internal(message: &str) -> SqlError {
    SqlError::new(sqlstate::INTERNAL_ERROR, message)
}

/// Converts a storage read error to an SQL error.
pub fn read_error(error: ReadError) -> SqlError {
    match error {
        ReadError::Filter(inner) => match inner.downcast::<SqlError>() {
            Ok(error) => *error,
            Err(other) => internal(&other.to_string()),
        },
        ReadError::TooOld { .. } => {
            SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "transaction is too old")
                .detail(error.to_string())
        }
        ReadError::NotYet { .. } | ReadError::Unreachable(_) | ReadError::NotHeld => {
            SqlError::new(sqlstate::CANNOT_CONNECT_NOW, error.to_string())
        }
        ReadError::Corrupt(_) => SqlError::new(sqlstate::DATA_CORRUPTED, error.to_string()),
        ReadError::Engine(_) => SqlError::new(sqlstate::IO_ERROR, error.to_string()),
    }
}
