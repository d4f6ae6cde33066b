//! Finds the columns of OLD and NEW that triggers use. The large values of the others are not loaded.
//!
//! A function reaches its rows only through the words `old` and `new` in its own text, because dynamic
//! SQL and other functions cannot see its variables. Any use other than `new.column` or `RETURN new`
//! counts as a use of all columns, for which the functions here return `None`.
//!
//! Loading a value on first use would need a lazy value that every function understands.

use catalog::bound::{Owner, Tree};
use catalog::triggers::{INSTEAD, ROW, Trigger};
use catalog::{Catalog, Relation};
use functions::tables::trigger_rows::SUPPRESS_REDUNDANT_UPDATES;
use syntax::lexer::{TokenKind, tokenize};

/// The positions of the columns that a table's triggers read or assign, for the `events` of `tgtype`.
pub fn of_table(catalog: &Catalog, table: &Relation, events: i16) -> Option<Vec<usize>> {
    let mut used = Vec::new();
    for trigger in table.triggers.iter().filter(|one| one.kind & (events | INSTEAD) != 0) {
        used.extend(of_trigger(catalog, table, trigger)?);
    }
    Some(used)
}

fn of_trigger(catalog: &Catalog, table: &Relation, trigger: &Trigger) -> Option<Vec<usize>> {
    let has_transitions = trigger.old_table.is_some() || trigger.new_table.is_some();
    // The function of a deferred trigger can be replaced before it runs.
    if has_transitions || trigger.deferrable || trigger.kind & INSTEAD != 0 {
        return None;
    }
    if trigger.kind & ROW == 0 {
        return Some(Vec::new());
    }
    let mut used: Vec<usize> = match functions::tables::function(trigger.function) {
        Some(_) if trigger.function == SUPPRESS_REDUNDANT_UPDATES => return None,
        // The other built-in functions take their columns as arguments.
        Some(_) => trigger.arguments.iter().filter_map(|name| position(table, name)).collect(),
        None => of_text(table, &catalog.routine(trigger.function)?.body)?,
    };
    if let Some(condition) = &trigger.when {
        let text =
            Tree::decode(condition)?.to_portable_sql(catalog, Owner::Relation(table)).ok()?;
        used.extend(of_text(table, &text)?);
    }
    Some(used)
}

/// The positions of the columns that the body of a trigger function, or a WHEN condition, uses.
pub fn of_text(table: &Relation, text: &str) -> Option<Vec<usize>> {
    let scanned = tokenize(text);
    // Whether a backslash escapes a quote depends on `standard_conforming_strings`.
    if scanned.error.is_some()
        || text.contains("\\'")
        || scanned.tokens.iter().any(|token| token.kind == TokenKind::Parameter)
    {
        return None;
    }
    let tokens = scanned.tokens.iter();
    let words: Vec<&str> = tokens
        .map(|token| if token.kind == TokenKind::String { "" } else { &*token.text })
        .collect();
    let (mut used, mut left) = (Vec::new(), words.as_slice());
    loop {
        left = match left {
            [] => return Some(used),
            ["return", "old" | "new" | "null", ";", rest @ ..]
            | ["return", "coalesce", "(", "old" | "new", ",", "old" | "new", ")", ";", rest @ ..]
            | ["old" | "new", ".", "tableoid", rest @ ..] => rest,
            ["old" | "new", ".", name, rest @ ..] if !matches!(*name, "*" | "old" | "new") => {
                used.push(position(table, name)?);
                rest
            }
            ["old" | "new" | "return", ..] => return None,
            [_, rest @ ..] => rest,
        };
    }
}

fn position(table: &Relation, name: &str) -> Option<usize> {
    table.column(name).map(|column| column.number as usize - 1)
}
