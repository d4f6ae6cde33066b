//! Finds the values at which the columns that a sequence feeds begin to refuse its ids. A skip stays
//! well before them, so that inserts go on working.
//!
//! | source of a limit | example |
//! | --- | --- |
//! | the column's type | a `bigint` sequence in the default of an `int` or `numeric(6)` column |
//! | the default's expression | `'INV' \|\| lpad(nextval('s')::text, 6, '0')`; `nextval('s') * 100` |
//! | a check of the column or its domain | `CHECK (id < 1000000)` |
//! | range partitions without a default partition | the end of the last one |
//! | the same on a column that references it | a `smallint` foreign key |
//!
//! What a function or a trigger does with a value is not visible here.

use std::collections::{BTreeSet, HashMap};

use catalog::bound::tree::{Callee, Node, Value};
use catalog::bound::{Reference, Tree};
use catalog::partitions::{Bound, End, Strategy};
use catalog::{Catalog, Column, ConstraintKind, IndexKey, Relation, UserTypeKind};
use types::numeric::precision_and_scale;
use types::{Datum, Oid, oid};

/// No sequence reaches a number with this many digits.
const DIGITS_MAX: i128 = 20;
const UNLIMITED: i128 = 10_i128.pow(DIGITS_MAX as u32);
/// Expressions and domains are followed to this depth.
const DEPTH_MAX: usize = 32;
/// The modifier of `varchar(n)` and `char(n)` is n plus this.
const LENGTH_HEADER: i32 = 4;

/// The refused values of the sequences of one database, by OID.
pub fn refused_values(catalog: &Catalog) -> HashMap<Oid, BTreeSet<i128>> {
    let mut found: HashMap<Oid, BTreeSet<i128>> = HashMap::new();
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
            for reference in &default.references {
                let (Reference::Relation(oid) | Reference::Object(oid)) = *reference else {
                    continue;
                };
                let limits = Limits::with_references(catalog, relation, column);
                found.entry(oid).or_default().extend(limits.refused(default.expression()));
            }
        }
    }
    found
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
struct Limits {
    /// Every value must be nearer to zero than this.
    magnitude: i128,
    /// The bounds of checks and partitions.
    bounds: Vec<i128>,
}

impl Limits {
    /// The limits of a column, and of the columns whose foreign keys reference it.
    fn with_references(catalog: &Catalog, table: &Relation, column: &Column) -> Limits {
        let mut limits = Limits { magnitude: UNLIMITED, bounds: Vec::new() };
        limits.add_column(catalog, table, column);
        for child in table.referenced_by.iter().filter_map(|child| catalog.relation(*child)) {
            for constraint in &child.constraints {
                if let ConstraintKind::ForeignKey(key) = &constraint.kind
                    && key.parent == table.oid
                    && let Some(at) = key.parent_columns.iter().position(|n| *n == column.number)
                    && let Some(referencing) = child.column_by_number(key.columns[at])
                {
                    limits.add_column(catalog, child, referencing);
                }
            }
        }
        limits
    }

