//! The rows of `pg_rewrite`.
//!
//! `ev_action` has the text format of PostgreSQL's node trees, but only the fields that tools
//! parse: the relations that the view reads, and the origin of each of its columns. PostgREST and
//! postgres-meta find the keys of a view from these.

use std::collections::BTreeSet;

use types::{Datum, Oid, Row};

use crate::bound::Tree;
use crate::descriptor::Relation;
use crate::facts::text;
use crate::scope::{Scope, letter, part_oid};

/// Each view has one rule, `_RETURN`.
pub fn pg_rewrite(scope: &Scope<'_>) -> Vec<Row> {
    scope
        .relations()
        .filter_map(|relation| {
            let view = relation.view.as_ref()?;
            Some(vec![
                Datum::Oid(part_oid(relation.oid, 0)),
                text("_RETURN"),
                Datum::Oid(relation.oid),
                letter('1'),
                letter('O'),
                Datum::Bool(true),
                text("<>"),
                text(&node_tree(relation, &view.query)),
            ])
        })
        .collect()
}

/// The rule's action. An unbound view has no tree, so it lists no relations and no origins.
fn node_tree(view: &Relation, stored: &str) -> String {
    let tree = Tree::decode(stored);
    let ranges = tree.iter().flat_map(|tree| &tree.ranges);
    let read: BTreeSet<Oid> = ranges.map(|range| range.relation).filter(|oid| *oid != 0).collect();
    let tables = list(
        read.iter().map(|oid| format!("{{RANGETBLENTRY :rtekind 0 :relid {oid} :inFromCl true}}")),
    );
    let origins = tree.as_ref().map_or_else(Vec::new, Tree::column_origins);
    let targets = list(view.live_columns().enumerate().map(|(position, column)| {
        let (table, number) = origins.get(position).copied().flatten().unwrap_or((0, 0));
        format!(
            "{{TARGETENTRY :expr <> :resno {} :resname {} :ressortgroupref 0 :resorigtbl {table} \
             :resorigcol {number} :resjunk false}}",
            column.number,
            token(&column.name)
        )
    }));
    format!("({{QUERY :commandType 1 :rtable {tables} :targetList {targets} :stmt_len 0}})")
}

fn list(nodes: impl Iterator<Item = String>) -> String {
    let nodes: Vec<String> = nodes.collect();
    if nodes.is_empty() { "<>".to_owned() } else { format!("({})", nodes.join(" ")) }
}

/// Escapes a name as PostgreSQL does, so that it is read as one token, and not as a number, a
/// string or `<>`.
fn token(name: &str) -> String {
    let mut token = String::with_capacity(name.len());
    if matches!(
        name.as_bytes(),
        [b'<' | b'"' | b'0'..=b'9', ..] | [b'+' | b'-', b'0'..=b'9' | b'.', ..]
    ) {
        token.push('\\');
    }
    for letter in name.chars() {
        if matches!(letter, ' ' | '\n' | '\t' | '(' | ')' | '{' | '}' | '\\') {
            token.push('\\');
        }
        token.push(letter);
    }
    token
}
