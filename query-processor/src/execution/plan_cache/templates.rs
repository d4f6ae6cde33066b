//! Lets statements that differ only in their literals share a syntax tree, and so a plan.
//!
//! A literal becomes a parameter once it has been seen with two values. One that never changes, such
//! as that of `state = 'open'`, stays in the tree, where it can select a partial index.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use executor::evaluate::{Scope, evaluate};
use functions::input_output;
use limits::shared::Publish;
use smallvec::SmallVec;
use syntax::parameterize::{Constant, Kind, Pattern, parse_one};
use types::{Datum, Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use super::{Key, Parsed, Tag, new_identity, verify};
use crate::execution::custom_plans::GenericPlan;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::is_planned;
use crate::services::plan_store::PlanCache;

/// The errors that a statement may have only because parameters have replaced its literals.
const CAUSED_BY_PARAMETERS: [&str; 4] = [
    sqlstate::INDETERMINATE_DATATYPE,
    sqlstate::GROUPING_ERROR,
    sqlstate::AMBIGUOUS_COLUMN,
    sqlstate::INVALID_COLUMN_REFERENCE,
];

/// The types that a widened literal may have, before or after.
const WIDENED_TYPES: [Oid; 4] = [oid::BOOL, oid::INT4, oid::INT8, oid::NUMERIC];

/// What is known about the constants of one pattern.
struct History {
    identity: u64,
    /// A hash of each constant, as it was first seen.
    first: Vec<u64>,
    is_replaced: Vec<AtomicBool>,
    /// See [`Pattern::replaceable`].
    groups: OnceLock<Vec<Option<u32>>>,
}

fn hash(constant: &Constant<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    constant.source.hash(&mut hasher);
    hasher.finish()
}

impl History {
    const BYTES_PER_CONSTANT: usize = 17;

    fn new(pattern: &Pattern<'_>) -> History {
        History {
            identity: new_identity(),
            first: pattern.constants.iter().map(hash).collect(),
            is_replaced: pattern.constants.iter().map(|_| AtomicBool::new(false)).collect(),
            groups: OnceLock::new(),
        }
    }

    /// Marks the literals that have changed as replaced. Returns false if one of them cannot be.
    fn observe(&self, pattern: &Pattern<'_>) -> bool {
        let mut is_familiar = true;
        for (position, constant) in pattern.constants.iter().enumerate() {
            if !constant.is_literal()
                || self.is_replaced[position].load(Ordering::Relaxed)
                || self.first[position] == hash(constant) && !verify::is_on()
            {
                continue;
            }
            let groups = self.groups.get_or_publish(|| pattern.replaceable());
            let Some(changed) = groups[position] else {
                is_familiar = false;
                continue;
            };
            for (group, is_replaced) in groups.iter().zip(&self.is_replaced) {
                if *group == Some(changed) {
                    is_replaced.store(true, Ordering::Relaxed);
                }
            }
        }
        is_familiar
    }
}

/// Marks a text that must be parsed as it is written.
struct Unsuitable;

/// A statement in which parameters replace some literals, and the client's parameters have other
/// numbers.
pub struct Template {
    pub parsed: Arc<Parsed>,
    /// For each parameter, the position of its constant in the pattern.
    constants: Vec<usize>,
    is_rejected: AtomicBool,
}

impl PlanCache {
    /// As [`PlanCache::template`], but does not count as one of the first two uses.
    pub fn known_template(&self, pattern: &Pattern<'_>, given: &[Oid]) -> Option<Arc<Template>> {
        self.get::<History>(pattern.key.as_bytes()).and_then(|_| self.template(pattern, given))
    }

    /// The template for a text whose parameters have the types `given`. The first use of a pattern
    /// is only noted, the second records its literals, and the third makes a template.
    pub fn template(&self, pattern: &Pattern<'_>, given: &[Oid]) -> Option<Arc<Template>> {
        let recurs = |key: &[u8]| verify::is_on() || self.recurs(key);
        // The pattern's key begins with SQL, and so differs from every key that begins with a tag.
        let of_pattern = pattern.key.as_bytes();
        let history = self.get::<History>(of_pattern).or_else(|| {
            let new = recurs(of_pattern).then(|| Arc::new(History::new(pattern)))?;
            let bytes = pattern.constants.len() * History::BYTES_PER_CONSTANT;
            let is_stored = self.insert(of_pattern, Arc::clone(&new) as Arc<_>, bytes);
            (is_stored && verify::is_on()).then_some(new)
        })?;
        let is_familiar = history.observe(pattern);
        let replaced: SmallVec<bool, 64> =
            history.is_replaced.iter().map(|one| one.load(Ordering::Relaxed)).collect();
        let mut key = Key::new(Tag::Template);
        key.add(&history.identity.to_le_bytes());
        for (constant, is_replaced) in pattern.constants.iter().zip(&replaced) {
            match constant.kind {
                Kind::Parameter(number) => key.add(&declared(given, number).to_le_bytes()),
                Kind::Repeated(_) => {}
                Kind::Int4 | Kind::Int8 | Kind::Numeric | Kind::String | Kind::Bool => {
                    key.add(if *is_replaced { b"" } else { constant.source.as_bytes() });
                }
            }
        }
        if let Some(known) = self.get::<Template>(&key.0) {
            return (!known.is_rejected.load(Ordering::Relaxed)).then_some(known);
        }
        if self.get::<Unsuitable>(&key.0).is_some() || !is_familiar && !recurs(&key.0) {
            return None;
        }
        let (made, bytes) = limits::measure(|| Template::new(pattern, &replaced, given));
        let made = made.filter(|made| self.insert(&key.0, Arc::clone(made) as Arc<_>, bytes));
        if made.is_none() {
            self.insert(&key.0, Arc::new(Unsuitable), 0);
        }
        made
    }
}

fn declared(given: &[Oid], number: usize) -> Oid {
    given.get(number).copied().unwrap_or(0)
}

/// Where a parameter of a template gets its value.
enum Source {
    Literal(Datum),
    /// The client's parameter with this 0-based number.
    Parameter(usize),
}

/// The values that make a template mean one client's statement.
pub struct Arguments(Vec<Source>);

impl Template {
    fn new(pattern: &Pattern<'_>, replaced: &[bool], given: &[Oid]) -> Option<Arc<Template>> {
        let text = pattern.text(replaced);
        let (syntax, bytes) = limits::measure(|| parse_one(&text));
        let syntax = syntax.filter(|syntax| is_planned(syntax) && syntax.as_of().is_none())?;
        let parameter = |(position, constant): (usize, &Constant<'_>)| {
            let ty = match constant.kind {
                Kind::Parameter(number) => return Some((position, declared(given, number))),
                Kind::Repeated(_) => return None,
                Kind::Int4 => oid::INT4,
                Kind::Int8 => oid::INT8,
                Kind::Numeric => oid::NUMERIC,
                Kind::String => 0,
                Kind::Bool => oid::BOOL,
            };
            replaced[position].then_some((position, ty))
        };
        let (constants, types) = pattern.constants.iter().enumerate().filter_map(parameter).unzip();
        let parsed = Arc::new(Parsed::shared(Arc::new(syntax), types, bytes));
        Some(Arc::new(Template { parsed, constants, is_rejected: AtomicBool::new(false) }))
    }

    /// Stops the template's use if its parameters may be why planning has failed.
    pub fn note_failure(&self, error: &SqlError) {
        if CAUSED_BY_PARAMETERS.contains(&error.sqlstate()) {
            self.is_rejected.store(true, Ordering::Relaxed);
        }
    }

    /// Reads the replaced literals as the types that `generic` has inferred. Returns `None` if the
    /// statement must be planned as it is written, for example to report an invalid literal.
    pub fn arguments(
        &self,
        pattern: &Pattern<'_>,
        generic: &GenericPlan,
        environment: &StatementEnvironment,
    ) -> SqlResult<Option<Arguments>> {
        // A user-defined cast may treat a widened literal differently.
        if pattern.constants.iter().any(|constant| constant.is_widened)
            && environment.catalog.casts().any(|cast| WIDENED_TYPES.contains(&cast.source))
        {
            return Ok(None);
        }
        let mut values = SmallVec::<Datum, 8>::with_capacity(self.constants.len());
        for (position, ty) in self.constants.iter().zip(&generic.plan.parameters) {
            let constant = &pattern.constants[*position];
            values.push(match (constant.is_literal() && !constant.is_null(), ty.oid) {
                (false, _) => Datum::Null,
                // A column's modifier decides the unit of an interval such as '1'.
                (true, oid::INTERVAL | oid::INTERVAL_ARRAY) => {
                    self.is_rejected.store(true, Ordering::Relaxed);
                    return Ok(None);
                }
                (true, ty) => input_output::input(environment, ty, &constant.value, -1)?,
            });
        }
        // A literal that does not fit its column is an error even if no row is written.
        let scope = Scope::detached(environment, &values, &[]);
        if values.iter().any(|value| !value.is_null()) {
            for cast in generic.parameter_casts() {
                evaluate(cast, &[], &scope)?;
            }
        }
        let source = |(value, position): (Datum, &usize)| match pattern.constants[*position].kind {
            Kind::Parameter(number) => Source::Parameter(number),
            _ => Source::Literal(value),
        };
        Ok(Some(Arguments(values.into_iter().zip(&self.constants).map(source).collect())))
    }
}

impl Arguments {
    /// The values of the template's parameters, given those of the client's.
    pub fn values(&self, given: &[Datum]) -> Vec<Datum> {
        let value = |source: &Source| match source {
            Source::Literal(value) => value.clone(),
            Source::Parameter(number) => given[*number].clone(),
        };
        self.0.iter().map(value).collect()
    }

    /// The types of the client's parameters, of which it has declared `declared`. `types` are those
    /// of the template's. `None` if a parameter is unused, or its copies in a list differ in type.
    pub fn client_types(&self, types: &[SqlType], declared: usize) -> Option<Vec<SqlType>> {
        let mut found: SmallVec<_, 16> = std::iter::repeat_n(None, declared).collect();
        found.reserve(types.len());
        for (source, ty) in self.0.iter().zip(types) {
            if let Source::Parameter(number) = source {
                found.resize(found.len().max(number + 1), None);
                if found[*number].get_or_insert(*ty) != ty {
                    return None;
                }
            }
        }
        let mut all = Vec::with_capacity(found.len());
        all.extend(found.iter().flatten());
        (all.len() == found.len()).then_some(all)
    }
}
