//! Finds the values at which the columns that a sequence feeds begin to refuse its ids. A skip stays
//! well before them, so that inserts go on working.
//!
//! | source of a limit | example |
//! | --- | --- |
//! | the column's type | a `bigint` sequence in the default of an `int` or `numeric(6)` column |
//! | the default's expression | `'INV' \|\| lpad(nextval('s')::text, 6, '0')`; `nextval('s') * 100` |
//! | a check of the column or its domain | `CHECK (id < 1000000)`; `CHECK (length(id) <= 8)`; `CHECK (id ~ '^N[0-9]{6}$')` |
//! | a generated column | `GENERATED ALWAYS AS (lpad(id::text, 6, '0'))` |
//! | range partitions without a default partition | the end of the last one |
//! | the same on a column that references it, also indirectly | a `smallint` foreign key |
//!
//! What a function or a trigger does with a value is not visible here.

use std::collections::{BTreeSet, HashMap};

use catalog::bound::tree::Node;
use catalog::bound::{Reference, Tree};
use catalog::objects::parse_name;
use catalog::partitions::{Bound, End, Strategy};
use catalog::{Catalog, Column, ConstraintKind, IndexKey, Relation, UserTypeKind};
use types::{Datum, Oid};

use super::magnitudes::{
    DEPTH_MAX, Source, binary, builtin_call, declared_width, digits_of_pattern, integer,
    magnitude_at, magnitude_of_type, text, with_digits, without_casts,
};

/// The refused values of the sequences of one database, by OID.
pub fn refused_values(catalog: &Catalog) -> HashMap<Oid, BTreeSet<i128>> {
    let mut found: HashMap<Oid, BTreeSet<i128>> = HashMap::new();
    let mut by_name: HashMap<&str, Vec<Oid>> = HashMap::new();
    for sequence in catalog.relations().filter(|relation| relation.sequence.is_some()) {
        by_name.entry(&sequence.name).or_default().push(sequence.oid);
    }
    for relation in catalog.relations() {
        if let Some((owner, number)) = relation.sequence.as_ref().and_then(|one| one.owned_by)
            && let Some(table) = catalog.relation(owner)
            && let Some(column) = table.column_by_number(number)
        {
            let limits = Limits::with_references(catalog, table, column);
            found.entry(relation.oid).or_default().extend(limits.refused(None));
        }
        for column in relation.live_columns() {
            let Some(default) = default_of(catalog, column) else { continue };
            let bound = default.references.iter().filter_map(|reference| match *reference {
                Reference::Relation(oid) | Reference::Object(oid) => Some(oid),
                _ => None,
            });
            let names = names_as_text(&default);
            let named = names.iter().filter_map(|name| by_name.get(name.as_str()));
            for oid in bound.chain(named.flatten().copied()) {
                let limits = Limits::with_references(catalog, relation, column);
                found.entry(oid).or_default().extend(limits.refused(default.expression()));
            }
        }
    }
    found
}

/// The sequences that a default looks up by name each time, as in `nextval('s'::text)`. The names
/// lack their schemas, because the search path of the inserting session may choose any of them.
fn names_as_text(default: &Tree) -> Vec<String> {
    let mut names = Vec::new();
    let mut waiting = Vec::from_iter(default.expression());
    while let Some(node) = waiting.pop() {
        if let Some(("nextval", arguments)) = builtin_call(node) {
            let name = arguments.into_iter().find_map(text).and_then(parse_name);
            names.extend(name.and_then(|mut parts| parts.pop()));
        } else if let Node::Call(call) = node {
            waiting.extend(call.arguments.iter().map(|(_, argument)| argument));
        } else if let Node::Construct { arguments, .. } = node {
            waiting.extend(arguments);
        } else if let Node::Assigned(operand) | Node::Cast { operand, .. } = node {
            waiting.push(operand);
        } else if let Some((_, left, right)) = binary(node) {
            waiting.extend([left, right]);
        }
    }
    names
}

