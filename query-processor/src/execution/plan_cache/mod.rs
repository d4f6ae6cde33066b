//! The cache of syntax trees, plans and compiled functions that all sessions of a process share.
//!
//! ```text
//! text ── templates ──▶ Parsed ── database, role, search path, settings ──▶ plan ── values ──▶ custom plan
//! ```
//!
//! A syntax tree depends only on its text. A plan is stored with everything that planning has read
//! ([`reads`]), and each use checks that this is unchanged ([`dependencies`]). Nothing is invalidated
//! from outside, so transactions with different snapshots need no coordination.
//!
//! A prepared statement keeps its plan itself if the cache does not take it: see [`prepared_plan`].
//!
//! A change of an object that is not recorded, such as a function, outdates all plans of its
//! database. A change of a role outdates only the plans that were made for it or for its members.
//!
//! A literal becomes a parameter only after it has been seen with two values, so a constant
//! `state = 'open'` still selects a partial index. It must also be compared with a column, stored,
//! or passed to a call that is the whole statement. Replacing every literal would change the
//! meaning of `ORDER BY 1`, result types and the matching of `GROUP BY` expressions. After any
//! error in planning, the statement is planned as it was written.

pub(crate) mod custom;
mod dependencies;
pub(crate) mod reads;
pub(crate) mod templates;
mod verify;

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use limits::Retained;
use limits::shared::Mutex;
use planner::plan::{Statement, Target};
use smallvec::SmallVec;
use syntax::ast;
use types::{Oid, SqlResult};

use self::dependencies::{Dependencies, is_committed};
pub use self::verify::verify_plans;
use crate::execution::custom_plans::GenericPlan;
use crate::execution::environment::StatementEnvironment;
use crate::services::plan_store::PlanCache;
use crate::statistics::usage::{Counters, Usage};

/// The number of roles and databases for which a statement remembers its counters.
const REMEMBERED_COUNTERS: usize = 8;

/// The first byte of a key.
#[derive(Clone, Copy)]
enum Tag {
    Text,
    RoutineText,
    Template,
    Plan,
    Routine,
    Target,
    Custom,
}

struct Key(SmallVec<u8, 256>);

impl Key {
    fn new(tag: Tag) -> Key {
        Key(SmallVec::from([tag as u8]))
    }

    fn add(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice_copy(&(bytes.len() as u32).to_le_bytes());
        self.0.extend_from_slice_copy(bytes);
    }

    fn add_oids(&mut self, oids: &[Oid]) {
        for number in [oids.len() as u32].iter().chain(oids) {
            self.0.extend_from_slice_copy(&number.to_le_bytes());
        }
    }

    /// Adds what every plan depends on. Returns false if the environment is older than the session's
    /// settings, and so must not use the cache.
    fn add_context(&mut self, environment: &StatementEnvironment) -> bool {
        self.add_oids(&[environment.catalog.database, environment.role.oid()]);
        self.add_oids(environment.role.search_path());
        environment.session.with_settings(|settings| {
            self.add(settings.planning().as_bytes());
            Arc::ptr_eq(settings.formats(), environment.formats.initial())
        })
    }
}

/// A number under which entries are cached. It is never reused.
fn new_identity() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed)
}

/// A syntax tree, with the identity under which its plans are cached.
pub struct Parsed {
    pub syntax: Arc<ast::Statement>,
    /// `None` if the tree belongs to one prepared statement, which keeps its plan itself.
    pub identity: Option<u64>,
    /// The declared types of the parameters; 0 is unspecified.
    pub types: Vec<Oid>,
    /// The memory of `syntax`, if it was measured.
    pub bytes: usize,
    /// Whether the statement's last execution was short. If so, the next execution may run directly
    /// on the task that serves the connection instead of on a worker thread.
    pub was_short: Arc<AtomicBool>,
    /// The counters in `pg_stat_statements`, by role, database and [`Usage::epoch`].
    counters: Mutex<Vec<((Oid, Oid, u64), Arc<Counters>)>>,
}

impl Parsed {
    pub fn new(syntax: Arc<ast::Statement>) -> Parsed {
        Parsed::shared(syntax, Vec::new(), 0)
    }

    fn shared(syntax: Arc<ast::Statement>, types: Vec<Oid>, bytes: usize) -> Parsed {
        Parsed { identity: Some(new_identity()), ..Parsed::private(syntax, types, bytes) }
    }

    pub fn private(syntax: Arc<ast::Statement>, types: Vec<Oid>, bytes: usize) -> Parsed {
        let (was_short, counters) = Default::default();
        Parsed { syntax, identity: None, types, bytes, was_short, counters }
    }

