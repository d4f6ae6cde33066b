//! Completion against a fixed catalog. `|` marks the cursor.

use super::*;

struct Shop;

impl Catalog for Shop {
    fn fetch(&mut self, lookup: &Lookup) -> Option<Vec<String>> {
        let names = match lookup {
            Lookup::Schemas => "public,sales,pg_catalog",
            Lookup::Relations { schema: None } => "orders,Order Lines,user,pg_class,o\x1b[2J",
            Lookup::Relations { schema: Some(_) } => "leads",
            Lookup::Functions { schema: None } => "lower,left",
            Lookup::Functions { schema: Some(_) } => "forecast",
            Lookup::Columns { schema, relation } => match (schema.as_deref(), relation.as_str()) {
                (None, "orders") => "id,total",
                (None, "Order Lines") => "order,Item",
                (Some("sales"), "leads") => "email",
                _ => "",
            },
        };
        Some(names.split_terminator(',').map(str::to_owned).collect())
    }
}

struct Unreachable;

impl Catalog for Unreachable {
    fn fetch(&mut self, lookup: &Lookup) -> Option<Vec<String>> {
        panic!("unexpected lookup: {lookup:?}")
    }
}

fn offered(catalog: impl Catalog, line: &str) -> String {
    let (before, after) = line.split_once('|').expect("a cursor");
    let found = complete(before, after, &mut NameCache::new(catalog)).candidates;
    found.into_iter().map(|candidate| candidate.text).collect::<Vec<_>>().join(" ")
}

fn check(cases: &[(&str, &str)]) {
    for (line, expected) in cases {
        assert_eq!(offered(Shop, line), *expected, "{line}");
    }
}

#[test]
fn keywords_and_commands_complete_without_a_lookup() {
    for (line, expected) in [
        ("sel|", "select"),
        ("select 1; SEL|", "SELECT"),
        ("explain upd|", "update"),
        ("select * from orders wher|", "where"),
        ("select * fro|", "from"),
        ("\\ti|", "\\timing"),
        ("\\co|", "\\conninfo"),
    ] {
        assert_eq!(offered(Unreachable, line), expected, "{line}");
    }
}

#[test]
fn tables_and_schemas_complete_where_a_table_is_expected() {
    check(&[
        ("select * from |", "\"Order Lines\" \"user\" orders public. sales."),
        ("select * from pg_cl|", "pg_class"),
        ("select * from orders o join sales.|", "leads"),
        ("select * from orders o join x on true, sa|", "sales."),
        ("insert into orders|", "orders"),
        ("update only us|", "\"user\""),
        ("delete from orders using us|", "\"user\""),
        ("drop table if exists us|", "\"user\""),
        ("with recent as (select 1) select * from rec|", "recent"),
        ("\\d sales.l|", "leads"),
    ]);
}

#[test]
fn columns_complete_from_the_tables_in_scope() {
    check(&[
        ("select | from orders", "id total"),
        ("select o.| from orders as o, sales.leads l", "id total"),
        ("select * from orders o join sales.leads l on l.|", "email"),
        ("select * from ORDERS where to|", "total"),
        ("select extract(year from to|) from orders", "total"),
        ("select sales.leads.|", "email"),
        ("insert into orders (id, |", "id total"),
        ("update orders o set | where o.id = 1", "id total"),
        ("select * from orders o(key) order by |", "key total"),
    ]);
}

#[test]
fn column_completion_respects_statement_and_subquery_scopes() {
    check(&[
        ("select * from sales.leads; select | from orders", "id total"),
        ("select 1 from sales.leads union select | from orders", "id total"),
        ("select | from orders where exists (select from sales.leads)", "id total"),
        ("select from orders where exists (select from sales.leads where |", "email id total"),
        ("select s.| from (select id, total * 2 as twice from orders) s", "id twice"),
        ("with orders as (select 1 as one) select | from orders", "one"),
        ("with a as (select 1), b(x) as (select 2) select c.| from b c", "x"),
    ]);
}

#[test]
fn completion_offers_functions_if_no_column_matches() {
    check(&[
        ("select lowe| from orders", "lower("),
        ("select lef|", "left left("),
        ("select sales.f|", "forecast("),
    ]);
}

#[test]
fn names_are_quoted_where_needed() {
    check(&[
        ("select * from ord|", "\"Order Lines\" orders"),
        ("select * from \"Order L|", "\"Order Lines\""),
        ("select * from \"ord|", "\"orders\""),
        ("select l.| from \"Order Lines\" l", "\"Item\" \"order\""),
    ]);
    assert_eq!(complete("table \"Order L", "", &mut NameCache::new(Shop)).start, 6);
}

#[test]
fn nothing_completes_in_strings_and_comments() {
    check(&[("select 'from ord|", ""), ("select 'sel|'", ""), ("-- sel|", ""), ("/* sel|", "")]);
}

#[test]
fn completion_survives_any_cursor_position_and_deep_nesting() {
    let text =
        "with \"é\"(a as (select (1 from) select .. a.b.c.d, 'ü' from ((t as, f( x) ; ). \\d";
    for (at, _) in text.char_indices() {
        for after in [&text[at..], ""] {
            assert!(complete(&text[..at], after, &mut NameCache::new(Shop)).start <= at);
        }
    }
    for unit in ["(", "f(", "case ", "cast(", "not ", "1 + ", "(select * from "] {
        offered(Shop, &format!("select s.| from (select {}) s", unit.repeat(2_000)));
        offered(Shop, &format!("select | from (select {}", unit.repeat(2_000)));
    }
}