/// The domains that make up a type, outermost first.
fn domains(catalog: &Catalog, type_oid: Oid) -> impl Iterator<Item = &UserTypeKind> {
    let kind_of = move |type_oid| catalog.user_type(type_oid).map(|found| &found.kind);
    let inner = move |kind: &&UserTypeKind| {
        let UserTypeKind::Domain { base, .. } = kind else { return None };
        kind_of(*base)
    };
    std::iter::successors(kind_of(type_oid), inner).take(DEPTH_MAX)
}

fn default_of(catalog: &Catalog, column: &Column) -> Option<Tree> {
    let of_domain = || {
        domains(catalog, column.type_oid).find_map(|kind| {
            let UserTypeKind::Domain { default, .. } = kind else { return None };
            default.as_deref()
        })
    };
    Tree::decode(column.default.as_deref().or_else(of_domain)?)
}

/// What some columns accept.
#[derive(Default)]
struct Limits {
    /// Every value must be nearer to zero than each of these.
    magnitudes: BTreeSet<i128>,
    /// The bounds of checks and partitions.
    bounds: Vec<i128>,
    /// The numbers of digits that patterns allow, whatever text is around them.
    digits: Vec<i128>,
}

impl Limits {
    /// The limits of a column, and of the columns that foreign keys lead to from there.
    fn with_references(catalog: &Catalog, table: &Relation, column: &Column) -> Limits {
        let mut limits = Limits::default();
        let mut visited = BTreeSet::new();
        let mut waiting = vec![(table, column)];
        while let Some((table, column)) = waiting.pop() {
            if visited.insert((table.oid, column.number)) {
                limits.add_column(catalog, table, column);
                limits.add_generated(catalog, table, column);
                waiting.extend(referencing(catalog, table, column));
            }
        }
        limits
    }

    /// Adds the limits of the columns that are generated from `column`.
    fn add_generated(&mut self, catalog: &Catalog, table: &Relation, column: &Column) {
        for generated in table.live_columns().filter(|other| other.is_generated()) {
            let Some(tree) = default_of(catalog, generated) else { continue };
            let Some(expression) = tree.expression() else { continue };
            let mut own = Limits::default();
            own.add_column(catalog, table, generated);
            let is_key = table.indexes.iter().filter(|index| table.is_key(index)).any(|index| {
                index.columns.iter().any(|one| one.key == IndexKey::Column(generated.number))
            });
            // The last digits of an id may repeat, unless they are a key.
            if !is_key && matches!(builtin_call(without_casts(expression)), Some(("right", _))) {
                continue;
            }
            let is_id = |node: &Node| is_column(&tree, node, column);
            let width = |node: &Node| {
                let found = table.live_columns().find(|other| is_column(&tree, node, other))?;
                declared_width(found).filter(|_| found.number != column.number)
            };
            let source = Source { is_id: &is_id, width: &width };
            let bounds = own.bounds.into_iter().map(i128::abs).filter(|bound| *bound > 1);
            self.digits.extend(own.digits);
            let at_id = |magnitude| magnitude_at(&source, expression, magnitude, 0);
            self.magnitudes.extend(own.magnitudes.into_iter().chain(bounds).filter_map(at_id));
        }
    }

    fn add_column(&mut self, catalog: &Catalog, table: &Relation, column: &Column) {
        self.magnitudes.insert(magnitude_of_type(column.type_oid, column.modifier));
        for kind in domains(catalog, column.type_oid) {
            if let UserTypeKind::Domain { base, modifier, checks, .. } = kind {
                self.magnitudes.insert(magnitude_of_type(*base, *modifier));
                for (_, check) in checks {
                    self.add_check(check, column);
                }
            }
        }
        for constraint in &table.constraints {
            if let ConstraintKind::Check { sql, columns, .. } = &constraint.kind
                && columns.contains(&column.number)
            {
                self.add_check(sql, column);
            }
        }
        self.bounds.extend(partition_ends(catalog, table, column).unwrap_or_default());
    }

