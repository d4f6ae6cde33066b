//! Finds the values at which the columns that a sequence feeds begin to refuse its ids. A skip stays
//! well before them, so that inserts go on working.
//!
//! | source of a limit | example |
//! | --- | --- |
//! | the column's type | a `bigint` sequence in the default of an `int` or `numeric(6)` column |
//! | the default's expression | `'INV' \|\| lpad(nextval('s')::text, 6, '0')`; `nextval('s') * 100` |
//! | a check of the column or its domain | `CHECK (id < 1000000)`; `CHECK (length(id) <= 8)` |
//! | a generated column | `GENERATED ALWAYS AS (lpad(id::text, 6, '0'))` |
//! | range partitions without a default partition | the end of the last one |
//! | the same on a column that references it, also indirectly | a `smallint` foreign key |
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
#[derive(Default)]
struct Limits {
    /// Every value must be nearer to zero than each of these.
    magnitudes: BTreeSet<i128>,
    /// The bounds of checks and partitions.
    bounds: Vec<i128>,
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
            let is_id = |node: &Node| is_column(&tree, node, column);
            let at_id = |magnitude| magnitude_at(&is_id, expression, magnitude, 0);
            self.magnitudes.extend(own.magnitudes.into_iter().filter_map(at_id));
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
            }
        }
    }

    /// The refused values of a sequence that the columns get through `default`, or unchanged.
    fn refused(mut self, default: Option<&Node>) -> Vec<i128> {
        let is_nextval = |node: &Node| matches!(builtin_call(node), Some(("nextval", _)));
        for magnitude in self.magnitudes {
            let through = default.and_then(|node| magnitude_at(&is_nextval, node, magnitude, 0));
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

/// The magnitude below which an id must stay, so that `node` stays below `magnitude`. `None` if no
/// part of `node` is the id.
fn magnitude_at(
    is_id: &dyn Fn(&Node) -> bool,
    node: &Node,
    magnitude: i128,
    depth: usize,
) -> Option<i128> {
    if is_id(node) {
        return Some(magnitude);
    }
    if depth >= DEPTH_MAX {
        return None;
    }
    let within = |operand: &Node, magnitude| magnitude_at(is_id, operand, magnitude, depth + 1);
    let without_characters = |count: i128| match magnitude < UNLIMITED {
        true => magnitude / with_digits(count),
        false => magnitude,
    };
    if let Node::Assigned(operand) = node {
        return within(operand, magnitude);
    }
    if let Node::Cast { operand, ty, .. } = node {
        return within(operand, magnitude.min(magnitude_of_type(ty.oid, ty.modifier)));
    }
    if let Some((operator, left, right)) = binary(node) {
        if operator == "%" {
            // The remainder does not grow with the id.
            return within(left, UNLIMITED);
        }
        let beside = |other: &Node| match (operator, integer(other)) {
            ("*", Some(factor)) => magnitude / factor.abs().max(1),
            ("/", Some(divisor)) => magnitude.saturating_mul(divisor.abs()).min(UNLIMITED),
            ("+" | "-", Some(term)) => magnitude - term.abs(),
            ("||", _) => without_characters(width(other, depth)),
            _ => magnitude,
        };
        return within(left, beside(right)).or_else(|| within(right, beside(left)));
    }
    let (name, arguments) = builtin_call(node)?;
    let cut_to = |digits: Option<i128>| magnitude.min(digits.map_or(UNLIMITED, with_digits));
    let second = arguments.get(1).copied();
    let narrowed = match name {
        "lpad" => cut_to(second.and_then(integer)),
        "to_char" => {
            let digits = |format: &str| format.matches(['0', '9']).count() as i128;
            cut_to(second.and_then(text).map(digits))
        }
        // The padding is cut off, so it takes no digits from the id.
        "right" => {
            return within(arguments.first()?, UNLIMITED).map(|_| cut_to(second.and_then(integer)));
        }
        "concat" | "concat_ws" | "format" => {
            let widths = Vec::from_iter(arguments.iter().map(|argument| width(argument, depth)));
            let total: i128 = widths.iter().sum();
            let beside_others = |(argument, own)| within(argument, without_characters(total - own));
            return arguments.into_iter().zip(widths).find_map(beside_others);
        }
        // A hash does not grow with the id.
        "md5" => UNLIMITED,
        _ => magnitude,
    };
    arguments.into_iter().find_map(|argument| within(argument, narrowed))
}

/// The number of characters that `node` is known to add to a text. A placeholder of `format` adds
/// none.
fn width(node: &Node, depth: usize) -> i128 {
    let node = without_casts(node);
    if let Some(text) = text(node) {
        return text.replace("%s", "").chars().count() as i128;
    }
    if let Some(("||", left, right)) = binary(node)
        && depth < DEPTH_MAX
    {
        return width(left, depth + 1) + width(right, depth + 1);
    }
    let Some((name, arguments)) = builtin_call(node) else { return 0 };
    match (name, &arguments[..]) {
        ("to_char", [_, format]) => text(format).map_or(0, |text| text.chars().count() as i128),
        ("lpad" | "rpad" | "left" | "right", [_, length, ..]) => integer(length).unwrap_or(0),
        _ => 0,
    }
}

/// The name and the arguments of a call of a built-in function.
fn builtin_call(node: &Node) -> Option<(&str, Vec<&Node>)> {
    let Node::Call(call) = node else { return None };
    let Callee::Builtin { name, .. } = &call.function else { return None };
    Some((name.as_str(), call.arguments.iter().map(|(_, argument)| argument).collect()))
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
