//! Copies the values of sequences, which a subscription does not stream.

use std::collections::BTreeMap;

use sql_text::quote_literal;

use crate::database::Side;
use crate::error::Error;
use crate::{Import, inventory};

const SEQUENCES_PER_STATEMENT: usize = 100;

/// The sequences that both databases have.
pub struct Sequences {
    writer: Side,
    /// The arguments of the last `setval` on each sequence; empty before the first.
    copied: BTreeMap<String, String>,
}

impl Sequences {
    pub async fn list(import: &Import<'_>, writer: Side) -> Result<Sequences, Error> {
        let on_source = inventory::names(&import.source, "c.relkind = 'S'").await?;
        let on_target = inventory::names(&import.target, "c.relkind = 'S'").await?;
        let shared = on_source.intersection(&on_target);
        Ok(Sequences { writer, copied: shared.map(|name| (name.clone(), String::new())).collect() })
    }

    /// Sets the sequences that have changed since the last call. A call before the pause leaves only
    /// the busy sequences for the call during it.
    pub async fn copy(&mut self, import: &Import<'_>) -> Result<(), Error> {
        let (from, to) = (import.database(self.writer), import.database(self.writer.other()));
        // `setval` is not transactional, so a node that runs it late must not undo later draws.
        let guard = match self.writer {
            Side::Source => " FROM quorate_import.state WHERE writer = 'source'",
            Side::Target => "",
        };
        let names: Vec<String> = self.copied.keys().cloned().collect();
        for names in names.chunks(SEQUENCES_PER_STATEMENT) {
            let reads = names.iter().map(|name| {
                format!(
                    "SELECT {}, last_value || ', ' || is_called FROM {name}",
                    quote_literal(name)
                )
            });
            let mut calls = Vec::new();
            for [name, value] in from.rows(&reads.collect::<Vec<_>>().join(" UNION ALL ")).await? {
                if self.copied.get(&name) != Some(&value) {
                    calls.push(format!("setval({}, {value})", quote_literal(&name)));
                    self.copied.insert(name, value);
                }
            }
            if !calls.is_empty() {
                to.execute(&format!("SELECT {}{guard}", calls.join(", "))).await?;
            }
        }
        Ok(())
    }
}
