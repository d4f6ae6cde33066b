//! Generates FROM clauses: tables, derived tables and joins.
//!
//! The parameter `outer` holds the columns that a FROM item may refer to: those of enclosing
//! queries and, for a LATERAL item, those of earlier items.

use rand::seq::IndexedRandom;

use super::super::tables::COLUMNS;
use super::super::types::CASELESS;
use super::{Column, Generator, Source};

/// Returns `column` as seen in the output of a GROUP BY, DISTINCT or set operation. Such an
/// operation merges values that compare equal, even if they print differently.
pub(super) fn merged(column: Column) -> Column {
    let group = if column.ty.name == "citext" { &CASELESS } else { column.group };
    Column { group, is_merged: true, ..column }
}

impl Generator<'_> {
    fn alias(&mut self) -> String {
        self.aliases += 1;
        format!("x{}", self.aliases)
    }

    pub(super) fn table(&mut self) -> Source {
        let schema = self.schema;
        let table = schema.tables.choose(&mut self.random).expect("a schema has tables");
        let alias = self.alias();
        let columns = COLUMNS.iter().zip(table.types).map(|(name, (group, ty))| Column {
            sql: format!("{alias}.{name}"),
            group,
            ty,
            is_merged: false,
        });
        let (sql, ids) = (format!("{} {alias}", table.name), vec![format!("{alias}.id")]);
        Source { sql, ids, columns: columns.collect() }
    }

    fn item(&mut self, depth: u32, outer: &[Column]) -> Source {
        if depth > 0 && self.chance(30) { self.derived(depth - 1, outer) } else { self.table() }
    }

    pub(super) fn joined(&mut self, items: u32, depth: u32, outer: &[Column]) -> Source {
        let mut left = self.item(depth, outer);
        for _ in 1..items {
            let kind =
                self.pick(&["join", "join", "left join", "left join", "right join", "full join"]);
            let is_lateral = depth > 0 && matches!(kind, "join" | "left join") && self.chance(15);
            let right = if is_lateral {
                self.derived(depth - 1, &[outer, left.columns.as_slice()].concat())
            } else {
                self.item(depth, outer)
            };
            // A FULL JOIN requires an equality as its join condition.
            let operator =
                if kind == "full join" || self.chance(80) { "=" } else { self.operator() };
            let key = self.column(&right);
            let mut on = match self.partner(&key, &left.columns) {
                Some(partner) if self.chance(85) => {
                    format!("{} {operator} {}", partner.sql, key.sql)
                }
                _ => format!("{} {operator} {}", self.id(&left), self.id(&right)),
            };
            left.ids.extend(right.ids);
            left.columns.extend(right.columns);
            if self.chance(25) {
                on += &format!(" and {}", self.condition(&left, 0, outer));
            }
            let lateral = if is_lateral { "lateral " } else { "" };
            left.sql += &format!(" {kind} {lateral}{} on {on}", right.sql);
        }
        left
    }

    /// Generates a subquery for a FROM clause, with the columns `id`, `a` and `b`.
    fn derived(&mut self, depth: u32, outer: &[Column]) -> Source {
        let items = self.pick(&[1, 1, 2]);
        let source = self.joined(items, depth, outer);
        let from = format!("from {}{}", source.sql, self.filter(&source, depth, outer));
        let (key, other, id) = (self.key(&source), self.column(&source), self.id(&source));
        let (a, b) = (&key.sql, &other.sql);
        let plain = format!("select {id} id, {a} a, {b} b");
        let (mut sql, merges) = match self.number(0..11) {
            0 => {
                let fallback = key.ty.constant(self.pick(key.ty.values));
                (format!("select 1 id, coalesce({a}, {fallback}) a, {b} b {from}"), false)
            }
            1 | 2 => (format!("{plain} {from} order by {}, {id}", self.order(&key)), false),
            3 => (format!("{plain} {from}{}", self.first_rows(&source)), false),
            4 | 5 => {
                let sets = self.grouping(&key, &other);
                (format!("select count(*) id, {a} a, {b} b {from} group by {sets}"), true)
            }
            6 => (format!("select distinct 1 id, {a} a, {b} b {from}"), true),
            7 => {
                let order = format!("{}, {}, {id}", self.order(&key), self.order(&other));
                (
                    format!(
                        "select distinct on ({a}) {id} id, {a} a, {b} b {from} order by {order}"
                    ),
                    true,
                )
            }
            8 => (format!("select {} id, {a} a, {b} b {from}", self.window(&source)), false),
            9 => {
                let operator = self.pick(&["union all", "union", "except", "intersect all"]);
                let second = format!("from {}{}", source.sql, self.filter(&source, 0, outer));
                let second = format!("select {id} % 3, {a}, {b} {second}");
                (format!("select {id} % 2 id, {a} a, {b} b {from} {operator} {second}"), true)
            }
            _ => (format!("{plain} {from}"), false),
        };
        if self.chance(10) {
            sql = format!("with w as {}({sql}) select * from w", self.pick(&["", "materialized "]));
        }
        let alias = self.alias();
        self.sort_key = Some(format!("{alias}.a"));
        let output = |(name, column): (&str, Column)| {
            let column = Column { sql: format!("{alias}.{name}"), ..column };
            if merges { merged(column) } else { column }
        };
        let columns = Vec::from([("a", key), ("b", other)].map(output));
        Source { sql: format!("({sql}) {alias}"), ids: vec![format!("{alias}.id")], columns }
    }
}
