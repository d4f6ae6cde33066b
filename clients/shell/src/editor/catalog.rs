//! Fetches and caches the names that completion offers.
//!
//! Each lookup uses a short-lived connection of its own. It therefore cannot take a snapshot in the
//! user's transaction or abort it, and it can be abandoned after a timeout. In exchange, it sees
//! neither temporary tables nor uncommitted DDL.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use pg_client::{Message, frontend};
use sql_text::quote_literal;
use tokio::runtime::Handle;

use crate::connection::ConnectOptions;
use crate::session::ShellSession;
use crate::splitter::leading_words;

/// The time limit for one catalog query of Tab completion. The editor is blocked while the query
/// runs.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long cached catalog names stay valid. Completion may miss the DDL of other sessions for up
/// to this long.
const MAXIMUM_AGE: Duration = Duration::from_secs(60);
/// After a catalog lookup for completion has failed, no further lookups are made for this long.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

/// A request for names from the server's catalog, for completion. A `schema` of `None` means the
/// search path.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lookup {
    Schemas,
    Relations { schema: Option<String> },
    Functions { schema: Option<String> },
    Columns { schema: Option<String>, relation: String },
}

impl Lookup {
    fn query(&self) -> String {
        const RELATIONS: &str =
            "pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace";
        const IS_VISIBLE: &str = "pg_catalog.pg_table_is_visible(c.oid)";
        let within = |schema: &Option<String>, is_visible: &str| match schema {
            Some(schema) => format!("n.nspname = {}", quote_literal(schema)),
            None => is_visible.to_owned(),
        };
        match self {
            Lookup::Schemas => "select nspname from pg_catalog.pg_namespace".to_owned(),
            Lookup::Relations { schema } => format!(
                "select c.relname from {RELATIONS} \
                 where c.relkind in ('r', 'p', 'v', 'm', 'f') and {}",
                within(schema, IS_VISIBLE)
            ),
            Lookup::Functions { schema } => format!(
                "select distinct p.proname from pg_catalog.pg_proc p \
                 join pg_catalog.pg_namespace n on n.oid = p.pronamespace where {}",
                within(schema, "n.nspname = any (pg_catalog.current_schemas(true))")
            ),
            Lookup::Columns { schema, relation } => format!(
                "select a.attname from {RELATIONS} \
                 join pg_catalog.pg_attribute a on a.attrelid = c.oid \
                 where c.relname = {} and {} and a.attnum > 0 and not a.attisdropped \
                 order by a.attnum",
                quote_literal(relation),
                within(schema, IS_VISIBLE)
            ),
        }
    }
}

pub(super) trait Catalog {
    /// Fetches the names for `lookup`. Returns `None` if the lookup failed.
    fn fetch(&mut self, lookup: &Lookup) -> Option<Vec<String>>;
}

pub(super) struct NameCache<C> {
    catalog: C,
    entries: HashMap<Lookup, (Instant, Vec<String>)>,
    failed_at: Option<Instant>,
}

impl<C: Catalog> NameCache<C> {
    pub(super) fn new(catalog: C) -> Self {
        NameCache { catalog, entries: HashMap::new(), failed_at: None }
    }

    /// Returns the names for `lookup`, fetching them unless they are cached. While the server is
    /// unavailable, returns expired names or none.
    pub(super) fn get(&mut self, lookup: Lookup) -> Vec<String> {
        let is_fresh = self.entries.get(&lookup).is_some_and(|(at, _)| at.elapsed() < MAXIMUM_AGE);
        if !is_fresh && self.failed_at.is_none_or(|at| at.elapsed() >= FAILURE_PAUSE) {
            match self.catalog.fetch(&lookup) {
                Some(names) => drop(self.entries.insert(lookup.clone(), (Instant::now(), names))),
                None => self.failed_at = Some(Instant::now()),
            }
        }
        self.entries.get(&lookup).map(|(_, names)| names.clone()).unwrap_or_default()
    }
}