    fn add_column(&mut self, catalog: &Catalog, table: &Relation, column: &Column) {
        self.magnitude = self.magnitude.min(magnitude_of_type(column.type_oid, column.modifier));
        for kind in domains(catalog, column.type_oid) {
            if let UserTypeKind::Domain { base, modifier, checks, .. } = kind {
                self.magnitude = self.magnitude.min(magnitude_of_type(*base, *modifier));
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

    /// Adds the constants with which a check compares `column`, or a domain's `VALUE`.
    fn add_check(&mut self, check: &str, column: &Column) {
        let Some(tree) = Tree::decode(check) else { return };
        let is_column = |node: &Node| {
            if let Node::OwnColumn { field: Some(field), .. } = without_casts(node) {
                return tree.fields.get(*field).is_some_and(|field| field.name == column.name);
            }
            matches!(without_casts(node), Node::Keyword(_))
        };
        let mut conditions = Vec::from_iter(tree.expression());
        while let Some(condition) = conditions.pop() {
            if let Node::And(parts) | Node::Or(parts) = condition {
                conditions.extend(parts);
            } else if let Node::Not(operand) = condition {
                conditions.push(operand);
            } else if let Some(("<" | "<=" | ">" | ">=", left, right)) = binary(condition)
                && (is_column(left) || is_column(right))
            {
                self.bounds.extend(integer(left).or(integer(right)));
            }
        }
    }

    /// The refused values of a sequence that the columns get through `default`, or unchanged.
    fn refused(mut self, default: Option<&Node>) -> Vec<i128> {
        let through = default.and_then(|node| magnitude_at_nextval(node, self.magnitude, 0));
        let magnitude = through.unwrap_or(self.magnitude);
        self.bounds.extend([-magnitude, magnitude]);
        self.bounds
    }
}

fn with_digits(digits: i128) -> i128 {
    10_i128.pow(digits.clamp(0, DIGITS_MAX) as u32)
}

fn magnitude_of_type(type_oid: Oid, modifier: i32) -> i128 {
    match type_oid {
        oid::INT2 => 1 << 15,
        oid::INT4 => 1 << 31,
        oid::FLOAT4 => 1 << f32::MANTISSA_DIGITS,
        oid::FLOAT8 => 1 << f64::MANTISSA_DIGITS,
        oid::NUMERIC if let Some((precision, scale)) = precision_and_scale(modifier) => {
            with_digits((precision - scale).into())
        }
        oid::VARCHAR | oid::BPCHAR if modifier > LENGTH_HEADER => {
            with_digits((modifier - LENGTH_HEADER).into())
        }
        _ => UNLIMITED,
    }
}

/// The magnitude below which `nextval` must stay, so that `node` stays below `magnitude`. `None` if
/// no call of `nextval` is found.
fn magnitude_at_nextval(node: &Node, magnitude: i128, depth: usize) -> Option<i128> {
    let within = |operand: &Node, narrowed: i128| {
        let magnitude = magnitude.min(narrowed);
        (depth < DEPTH_MAX).then(|| magnitude_at_nextval(operand, magnitude, depth + 1))?
    };
    if let Node::Assigned(operand) = node {
        return within(operand, magnitude);
    }
    if let Node::Cast { operand, ty, .. } = node {
        return within(operand, magnitude_of_type(ty.oid, ty.modifier));
    }
    if let Some((operator, left, right)) = binary(node) {
        let beside = |other: &Node| match (operator, integer(other), text(other)) {
            ("*", Some(factor), _) => magnitude / factor.abs().max(1),
            ("+" | "-", Some(term), _) => magnitude - term.abs(),
            ("||", _, Some(text)) if magnitude < UNLIMITED => {
                magnitude / with_digits(text.chars().count() as i128)
            }
            _ => magnitude,
        };
        if operator == "%" {
            // The remainder does not grow with the sequence.
            return within(left, magnitude).map(|_| UNLIMITED);
        }
        return within(left, beside(right)).or_else(|| within(right, beside(left)));
    }
    let Node::Call(call) = node else { return None };
    let Callee::Builtin { name, .. } = &call.function else { return None };
    let second = call.arguments.get(1).map(|(_, argument)| argument);
    let digits = match name.as_str() {
        "nextval" => return Some(magnitude),
        "lpad" => second.and_then(integer),
        "to_char" => second.and_then(text).map(|format| format.matches(['0', '9']).count() as i128),
        _ => None,
    };
    let narrowed = digits.map_or(magnitude, with_digits);
    call.arguments.iter().find_map(|(_, argument)| within(argument, narrowed))
}

/// The name and the operands of a built-in binary operator.
fn binary(node: &Node) -> Option<(&str, &Node, &Node)> {
    let Node::Operator { operator: Callee::Builtin { name, .. }, left, right } = node else {
        return None;
    };
    Some((name.as_str(), left.as_deref()?, &**right))
}

fn without_casts(mut node: &Node) -> &Node {
    while let Node::Cast { operand, .. } = node {
        node = operand;
    }
    node
}

fn text(node: &Node) -> Option<&str> {
    let Node::Constant { value: Value::Text(text), .. } = without_casts(node) else { return None };
    Some(text)
}

/// The whole part of a numeric constant that a sequence could reach.
fn integer(node: &Node) -> Option<i128> {
    text(node)?.split('.').next()?.parse::<i64>().ok().map(i128::from)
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
