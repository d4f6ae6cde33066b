//! The plan cache of the simple query protocol, with automatic parameterization.
//!
//! Statements that differ only in their constants share one plan, in which parameters replace the
//! constants. A statement qualifies only if its best plan is the same for all constants, as for
//! unique key lookups and short VALUES lists. After any error before execution, the original text
//! is parsed normally, so that error positions refer to the client's text.

use std::collections::HashMap;
use std::sync::Arc;

use protocol::threshold::Threshold;
use syntax::ast::{Expr, OrderBy, Statement};
use syntax::parameterize::{ConstantKind, Pattern};
use types::{Oid, oid};

use crate::admission::memory::{Kept, SessionMemory};
use crate::errors::guarded;
use crate::execution::prepared::{self, Prepared};

/// The cache is cleared when it holds this many patterns.
const MAXIMUM_PATTERNS: Threshold = Threshold::new(64, 1..=8);

/// A session's cached plans, keyed by statement text with the constants replaced by parameters.
#[derive(Default)]
pub struct PlanCache(HashMap<Pattern, Entry>);

enum Entry {
    SeenOnce,
    /// The statement's plan depends on the values of its constants, or the constants cannot be
    /// replaced with parameters.
    Uncacheable,
    Planned(Arc<Prepared>),
}

impl PlanCache {
    /// Returns the parameterized statement for `pattern`. Returns `None` the first time that a
    /// pattern is seen, and for a pattern that is not cacheable.
    pub fn look_up(
        &mut self,
        pattern: &Pattern,
        now: i64,
        memory: &Arc<SessionMemory>,
    ) -> Option<Arc<Prepared>> {
        let Some(entry) = self.0.get_mut(pattern) else {
            if self.0.len() == MAXIMUM_PATTERNS.get() {
                self.0.clear();
            }
            self.0.insert(pattern.clone(), Entry::SeenOnce);
            return None;
        };
        if let Entry::SeenOnce = entry {
            let prepared = with_parameters(pattern, now);
            *entry = match prepared.filter(|one| one.keep(memory, Kept::Transient).is_ok()) {
                Some(prepared) => Entry::Planned(Arc::new(prepared)),
                None => Entry::Uncacheable,
            };
        }
        match entry {
            Entry::Planned(prepared) => Some(Arc::clone(prepared)),
            _ => None,
        }
    }

    /// Marks this parameterized statement text as not cacheable, because its best plan depends on
    /// its constants.
    pub fn reject(&mut self, pattern: Pattern) {
        self.0.insert(pattern, Entry::Uncacheable);
    }
}

fn with_parameters(pattern: &Pattern, now: i64) -> Option<Prepared> {
    let mut parsed = guarded(|| Ok(syntax::parse(&pattern.text).ok())).ok()??;
    let statement = parsed.pop().filter(|_| parsed.is_empty())?.statement;
    let is_plain = match &statement {
        // In ORDER BY, a number refers to an output column, so a parameter cannot replace it.
        Statement::Query(query) => {
            let is_number = |by: &OrderBy| matches!(by.expr, Expr::Parameter { .. });
            statement.as_of().is_none() && !query.order_by.iter().any(is_number)
        }
        Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_) => true,
        _ => false,
    };
    if !is_plain || !prepared::is_planned(&statement) {
        return None;
    }
    let types = pattern.kinds.iter().map(|kind| match kind {
        ConstantKind::Int4 => oid::INT4,
        ConstantKind::Int8 => oid::INT8,
        ConstantKind::Unknown => 0,
    });
    let (text, types): (_, Vec<Oid>) = (pattern.text.as_str().into(), types.collect());
    Some(Prepared::new(text, Some(Arc::new(statement)), types, false, now))
}