    /// Adds the constants with which a check compares `column`, a domain's `VALUE`, or their length.
    fn add_check(&mut self, check: &str, column: &Column) {
        let Some(tree) = Tree::decode(check) else { return };
        let is_value = |node: &Node| {
            let node = without_casts(node);
            is_column(&tree, node, column) || matches!(node, Node::Keyword(_))
        };
        let is_length = |node: &Node| {
            builtin_call(node).is_some_and(|(name, arguments)| {
                name.ends_with("length") && arguments.into_iter().any(is_value)
            })
        };
        let mut conditions = Vec::from_iter(tree.expression());
        while let Some(condition) = conditions.pop() {
            if let Node::And(parts) | Node::Or(parts) = condition {
                conditions.extend(parts);
            } else if let Node::Not(operand) = condition {
                conditions.push(operand);
            } else if let Some(("<" | "<=" | ">" | ">=", left, right)) = binary(condition)
                && (is_value(left) || is_value(right))
            {
                self.bounds.extend(integer(left).or(integer(right)));
            } else if let Some((operator @ ("<" | "<=" | "="), left, right)) = binary(condition)
                && is_length(left)
                && let Some(length) = integer(right)
            {
                self.magnitudes.insert(with_digits(length - i128::from(operator == "<")));
            } else if let Some(("~" | "~*", left, right)) = binary(condition)
                && is_value(left)
            {
                self.digits.extend(text(right).and_then(digits_of_pattern));
            }
        }
    }

    /// The refused values of a sequence that the columns get through `default`, or unchanged.
    fn refused(mut self, default: Option<&Node>) -> Vec<i128> {
        let is_nextval = |node: &Node| matches!(builtin_call(node), Some(("nextval", _)));
        let source = Source { is_id: &is_nextval, width: &|_| None };
        self.bounds.extend(self.digits.into_iter().map(with_digits));
        for magnitude in self.magnitudes {
            let through = default.and_then(|node| magnitude_at(&source, node, magnitude, 0));
            let magnitude = through.unwrap_or(magnitude);
            self.bounds.extend([-magnitude, magnitude]);
        }
        self.bounds
    }
}

/// The columns whose foreign keys reference `column`.
fn referencing<'a>(
    catalog: &'a Catalog,
    table: &Relation,
    column: &Column,
) -> Vec<(&'a Relation, &'a Column)> {
    let mut found = Vec::new();
    for child in table.referenced_by.iter().filter_map(|child| catalog.relation(*child)) {
        for constraint in &child.constraints {
            if let ConstraintKind::ForeignKey(key) = &constraint.kind
                && key.parent == table.oid
                && let Some(at) = key.parent_columns.iter().position(|n| *n == column.number)
                && let Some(referencing) = child.column_by_number(key.columns[at])
            {
                found.push((&**child, referencing));
            }
        }
    }
    found
}

fn is_column(tree: &Tree, node: &Node, column: &Column) -> bool {
    let Node::OwnColumn { field: Some(field), .. } = node else { return false };
    tree.fields.get(*field).is_some_and(|field| field.name == column.name)
}

/// The ends of the ranges of `column` that the partitions of `table` cover. `None` if the column
/// is not the range key, or if a default partition takes the other values.
fn partition_ends(catalog: &Catalog, table: &Relation, column: &Column) -> Option<Vec<i128>> {
    let partitioning = table.partitioning.as_ref()?;
    let is_key = partitioning.keys.first()?.key == IndexKey::Column(column.number);
    if !is_key || partitioning.strategy != Strategy::Range {
        return None;
    }
    let value = |ends: &[End]| {
        let End::Value(datum) = ends.first()? else { return None };
        match datum {
            Datum::Int2(value) => Some(i128::from(*value)),
            Datum::Int4(value) => Some(i128::from(*value)),
            Datum::Int8(value) => Some(i128::from(*value)),
            Datum::Numeric(value) => value.to_i64().ok().map(i128::from),
            _ => None,
        }
    };
    let mut starts = BTreeSet::new();
    let mut ends = BTreeSet::new();
    for partition in table.partitions.iter().filter_map(|oid| catalog.relation(*oid)) {
        let Bound::Range { from, to } = Bound::read(&partition.partition.as_ref()?.bound).ok()?
        else {
            return None;
        };
        starts.extend(value(&from));
        ends.extend(value(&to));
    }
    Some(starts.symmetric_difference(&ends).copied().collect())
}