pub(super) struct ServerCatalog {
    options: ConnectOptions,
    /// The `search_path` of the user's session, if it may differ from a new session's.
    search_path: Option<String>,
    runtime: Handle,
}

impl ServerCatalog {
    pub(super) fn new(options: ConnectOptions, search_path: Option<String>) -> Self {
        ServerCatalog { options, search_path, runtime: Handle::current() }
    }

    async fn query(&self, lookup: &Lookup) -> Option<Vec<String>> {
        let set_path = self.search_path.as_deref().map(|path| {
            format!("select pg_catalog.set_config('search_path', {}, false);", quote_literal(path))
        });
        let request = frontend::query(&(set_path.unwrap_or_default() + &lookup.query())).ok()?;
        let (mut session, _notices) = ShellSession::open(&self.options).await.ok()?;
        session.send(&request).await;
        let mut names = Vec::new();
        loop {
            match session.receive().await.ok()? {
                // The request may hold several statements. Keep only the rows of the last result
                // set.
                Message::RowDescription(_) => names.clear(),
                Message::DataRow(row) => names.extend(row.to_strings().into_iter().flatten()),
                Message::Error(_) => return None,
                Message::ReadyForQuery(_) => break,
                _ => {}
            }
        }
        session.close().await;
        Some(names)
    }
}

impl Catalog for ServerCatalog {
    /// Blocks, so it must run on the editor's thread and not in an async task.
    fn fetch(&mut self, lookup: &Lookup) -> Option<Vec<String>> {
        let limited = async { tokio::time::timeout(LOOKUP_TIMEOUT, self.query(lookup)).await };
        self.runtime.block_on(limited).ok().flatten()
    }
}

/// Whether a statement may create, rename or drop objects, or change the search path.
pub(crate) fn may_change_names(statement: &str) -> bool {
    match leading_words(statement, 1).first().map(String::as_str) {
        Some("select" | "with") => {
            let statement = statement.to_ascii_lowercase();
            statement.contains("into") || statement.contains("set_config")
        }
        Some(
            "insert" | "update" | "delete" | "merge" | "copy" | "table" | "values" | "show"
            | "begin" | "commit" | "rollback" | "fetch",
        ) => false,
        Some(_) | None => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fake catalog that counts its lookups, and fails every lookup of functions.
    struct Counting(u32);

    impl Catalog for Counting {
        fn fetch(&mut self, lookup: &Lookup) -> Option<Vec<String>> {
            self.0 += 1;
            (!matches!(lookup, Lookup::Functions { .. })).then(|| vec!["a".to_owned()])
        }
    }

    /// After a failed query, the cache sends no new ones for a while.
    #[test]
    fn completion_cache_avoids_repeated_catalog_queries() {
        let mut cache = NameCache::new(Counting(0));
        assert_eq!([cache.get(Lookup::Schemas), cache.get(Lookup::Schemas)], [["a"], ["a"]]);
        assert_eq!(cache.catalog.0, 1);
        assert!(cache.get(Lookup::Functions { schema: None }).is_empty());
        assert!(cache.get(Lookup::Relations { schema: None }).is_empty());
        assert_eq!(cache.get(Lookup::Schemas), ["a"]);
        assert_eq!(cache.catalog.0, 2);
    }

    #[test]
    fn completion_catalog_query_escapes_user_typed_names() {
        let lookup = Lookup::Columns { schema: Some("a'b".into()), relation: "c\\'".into() };
        let query = lookup.query();
        assert!(query.contains("= 'a''b'") && query.contains("= E'c\\\\'''"), "{query}");
    }

    #[test]
    fn ddl_and_settings_invalidate_the_completion_cache_but_dml_does_not() {
        for statement in ["/* a */ CREATE table t ()", "set search_path = a", "select 1 INTO t"] {
            assert!(may_change_names(statement), "{statement}");
        }
        for statement in ["select 1", "insert into t values (1)", "begin"] {
            assert!(!may_change_names(statement), "{statement}");
        }
    }
}
