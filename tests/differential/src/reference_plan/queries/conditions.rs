//! Generates conditions and subqueries for expressions. None of them can raise an error, because
//! the planner may evaluate a condition early, on rows that another condition would remove.

use rand::seq::IndexedRandom;

use super::super::tables::pick_type;
use super::super::types::Type;
use super::{Column, Generator, Source};

impl Generator<'_> {
    pub(super) fn operator(&mut self) -> &'static str {
        self.pick(&["=", "=", "=", "<>", "<", "<=", ">", ">="])
    }

    /// Picks a random column from `among` that `column` can be compared with.
    pub(super) fn partner(&mut self, column: &Column, among: &[Column]) -> Option<Column> {
        let fits = |other: &&Column| std::ptr::eq(other.group, column.group);
        let fitting: Vec<&Column> = among.iter().filter(fits).collect();
        fitting.choose(&mut self.random).copied().cloned()
    }

    /// Generates a WHERE clause, or an empty string. In a subquery, the clause usually refers to an
    /// `outer` column.
    pub(super) fn filter(&mut self, source: &Source, depth: u32, outer: &[Column]) -> String {
        let mut terms = Vec::new();
        let column = self.column(source);
        if let Some(partner) = self.partner(&column, outer)
            && self.chance(75)
        {
            let operator = if self.chance(80) { "=" } else { self.operator() };
            terms.push(format!("{} {operator} {}", column.sql, partner.sql));
        }
        if self.chance(if terms.is_empty() { 55 } else { 25 }) {
            terms.push(self.condition(source, depth, outer));
        }
        if terms.is_empty() { String::new() } else { format!(" where {}", terms.join(" and ")) }
    }

    pub(super) fn condition(&mut self, source: &Source, depth: u32, outer: &[Column]) -> String {
        let [first, second, third] = match self.number(0..10) {
            0..6 => return self.term(source, depth, outer),
            _ => [depth, 0, 0].map(|depth| self.term(source, depth, outer)),
        };
        match self.number(0..7) {
            0 | 1 => format!("({first} and {second})"),
            2 | 3 => format!("({first} or {second})"),
            4 => format!("({second} and {first} or {second} and {third})"),
            5 => format!("(not ({first} and {second}))"),
            _ => {
                format!("(({first}) is {})", self.pick(&["not true", "false", "not false", "null"]))
            }
        }
    }

    fn term(&mut self, source: &Source, depth: u32, outer: &[Column]) -> String {
        let column = self.column(source);
        let visible = [outer, source.columns.as_slice()].concat();
        if depth > 0 && self.chance(45) {
            return self.subquery_test(&column, depth - 1, &visible);
        }
        match self.number(0..12) {
            0 => format!("{} {} {}", self.id(source), self.operator(), self.number(0..8)),
            1 => {
                let (left, right) = (self.id(source), self.number(0..8));
                let (operator, value) = (self.operator(), self.value(&column));
                format!("({}, {left}) {operator} ({value}, {right})", column.sql)
            }
            2 | 3 => {
                let partner = self.partner(&column, &visible).expect("the column itself fits");
                let operator =
                    if self.chance(15) { "is not distinct from" } else { self.operator() };
                format!("({} {operator} {})", self.operand(&column), partner.sql)
            }
            _ => self.comparison(&column),
        }
    }

    /// Generates a comparison of the column with constants or parameters.
    pub(super) fn comparison(&mut self, column: &Column) -> String {
        let (operand, group) = (self.operand(column), column.group);
        let not = self.pick(&["", "", "", "not "]);
        match self.number(0..14) {
            0 => format!("({operand} is {not}null)"),
            1 => format!(
                "({operand} {not}between {} and {})",
                self.value(column),
                self.value(column)
            ),
            2 | 3 => {
                let last = if self.chance(15) { "null".to_owned() } else { self.value(column) };
                format!("{operand} {not}in ({}, {last})", self.value(column))
            }
            4..7 if !column.ty.name.ends_with(']') => {
                let ty = pick_type(&mut self.random, group);
                let elements: Vec<String> =
                    (0..self.pick::<u32>(&[0, 1, 2, 2, 3, 3])).map(|_| self.typed(ty)).collect();
                let test = self.pick(&["= any", "= any", "= any", "<> all", "< any", ">= all"]);
                format!("{operand} {test} (array[{}]::{}[])", elements.join(", "), ty.name)
            }
            7 | 8 if !group.operators.is_empty() && !column.is_merged => {
                let operator = self.pick(group.operators);
                match group.patterns {
                    [] => format!("{operand} {operator} {}", self.typed(column.ty)),
                    patterns => format!("{operand} {operator} '{}'", self.pick(patterns)),
                }
            }
            9 => format!("{} {} {operand}", self.value(column), self.operator()),
            _ => format!("{operand} {} {}", self.operator(), self.value(column)),
        }
    }

    fn operand(&mut self, column: &Column) -> String {
        if column.group.has_total_casts && !column.is_merged && self.chance(12) {
            format!("{}::{}", column.sql, pick_type(&mut self.random, column.group).name)
        } else {
            column.sql.clone()
        }
    }

    /// Generates a value that `column` can be compared with.
    fn value(&mut self, column: &Column) -> String {
        match self.number(0..10) {
            // Do not use an untyped literal for the composite type `pair`, because it would be read
            // as an anonymous record.
            0..3 if column.ty.name != "pair" => format!("'{}'", self.pick(column.ty.values)),
            0..5 => self.typed(column.ty),
            _ => {
                let ty = pick_type(&mut self.random, column.group);
                self.typed(ty)
            }
        }
    }

    fn typed(&mut self, ty: &Type) -> String {
        let constant = if self.chance(3) {
            format!("null::{}", ty.name)
        } else {
            ty.constant(self.pick(ty.values))
        };
        let Some(parameters) = &mut self.parameters else { return constant };
        parameters.push((ty.name.to_owned(), constant));
        format!("${}", parameters.len())
    }

    /// Generates the FROM and WHERE clauses of a subquery.
    fn subquery(&mut self, depth: u32, outer: &[Column]) -> Source {
        let items = self.pick(&[1, 1, 1, 2]);
        let mut source = self.joined(items, depth, outer);
        source.sql = source.sql.clone() + &self.filter(&source, depth, outer);
        source
    }

    fn subquery_test(&mut self, column: &Column, depth: u32, outer: &[Column]) -> String {
        let kind = self.number(0..8);
        if kind == 0 {
            let count = self.scalar_subquery(depth, outer);
            return format!("{count} {} {}", self.operator(), self.number(0..4));
        }
        let is_correlated = kind < 4 || self.chance(40);
        let inner = self.subquery(depth, if is_correlated { outer } else { &[] });
        match self.partner(column, &inner.columns) {
            Some(partner) if kind >= 4 => {
                let test = self.pick(&["in", "in", "in", "not in", "< any", ">= all"]);
                format!("{} {test} (select {} from {})", column.sql, partner.sql, inner.sql)
            }
            _ => format!("{}exists (select from {})", self.pick(&["", "not "]), inner.sql),
        }
    }

    /// Generates a scalar subquery that aggregates an integer column.
    pub(super) fn scalar_subquery(&mut self, depth: u32, outer: &[Column]) -> String {
        let inner = self.subquery(depth, outer);
        let value =
            self.pick(&["count(*)", "sum(#)", "max(#)", "count(#) + 1", "coalesce(min(#), 0)"]);
        format!("(select {} from {})", value.replace('#', &self.id(&inner)), inner.sql)
    }
}
