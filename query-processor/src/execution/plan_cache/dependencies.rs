//! Decides whether a cached value is still valid for a statement.
//!
//! A value is checked once against each catalog: its recorded lookups must give the same
//! definitions, the roles that it was made for must be unchanged, and so must all other objects of the
//! database apart from relations. After that, a comparison of addresses is enough.
//! Statistics are likewise compared only when some have changed.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use catalog::databases::DATABASE_OWNER;
use catalog::{Catalog, Database, Role};
use functions::EvalContext;
use limits::shared::RwLock;
use planner::CatalogView;
use planner::plan::Statement;
use types::Oid;

use super::reads::{Reads, is_same};
use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges;

/// How long a plan that has read the clock is used.
const CLOCK_AGE_MICROS: u64 = 60_000_000;
/// A plan is outdated when a table has grown by half, and by at least this many rows.
const GROWTH_ROWS: f64 = 32.0;

pub(super) struct Dependencies {
    pub reads: Reads,
    definitions_stamp: u64,
    access: Access,
    /// The last committed catalog, and the last other one, for which the value was valid. The
    /// references are weak, so that they keep no old catalog alive.
    valid_for: RwLock<[Weak<Catalog>; 2]>,
    /// The `estimates_epoch` at which the statistics were last found unchanged.
    estimates_epoch: AtomicU64,
    planned_at: i64,
    /// The value of `'now'`.
    literal_time: i64,
}

/// The roles and the database, as far as they can affect planning. The privileges on a plan's
/// relations and routines are checked anew for each catalog.
struct Access {
    /// The current role, the roles whose policies were applied, and all that they are members of.
    roles: Vec<(Oid, Option<Arc<Role>>)>,
    database: Option<Arc<Database>>,
}

impl Access {
    fn of(reads: &Reads, environment: &StatementEnvironment) -> Access {
        let catalog = &environment.catalog;
        let own = [environment.role.oid(), DATABASE_OWNER];
        let members = reads.policy_roles.iter().copied().chain(own);
        let roles: BTreeSet<Oid> = members.flat_map(|role| catalog.memberships(role)).collect();
        Access {
            roles: roles.into_iter().map(|oid| (oid, catalog.role(oid).cloned())).collect(),
            database: catalog.own_database().cloned(),
        }
    }

    fn is_in(&self, catalog: &Catalog) -> bool {
        self.database.as_ref() == catalog.own_database()
            && self.roles.iter().all(|(oid, role)| role.as_ref() == catalog.role(*oid))
    }
}

/// Whether other sessions may have the same catalog.
pub(super) fn is_committed(catalog: &Catalog) -> bool {
    std::ptr::eq(catalog.committed(), catalog) && !catalog.is_past()
}

impl Dependencies {
    /// `estimates_epoch` must have been read before planning, so that statistics that change
    /// meanwhile are noticed.
    pub fn new(
        reads: Reads,
        plan: Option<&Statement>,
        (estimates_epoch, literal_time): (u64, i64),
        environment: &StatementEnvironment,
    ) -> Dependencies {
        let dependencies = Dependencies {
            access: Access::of(&reads, environment),
            reads,
            definitions_stamp: environment.catalog.definitions_stamp(),
            valid_for: RwLock::default(),
            estimates_epoch: estimates_epoch.into(),
            planned_at: environment.times.transaction(),
            literal_time,
        };
        dependencies.remember_catalog(plan, environment);
        dependencies
    }

    pub fn hold(
        &self,
        plan: Option<&Statement>,
        literal_time: i64,
        environment: &StatementEnvironment,
    ) -> bool {
        let reads = &self.reads;
        let has_setting = |(name, value): (&String, &Option<String>)| {
            environment.session.with_settings(|settings| settings.get(name) == value.as_deref())
        };
        let age = environment.times.transaction().abs_diff(self.planned_at);
        (!reads.relative_literal || literal_time == self.literal_time)
            && (!reads.clock || age < CLOCK_AGE_MICROS)
            && reads.settings.iter().all(has_setting)
            && self.fit_catalog(plan, environment)
            && (plan.is_some_and(|plan| plan.is_trivial) || self.fit_estimates(environment))
    }

    fn fit_catalog(&self, plan: Option<&Statement>, environment: &StatementEnvironment) -> bool {
        let (catalog, reads) = (&environment.catalog, &self.reads);
        let is_known = |known: &Weak<Catalog>| std::ptr::eq(known.as_ptr(), Arc::as_ptr(catalog));
        if !has_transition_tables(plan, environment) && self.valid_for.read().iter().any(is_known) {
            return true;
        }
        let fits = !reads.whole_catalog
            && self.definitions_stamp == catalog.definitions_stamp()
            && self.access.is_in(catalog)
            && (!catalog.is_past()
                || catalog.at_snapshot().is_some_and(|then| self.access.is_in(then)))
            && !reads.has_superseded_routine(catalog)
            && reads.relations.iter().all(|(oid, definition)| definition.is_in(catalog, *oid))
            && reads.names.iter().all(|((schema, name), found)| {
                let now = environment.relation(schema.as_deref(), name);
                now.is_ok_and(|now| is_same(found.as_ref(), now.as_ref()))
            })
            && reads.objects.iter().all(|((reg_type, text), found)| {
                environment.object_by_name(*reg_type, text).ok() == *found
            })
            && plan.is_none_or(|plan| privileges::check(plan, environment).is_ok());
        if fits {
            self.remember_catalog(plan, environment);
        }
        fits
    }

    fn remember_catalog(&self, plan: Option<&Statement>, environment: &StatementEnvironment) {
        let catalog = &environment.catalog;
        // The use of a superseded definition depends on the session's roles, so it is checked each
        // time.
        let is_superseded = plan.is_some_and(|plan| {
            let relations = plan.relations.iter().map(|used| &used.relation.oid);
            relations.chain(&plan.routines).any(|oid| catalog.is_superseded(*oid))
        });
        if !is_superseded && !has_transition_tables(plan, environment) {
            self.valid_for.write()[usize::from(!is_committed(catalog))] = Arc::downgrade(catalog);
        }
    }

    fn fit_estimates(&self, environment: &StatementEnvironment) -> bool {
        let epoch = environment.estimates_epoch();
        if self.estimates_epoch.load(Ordering::Relaxed) == epoch {
            return true;
        }
        let estimates = &self.reads.estimates;
        let fits = estimates.statistics.iter().all(|(relation, then)| {
            then.as_ref().map(Weak::as_ptr)
                == environment.analyzed(*relation).as_ref().map(Arc::as_ptr)
        }) && estimates.rows.iter().all(|(relation, (analyzed, added))| {
            let change = (environment.added_rows(*relation, *analyzed) - added).abs();
            change < GROWTH_ROWS.max((analyzed + added) / 2.0)
        });
        if fits {
            self.estimates_epoch.store(epoch, Ordering::Relaxed);
        }
        fits
    }
}

/// Whether the names of a plan may refer to tables that are not in the catalog.
fn has_transition_tables(plan: Option<&Statement>, environment: &StatementEnvironment) -> bool {
    plan.is_some() && !environment.calls.transitions().is_empty()
}
