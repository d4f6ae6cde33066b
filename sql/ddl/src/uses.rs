//! Which stored definitions use an object, and what else uses a function, an operator or a cast.

use std::collections::BTreeMap;

use catalog::bound::{self, Owner, Reference, Site, Stored, Tree, Usage};
use planner::bind::stored::{Context, Input};
use types::{Oid, SqlResult};

use crate::dependents::Object;
use crate::run::Run;
use crate::table::constraints::constraint_index;

/// For each referenced object, its users and whether each is dropped with it automatically.
pub(crate) type Uses = BTreeMap<Reference, Vec<(Object, bool)>>;

fn unasked(objects: Vec<Object>) -> Vec<(Object, bool)> {
    objects.into_iter().map(|object| (object, false)).collect()
}

/// What has to go if the definition cannot stay.
fn holder(stored: &Stored<'_>) -> Object {
    let table = stored.owner.relation();
    let oid = table.map_or(stored.descriptor, |table| table.oid);
    match stored.site {
        Site::Default(column) => Object::Default(oid, column),
        Site::Generated(column) => Object::Column(oid, column),
        Site::Check(constraint) => Object::Constraint(oid, constraint),
        Site::Index(index) => {
            let mut constraints = table.iter().flat_map(|table| &table.constraints);
            let owning = constraints.find(|one| constraint_index(one) == Some(index));
            owning.map_or(Object::Index(oid, index), |one| Object::Constraint(oid, one.oid))
        }
        Site::PartitionKey | Site::View => Object::Relation(oid),
        Site::Trigger(trigger) => Object::Trigger(oid, trigger),
        Site::Policy(policy) => Object::Policy(oid, policy),
        Site::DomainDefault => Object::Type(oid),
        Site::DomainCheck(position) => Object::DomainCheck(oid, position),
        Site::Statistics => Object::Statistics(stored.descriptor),
        Site::Routine => Object::Routine(oid),
    }
}

fn all_uses(context: Context<'_>) -> Uses {
    let mut uses = Uses::new();
    for stored in bound::all_stored(context.catalog) {
        let unbound =
            Context { owner: stored.owner, usage: stored.usage, input: Input::Stored, ..context };
        let tree = Tree::decode(stored.text).or_else(|| Some(unbound.text(stored.text).ok()?.tree));
        let table = stored.owner.relation();
        let own = table.map_or(stored.descriptor, |table| table.oid);
        for reference in tree.iter().flat_map(|tree| tree.dependencies(context.catalog, table)) {
            let is_own_column = matches!(reference, Reference::Column(table, _) if table == own);
            // Dropping a partition key column is refused elsewhere.
            if reference != Reference::Relation(own)
                && !(is_own_column && stored.site == Site::PartitionKey)
            {
                let is_automatic = is_own_column
                    && matches!(stored.site, Site::Check(_) | Site::Index(_) | Site::Statistics);
                uses.entry(reference).or_default().push((holder(&stored), is_automatic));
            }
        }
    }
    uses
}

impl Run<'_> {
    /// The objects whose stored definitions have this reference.
    pub fn users_of(&self, reference: Reference) -> Vec<(Object, bool)> {
        let uses = self.uses.get_or_init(|| {
            self.with_binder(Owner::None, Usage::Query, |context| Ok(all_uses(context)))
                .unwrap_or_default()
        });
        uses.get(&reference).cloned().unwrap_or_default()
    }

    /// The objects whose stored definitions use this one.
    pub fn definitions_using(&self, object: Object) -> Vec<(Object, bool)> {
        self.users_of(match object {
            Object::Relation(oid) | Object::Index(_, oid) => Reference::Relation(oid),
            Object::Column(table, number) => Reference::Column(table, number),
            Object::Constraint(_, oid) => Reference::Constraint(oid),
            Object::Type(oid) => Reference::Type(oid),
            Object::Routine(oid) => Reference::Routine(oid),
            Object::Operator(oid) => Reference::Operator(oid),
            Object::Collation(oid) => Reference::Collation(oid),
            Object::Cast(oid) => Reference::Cast(oid),
            Object::Schema(oid) | Object::Extension(oid) | Object::TextSearch(oid) => {
                Reference::Object(oid)
            }
            Object::Default(..)
            | Object::DomainCheck(..)
            | Object::Trigger(..)
            | Object::Policy(..)
            | Object::Statistics(_) => return Vec::new(),
        })
    }

    /// Views that read the relation, even if their query no longer binds.
    pub fn views_of(&self, relation: Oid) -> Vec<Oid> {
        let reads = |view: &catalog::View| view.depends_on.contains(&relation);
        self.catalog
            .relations()
            .filter(|one| one.view.as_ref().is_some_and(reads))
            .map(|view| view.oid)
            .collect()
    }

    /// What uses the routine outside of expressions.
    pub fn on_routine(&self, oid: Oid) -> SqlResult<Vec<(Object, bool)>> {
        let mut found = Vec::new();
        for relation in self.catalog.relations() {
            let triggers = relation.triggers.iter().filter(|known| known.function == oid);
            found.extend(triggers.map(|trigger| Object::Trigger(relation.oid, trigger.oid)));
        }
        for other in self.catalog.routines() {
            let in_aggregate =
                other.aggregate.iter().any(|parts| parts.functions().any(|f| f == oid));
            if in_aggregate || other.depends_on.contains(&oid) {
                found.push(Object::Routine(other.oid));
            }
        }
        let operators = self.catalog.operators().filter(|known| known.function == oid);
        found.extend(operators.map(|operator| Object::Operator(operator.oid)));
        let casts = self.catalog.casts().filter(|known| known.function == oid);
        found.extend(casts.map(|cast| Object::Cast(cast.oid)));
        Ok(unasked(found))
    }

    /// Aggregates that sort by the operator.
    pub fn on_operator(&self, oid: Oid) -> SqlResult<Vec<(Object, bool)>> {
        let sorted = |parts: &catalog::AggregateParts| parts.sort_operator == oid;
        let aggregates =
            self.catalog.routines().filter(|known| known.aggregate.as_deref().is_some_and(sorted));
        Ok(unasked(aggregates.map(|aggregate| Object::Routine(aggregate.oid)).collect()))
    }

    /// Operators and casts of the types.
    pub fn operators_of_type(&self, types: &[Oid]) -> Vec<(Object, bool)> {
        let operators = self.catalog.operators().filter(|known| {
            [known.left, known.right, known.result].iter().any(|ty| types.contains(ty))
        });
        let mut found: Vec<Object> =
            operators.map(|operator| Object::Operator(operator.oid)).collect();
        let casts = self
            .catalog
            .casts()
            .filter(|known| types.contains(&known.source) || types.contains(&known.target));
        found.extend(casts.map(|cast| Object::Cast(cast.oid)));
        unasked(found)
    }
}