    /// The statement's counters in `pg_stat_statements`. `text` is one way to write it.
    pub fn counters(&self, usage: &Usage, user: Oid, database: Oid, text: &str) -> Arc<Counters> {
        let counted_as = (user, database, usage.epoch());
        if let Some((_, counters)) =
            self.counters.lock().iter().find(|(same, _)| *same == counted_as)
        {
            return Arc::clone(counters);
        }
        // Normalizing the text checks limits, so it runs without the lock.
        let counters = usage.counters(user, database, text);
        let mut known = self.counters.lock();
        known.retain(|(same, _)| *same != counted_as);
        known.truncate(REMEMBERED_COUNTERS - 1);
        known.insert(0, (counted_as, Arc::clone(&counters)));
        counters
    }
}

/// Counts a new plan in the node's metrics.
pub fn count_plan() {
    if !verify::is_comparing() {
        metrics::counter!("quorate_plans_total").increment(1);
    }
}

impl PlanCache {
    /// The shared tree of a client's statement. `text` and `types` must determine it.
    pub fn statement(
        &self,
        text: &str,
        types: &[Oid],
        parse: impl FnOnce() -> SqlResult<Option<ast::Statement>>,
    ) -> SqlResult<Option<Arc<Parsed>>> {
        self.parsed(Tag::Text, text, types, parse)
    }

    fn parsed(
        &self,
        tag: Tag,
        text: &str,
        types: &[Oid],
        parse: impl FnOnce() -> SqlResult<Option<ast::Statement>>,
    ) -> SqlResult<Option<Arc<Parsed>>> {
        let mut key = Key::new(tag);
        key.add_oids(types);
        key.add(text.as_bytes());
        if let Some(known) = self.get(&key.0) {
            return Ok(Some(known));
        }
        let (syntax, bytes) = limits::measure(|| parse().map(|found| found.map(Arc::new)));
        let Some(syntax) = syntax? else { return Ok(None) };
        let parsed = Arc::new(Parsed::shared(syntax, types.to_vec(), bytes));
        // Sessions that parse the same text at once must get one identity, to share its plans.
        Ok(Some(self.get_or_insert(&key.0, parsed, bytes)))
    }
}

/// The shared tree of a function's statement. `key` must determine it and the options with which it
/// is planned. `parse` returns `None` for a statement that is not to be cached.
pub fn parsed(
    environment: &StatementEnvironment,
    key: &str,
    parse: impl FnOnce() -> SqlResult<Option<ast::Statement>>,
) -> SqlResult<Option<Arc<Parsed>>> {
    environment.services.plans.parsed(Tag::RoutineText, key, &[], parse)
}

/// A compiled function. It may depend on anything in the catalog, but on no session.
pub fn routine<T: Any + Send + Sync>(
    environment: &StatementEnvironment,
    routine: Oid,
    variant: &[Oid],
    compile: impl FnOnce() -> SqlResult<T>,
) -> SqlResult<Arc<T>> {
    derived(environment, routine, variant, || {
        metrics::counter!("quorate_function_compilations_total").increment(1);
        compile()
    })
}

/// A value that is derived from `object`. It may depend on anything in the catalog, but on no session.
pub fn derived<T: Any + Send + Sync>(
    environment: &StatementEnvironment,
    object: Oid,
    variant: &[Oid],
    derive: impl FnOnce() -> SqlResult<T>,
) -> SqlResult<Arc<T>> {
    let mut key = Key::new(Tag::Routine);
    key.add_oids(&[object]);
    key.add_oids(variant);
    let derive = || {
        reads::note(|reads| reads.whole_catalog = true);
        derive()
    };
    let (found, _) = get_or_make(key, Place::cache(environment), environment, |_| None, derive)?;
    Ok(Arc::clone(&found.value))
}

/// A table's constraints, defaults and indexes, for a write that has no plan, such as a cascade.
pub fn target(environment: &StatementEnvironment, relation: Oid) -> SqlResult<Arc<Target>> {
    let mut key = Key::new(Tag::Target);
    key.add_oids(&[relation]);
    let bind = || planner::bind_target(relation, environment);
    let (found, _) = get_or_make(key, Place::cache(environment), environment, |_| None, bind)?;
    Ok(Arc::clone(&found.value))
}

/// The generic plan of a function's statement. `make` must plan it in `environment`, on this thread,
/// and check its privileges.
pub fn generic_plan(
    environment: &StatementEnvironment,
    parsed: &Parsed,
    make: impl Fn() -> SqlResult<Statement>,
) -> SqlResult<Arc<GenericPlan>> {
    find_plan(environment, parsed.identity, Place::cache(environment), make)
}

