//! Generates whole statements, each of which has exactly one correct result.
//!
//! SQL does not specify which of several equal values (such as 1.0 and 1.00) represents a group,
//! nor the order of tied rows. So the generated queries convert group keys and ordered results to a
//! canonical form. A query that has LIMIT without WITH TIES selects only its sort keys, so that its
//! result does not depend on which tied rows are kept.

mod conditions;
mod sources;

use std::ops::Range;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::tables::{self, Schema};
use super::types::{Group, Type};

/// The maximum nesting depth of subqueries in a generated statement.
const DEPTH: u32 = 2;
/// A cast that fails unless the row's column `ok` is true; see [`tables`].
const FALLIBLE: &str = "word::int";

pub struct Query {
    pub sql: String,
    pub is_ordered: bool,
}

impl Query {
    /// The SQL to run under the reference plan, which executes a query as written, without
    /// optimizations.
    ///
    /// [`FALLIBLE`] is a cast that fails for some rows. The generator uses it only where a filter
    /// removes those rows, but the reference plan may evaluate the cast before the filter. So this
    /// SQL replaces the cast with the column `number`, which holds its precomputed result.
    pub fn reference_sql(&self) -> String {
        self.sql.replace(FALLIBLE, "number")
    }
}

#[derive(Clone)]
struct Column {
    sql: String,
    group: &'static Group,
    ty: &'static Type,
    /// Whether the column comes from a GROUP BY, DISTINCT or set operation. It then holds any one
    /// of several equal values (such as 1.0 and 1.00), so no expression may tell them apart.
    is_merged: bool,
}

impl Column {
    fn canonical(&self) -> String {
        self.ty.canonical.replace('#', &self.sql)
    }
}

/// A FROM clause, or one of its items.
#[derive(Clone)]
struct Source {
    sql: String,
    /// One integer column from each table or subquery in the FROM clause.
    ids: Vec<String>,
    columns: Vec<Column>,
}

pub struct Generator<'a> {
    schema: &'a Schema,
    random: StdRng,
    aliases: u32,
    /// The types and values of the parameters, if the statement is prepared.
    parameters: Option<Vec<(String, String)>>,
    /// The most recently generated sort key. Reusing it lets the planner omit a sort.
    sort_key: Option<String>,
}

