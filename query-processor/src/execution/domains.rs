//! Checks domain constraints on values that no plan checks: elements of literals and arrays, and COPY input.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use planner::expression::Expr;
use types::{Datum, Oid, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions;

/// The domain constraints that a statement has used, each bound once.
#[derive(Default)]
pub struct DomainChecks {
    bound: Mutex<HashMap<Oid, Arc<Expr>>>,
}

impl DomainChecks {
    /// Fails if `value`, which is of the domain's base type, violates the domain's constraints.
    pub fn check(
        &self,
        environment: &StatementEnvironment,
        domain: Oid,
        value: &Datum,
    ) -> SqlResult<()> {
        let known = self.bound.lock().get(&domain).map(Arc::clone);
        let check = match known {
            Some(known) => known,
            None => {
                let bound = Arc::new(planner::bind_domain_check(domain, environment)?);
                self.bound.lock().insert(domain, Arc::clone(&bound));
                bound
            }
        };
        expressions::value(&check, std::slice::from_ref(value), environment).map(drop)
    }
}
