//! Caches of expressions and index data that a statement prepares once and uses for many rows.

use std::collections::HashMap;
use std::sync::Arc;

use executor::vector_lists::Lists;
use parking_lot::Mutex;
use planner::expression::Expr;
use planner::plan::Target;
use protocol::TableId;
use types::{Oid, SqlResult};

#[derive(Default)]
pub struct StatementCaches {
    targets: Mutex<HashMap<Oid, Arc<Target>>>,
    domain_checks: Mutex<HashMap<Oid, Arc<Expr>>>,
    /// The centroids of the vector indexes that this statement has trained or read.
    vector_lists: Mutex<HashMap<(TableId, u16), Arc<Lists>>>,
}

/// Returns the cached value for `oid`, or computes it with `bind` and caches it. The lock is not
/// held during `bind`, which may use the cache itself.
fn get_or_bind<T>(
    cache: &Mutex<HashMap<Oid, Arc<T>>>,
    oid: Oid,
    bind: impl FnOnce() -> SqlResult<Arc<T>>,
) -> SqlResult<Arc<T>> {
    if let Some(found) = cache.lock().get(&oid) {
        return Ok(Arc::clone(found));
    }
    let bound = bind()?;
    cache.lock().insert(oid, Arc::clone(&bound));
    Ok(bound)
}

impl StatementCaches {
    /// The bound constraints, defaults and index expressions of a table that is written.
    pub fn target(
        &self,
        relation: Oid,
        bind: impl FnOnce() -> SqlResult<Arc<Target>>,
    ) -> SqlResult<Arc<Target>> {
        get_or_bind(&self.targets, relation, bind)
    }

    /// The expression that checks a value against a domain's constraints.
    pub fn domain_check(
        &self,
        domain: Oid,
        bind: impl FnOnce() -> SqlResult<Expr>,
    ) -> SqlResult<Arc<Expr>> {
        get_or_bind(&self.domain_checks, domain, || bind().map(Arc::new))
    }

    pub fn vector_lists(&self, index: (TableId, u16)) -> Option<Arc<Lists>> {
        self.vector_lists.lock().get(&index).cloned()
    }

    pub fn set_vector_lists(&self, index: (TableId, u16), lists: Arc<Lists>) {
        self.vector_lists.lock().insert(index, lists);
    }
}