impl<'a> Generator<'a> {
    pub fn new(schema: &'a Schema, random: StdRng) -> Generator<'a> {
        Generator { schema, random, aliases: 0, parameters: None, sort_key: None }
    }

    pub fn query(&mut self) -> Query {
        (self.aliases, self.sort_key) = (0, None);
        self.parameters = self.chance(15).then(Vec::new);
        let kind = self.number(0..100);
        let (sql, is_ordered) = match kind {
            0..4 => (self.modification(), false),
            4..28 => (self.search(), false),
            28..40 => (self.equal_columns(), false),
            40..44 => (self.dropped_rows(), false),
            44..54 => (self.grouped(), false),
            54..64 => (self.windowed(), false),
            64..76 => (self.ordered(), true),
            76..80 => (self.with_ties(), false),
            _ => (self.plain(), false),
        };
        let sql = match self.parameters.take().filter(|parameters| !parameters.is_empty()) {
            Some(parameters) => {
                let (types, values): (Vec<String>, Vec<String>) = parameters.into_iter().unzip();
                let (types, values) = (types.join(", "), values.join(", "));
                format!("deallocate all; prepare q ({types}) as {sql}; execute q ({values})")
            }
            None => sql,
        };
        let sql = if kind < 4 { format!("begin; {sql}; rollback") } else { sql };
        Query { sql, is_ordered }
    }

    fn number(&mut self, range: Range<u32>) -> u32 {
        self.random.random_range(range)
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.number(0..100) < percent
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        tables::pick(&mut self.random, choices)
    }

    fn column(&mut self, source: &Source) -> Column {
        source.columns.choose(&mut self.random).expect("a source has a column").clone()
    }

    fn id(&mut self, source: &Source) -> String {
        source.ids.choose(&mut self.random).expect("a source has an id").clone()
    }

    /// Picks a column to sort or group by, usually the same one as last time.
    fn key(&mut self, source: &Source) -> Column {
        let last = source.columns.iter().find(|one| Some(&one.sql) == self.sort_key.as_ref());
        let key = match last {
            Some(last) if self.chance(75) => last.clone(),
            _ => self.column(source),
        };
        self.sort_key = Some(key.sql.clone());
        key
    }

    fn order(&mut self, key: &Column) -> String {
        let direction = self.pick(&["", "", " desc"]);
        format!("{}{direction}{}", key.sql, self.pick(&["", " nulls first", " nulls last"]))
    }

    /// Generates the FROM and WHERE clauses of the statement.
    fn body(&mut self) -> Source {
        let items = self.pick(&[1, 2, 2, 2, 3]);
        let depth = if items == 3 { DEPTH - 1 } else { DEPTH };
        let mut source = self.joined(items, depth, &[]);
        source.sql = source.sql.clone() + &self.filter(&source, depth, &[]);
        source
    }

    fn search(&mut self) -> String {
        let table = self.table();
        let shown = self.column(&table);
        // Prefer a condition on the first column, because most partition keys and indexes begin
        // with it.
        let condition = if self.chance(60) {
            self.comparison(&table.columns[0])
        } else {
            self.condition(&table, 0, &[])
        };
        format!("select {}, {} from {} where {condition}", table.ids[0], shown.sql, table.sql)
    }

    fn modification(&mut self) -> String {
        let table = self.table();
        let condition = self.condition(&table, 1, &[]);
        if self.chance(50) {
            format!("delete from {} where {condition} returning id", table.sql)
        } else {
            format!("update {} set id = id + 100 where {condition} returning id", table.sql)
        }
    }

    /// Generates a join of three or four tables, with equality conditions between most pairs of
    /// them.
    fn equal_columns(&mut self) -> String {
        let count = self.pick(&[3, 3, 3, 3, 4]);
        let tables: Vec<Source> = (0..count).map(|_| self.table()).collect();
        let keys: Vec<&str> = tables
            .iter()
            .map(|table| table.columns[self.pick::<usize>(&[0, 1])].sql.as_str())
            .collect();
        let mut from = tables[0].sql.clone();
        for (place, table) in tables.iter().enumerate().skip(1) {
            let mut terms = vec![format!("{} = {}", keys[place - 1], keys[place])];
            for earlier in &keys[..place - 1] {
                terms.extend(self.chance(80).then(|| format!("{} = {earlier}", keys[place])));
            }
            from += &format!(" join {} on {}", table.sql, terms.join(" and "));
        }
        let ids: Vec<&str> = tables.iter().map(|table| table.ids[0].as_str()).collect();
        format!("select {} from {from}", ids.join(", "))
    }

    /// Generates a query with a cast that fails on some rows. The query's filter removes all of
    /// those rows, so the query must succeed.
    fn dropped_rows(&mut self) -> String {
        let (outer, inner) = (self.table(), self.table());
        let (x, y) = (format!("x{}", self.aliases - 1), format!("x{}", self.aliases));
        let (from, cast) = (&outer.sql, format!("{y}.{FALLIBLE}"));
        let mut wanted = format!("{x}.ok");
        if self.chance(40) {
            wanted += &format!(" and {}", self.condition(&outer, 0, &[]));
        }
        let partners = format!("from {} where {y}.id = {x}.id", inner.sql);
        let computed = format!("select {y}.id, {cast} n from {}", inner.sql);
        let aggregate = self.pick(&["sum", "max", "count"]);
        match self.number(0..7) {
            0 => format!(
                "select {x}.id, (select {aggregate}({cast}) {partners}) from {from} where {wanted}"
            ),
            1 => format!(
                "select {x}.id from {from} where {wanted} and (select {aggregate}({cast}) {partners}) > 1"
            ),
            2 => format!(
                "select {x}.id, (select count(*) {partners} and {cast} > 1) from {from} where {wanted}"
            ),
            3 => format!(
                "select {x}.id from {from} where {wanted} and {x}.id in (select {cast} {partners})"
            ),
            4 => {
                let join = self.pick(&["join", "left join"]);
                format!(
                    "select s.n from {from} {join} ({computed}) s on s.id = {x}.id where {wanted}"
                )
            }
            5 => format!("select {y}.id from {} where {cast} > 1 and {y}.ok", inner.sql),
            _ => format!("select s.id from ({computed} union all select 0, 0) s"),
        }
    }

    fn plain(&mut self) -> String {
        let body = self.body();
        let column = self.column(&body);
        let value = match self.number(0..5) {
            0 | 1 => self.scalar_subquery(1, &body.columns),
            2 => self.condition(&body, 1, &[]),
            _ if column.is_merged => column.canonical(),
            _ => column.sql,
        };
        format!("select {}, {value} from {}", body.ids.join(", "), body.sql)
    }

    fn grouped(&mut self) -> String {
        let body = self.body();
        let (key, other, id) = (self.key(&body), self.column(&body), self.id(&body));
        let (shown, from) = (key.canonical(), &body.sql);
        let mut aggregates = format!("count(*), sum({id}), count(distinct {})", other.sql);
        if other.group.has_extremes {
            let extreme = format!("{}({})", self.pick(&["min", "max"]), other.sql);
            aggregates += &format!(", {}", Column { sql: extreme, ..other.clone() }.canonical());
        }
        match self.number(0..6) {
            0 => format!("select {aggregates} from {from}"),
            1 => format!(
                "select count(*) from (select distinct {}, {} b from {from}) s",
                key.sql, other.sql
            ),
            _ => {
                let sets = self.grouping(&key, &other);
                let rank = format!("rank() over (order by {})", self.order(&key));
                let having = if self.chance(30) {
                    format!(" having {}", self.comparison(&sources::merged(key)))
                } else {
                    String::new()
                };
                format!("select {shown}, {aggregates}, {rank} from {from} group by {sets}{having}")
            }
        }
    }

    fn grouping(&mut self, key: &Column, other: &Column) -> String {
        let (key, other) = (&key.sql, &other.sql);
        match self.number(0..5) {
            0 => format!("rollup ({key}, {other})"),
            1 => format!("grouping sets (({key}), ({other}), ())"),
            _ => format!("{key}, {other}"),
        }
    }

    /// Generates a window function call whose result does not depend on the order of tied rows.
    fn window(&mut self, source: &Source) -> String {
        let sum = format!("sum({})", self.id(source));
        let function = self.pick(&["rank()", "dense_rank()", "count(*)", sum.as_str()]);
        let partition = if self.chance(25) {
            format!("partition by {} ", self.column(source).sql)
        } else {
            String::new()
        };
        let key = self.key(source);
        format!("{function} over ({partition}order by {})", self.order(&key))
    }

    fn windowed(&mut self) -> String {
        let body = self.body();
        let (first, second) = (self.window(&body), self.window(&body));
        format!("select {}, {first}, {second} from {}", body.ids.join(", "), body.sql)
    }

    fn ordered(&mut self) -> String {
        let body = self.body();
        let mut keys = vec![self.key(&body)];
        keys.extend(self.chance(30).then(|| self.column(&body)));
        let order: Vec<String> = keys.iter().map(|key| self.order(key)).collect();
        let mut shown: Vec<String> = keys.iter().map(Column::canonical).collect();
        if self.chance(30) {
            shown.push(format!("rank() over (order by {})", self.order(&keys[0])));
        }
        let limit = self.pick(&["", "", " limit 1", " limit 4", " limit 3 offset 2", " offset 3"]);
        format!(
            "select {} from {} order by {}{limit}",
            shown.join(", "),
            body.sql,
            order.join(", ")
        )
    }

    fn with_ties(&mut self) -> String {
        let body = self.body();
        format!("select {} from {}{}", body.ids.join(", "), body.sql, self.first_rows(&body))
    }

    fn first_rows(&mut self, source: &Source) -> String {
        let key = self.key(source);
        format!(" order by {} fetch first {} rows with ties", self.order(&key), self.number(1..5))
    }
}