/// As [`generic_plan`], for a prepared statement in which `'now'` means `literal_time`. A plan that
/// has no `identity`, or that the cache does not accept, is kept in `own`.
pub fn prepared_plan(
    environment: &StatementEnvironment,
    identity: Option<u64>,
    (own, literal_time): (&mut Option<OwnPlan>, i64),
    make: impl Fn() -> SqlResult<Statement>,
) -> SqlResult<Arc<GenericPlan>> {
    let place = Place { uses_cache: identity.is_some(), own: Some(own), literal_time };
    find_plan(environment, identity, place, make)
}

fn find_plan(
    environment: &StatementEnvironment,
    identity: Option<u64>,
    place: Place<'_, GenericPlan>,
    make: impl Fn() -> SqlResult<Statement>,
) -> SqlResult<Arc<GenericPlan>> {
    let mut key = Key::new(Tag::Plan);
    key.add(&identity.unwrap_or(u64::MAX).to_le_bytes());
    let place = Place { uses_cache: place.uses_cache && identity.is_some(), ..place };
    let generic = || Ok(GenericPlan::of(make()?, environment));
    let (found, is_hit) = get_or_make(key, place, environment, |one| Some(&one.plan), generic)?;
    let reads = &found.dependencies.reads;
    if is_hit && verify::is_on() && !reads.has_effects {
        verify::compare(&found.value.plan, reads, &make, environment)?;
    }
    Ok(Arc::clone(&found.value))
}

struct Cached<T> {
    value: Arc<T>,
    dependencies: Dependencies,
    /// The shapes of the anonymous records that the value refers to by number.
    retained: Retained,
}

/// An entry that is kept outside the cache.
pub struct Own<T> {
    key: Box<[u8]>,
    cached: Arc<Cached<T>>,
    pub bytes: usize,
}

pub type OwnPlan = Own<GenericPlan>;

/// Where an entry is looked up and stored.
struct Place<'o, T> {
    uses_cache: bool,
    own: Option<&'o mut Option<Own<T>>>,
    /// The value of `'now'` in the entry.
    literal_time: i64,
}

impl<T> Place<'_, T> {
    fn cache(environment: &StatementEnvironment) -> Self {
        Place { uses_cache: true, own: None, literal_time: environment.times.transaction() }
    }
}

/// Returns a valid entry, and whether it existed.
fn get_or_make<T: Any + Send + Sync>(
    mut key: Key,
    Place { uses_cache, own, literal_time }: Place<'_, T>,
    environment: &StatementEnvironment,
    plan_of: fn(&T) -> Option<&Statement>,
    make: impl FnOnce() -> SqlResult<T>,
) -> SqlResult<(Arc<Cached<T>>, bool)> {
    let cache = &environment.services.plans;
    let has_key = key.add_context(environment);
    // What other sessions cannot use goes under a key with the session's id, so that it does not
    // displace their entry.
    let shared_length = key.0.len();
    key.add(&environment.interrupts.process_id().to_le_bytes());
    let (shared, of_session) = (&key.0[..shared_length], &key.0[..]);
    let is_valid = |known: &Arc<Cached<T>>| {
        has_key && known.dependencies.hold(plan_of(&known.value), literal_time, environment)
    };
    let in_cache = |key: &[u8]| uses_cache.then(|| cache.get::<Cached<T>>(key))?.filter(is_valid);
    let kept = own.as_deref().and_then(Option::as_ref).filter(|kept| *kept.key == *shared);
    let kept = kept.map(|kept| Arc::clone(&kept.cached)).filter(is_valid);
    if let Some(known) = kept.or_else(|| in_cache(shared)).or_else(|| in_cache(of_session)) {
        known.retained.share();
        return Ok((known, true));
    }
    let (epoch, retained) = (environment.estimates_epoch(), Retained::default());
    let ((value, mut reads), bytes) = limits::measure(|| {
        reads::record(Default::default(), || retained.enter(make).map(Arc::new))
    });
    retained.share();
    let value = value?;
    reads.whole_catalog |= reads.has_effects;
    let is_shared = is_committed(&environment.catalog) && !reads.relative_literal;
    let is_reusable = has_key && !reads.has_superseded_routine(&environment.catalog);
    let is_cacheable = is_reusable && uses_cache && !reads.has_effects;
    let dependencies =
        Dependencies::new(reads, plan_of(&value), (epoch, literal_time), environment);
    let made = Arc::new(Cached { value, dependencies, retained });
    let key = if is_shared { shared } else { of_session };
    let sizes = || (bytes, made.dependencies.reads.definition_bytes());
    let is_cached = is_cacheable && cache.insert_holding(key, Arc::clone(&made) as Arc<_>, sizes());
    if let Some(own) = own {
        let keep = || Own { key: shared.into(), cached: Arc::clone(&made), bytes };
        *own = (is_reusable && !is_cached).then(keep);
    }
    Ok((made, false))
}
