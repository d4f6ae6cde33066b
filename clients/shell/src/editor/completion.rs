//! Tab completion: computes the candidates for the word before the cursor.
//!
//! Names are read over a second connection, because a catalog query in the user's session could
//! take the transaction's snapshot or abort it. So temporary tables and uncommitted DDL are not
//! completed.

use sql_text::{keywords, quote_always, quote_identifier};
use sqlparser::tokenizer::Token;

use super::catalog::{Catalog, Lookup, NameCache};
use super::outline::{Expected, Outline, Reference, Source, output_columns};
use super::tokens::{Lexeme, MAXIMUM_BYTES, tokenize};
use crate::commands;

const STATEMENT_KEYWORDS: &str = "alter analyze begin call close comment commit copy create \
    deallocate declare delete discard do drop execute explain fetch grant insert listen lock merge \
    notify prepare refresh reindex release reset revoke rollback savepoint select set show table \
    truncate unlisten update vacuum values with";
/// The maximum number of table references whose columns are offered. Each reference may need a
/// lookup on the server.
const MAXIMUM_REFERENCES: usize = 16;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Candidate {
    pub(super) text: String,
    pub(super) ends_with_space: bool,
}

pub(super) struct Completion {
    /// A candidate replaces the text from this offset to the cursor.
    pub(super) start: usize,
    pub(super) candidates: Vec<Candidate>,
}

/// Computes the Tab completions at the cursor. `before` and `after` are the text on either side of
/// it.
pub(super) fn complete<C: Catalog>(
    before: &str,
    after: &str,
    names: &mut NameCache<C>,
) -> Completion {
    if before.len() + after.len() > MAXIMUM_BYTES {
        return Completion { start: before.len(), candidates: Vec::new() };
    }
    let command = before.trim_start();
    let start = match command.starts_with('\\') && !command.contains(char::is_whitespace) {
        true => before.len() - command.len(),
        false => word_start(before),
    };
    let mut collector = Collector { typed: &before[start..], names, candidates: Vec::new() };
    if command.starts_with('\\') {
        collector.add_for_command(before[..start].trim());
    } else {
        // Replace the word at the cursor with `_`, so that it is tokenized as an identifier even if
        // it is empty, a keyword or an unclosed quote.
        let text = format!("{}_{}", &before[..start], after.trim_start_matches(is_word_part));
        let lexemes = tokenize(&text).lexemes;
        let statements = lexemes.split(|lexeme| lexeme.token == Token::SemiColon);
        for statement in statements {
            // If the cursor is in a string or a comment, no token starts at `start`, and nothing is
            // offered.
            if let Some(cursor) = statement.iter().position(|one| one.range.start == start) {
                collector.add_for_statement(statement, cursor);
            }
        }
    }
    // Sort, because reedline computes the common prefix correctly only if each candidate comes
    // before the longer candidates that start with it.
    let mut candidates = collector.candidates;
    candidates.sort();
    candidates.dedup_by(|next, kept| next.text == kept.text);
    Completion { start, candidates }
}

fn is_word_part(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '$') || !character.is_ascii()
}

/// The offset of the identifier that ends at the cursor, or of its opening quote.
fn word_start(before: &str) -> usize {
    let untokenized = tokenize(before).end;
    if before[untokenized..].starts_with('"') {
        return untokenized;
    }
    before.trim_end_matches(is_word_part).len()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NameKind {
    Schema,
    Relation,
    Column,
    Function,
}

struct Collector<'a, C> {
    /// The part of the current word that precedes the cursor, including its opening quote if it has
    /// one.
    typed: &'a str,
    names: &'a mut NameCache<C>,
    candidates: Vec<Candidate>,
}

impl<C: Catalog> Collector<'_, C> {
    /// Adds the completion candidates for a backslash command. `preceding` is the command and any
    /// part of its argument before the current word.
    fn add_for_command(&mut self, preceding: &str) {
        let (command, argument) =
            preceding.split_once(char::is_whitespace).unwrap_or((preceding, ""));
        match command.trim_end_matches('+') {
            "" => {
                let matching = commands::names().filter(|name| name.starts_with(self.typed));
                let candidate =
                    |name: &str| Candidate { text: name.to_owned(), ends_with_space: true };
                self.candidates.extend(matching.map(candidate));
            }
            "\\d" | "\\dt" | "\\dv" => {
                self.add_relations(tokenize(argument).lexemes.first().and_then(Lexeme::name));
            }
            "\\dn" => {
                let schemas = self.names.get(Lookup::Schemas);
                self.add_names(schemas, NameKind::Relation);
            }
            _ => {}
        }
    }

    fn add_for_statement(&mut self, statement: &[Lexeme], cursor: usize) {
        let (mut first, mut qualifiers) = (cursor, Vec::new());
        while first >= 2 && statement[first - 1].token == Token::Period {
            first -= 2;
            qualifiers.insert(0, statement[first].name().unwrap_or_default());
        }
        let outline = Outline::of(statement);
        let scope = Scope { statement, outline: &outline, cursor };
        match (outline.expected(first), qualifiers.pop()) {
            (Expected::Table, None) => {
                let ctes = outline.ctes.iter().filter_map(|cte| cte.visible_name.clone());
                self.add_names(ctes, NameKind::Relation);
                self.add_relations(None);
            }
            (Expected::Table, schema) => self.add_relations(schema),
            (_, Some(qualifier)) => self.add_qualified(&scope, qualifiers.pop(), qualifier),
            (Expected::Statement, None) => self.add_keywords(STATEMENT_KEYWORDS.split(' ')),
            (Expected::Expression, None) => self.add_for_expression(&scope),
            (Expected::Keyword, None) if self.typed.is_empty() => {}
            (Expected::Keyword, None) => self.add_keywords(keywords::all().map(|one| one.word)),
        }
    }

    /// Adds the completion candidates for a position in an expression. Functions, keywords and
    /// schemas are offered only if the user has typed a prefix that matches no column or alias,
    /// because there are thousands of functions and keywords.
    fn add_for_expression(&mut self, scope: &Scope<'_>) {
        for reference in scope.references().take(MAXIMUM_REFERENCES) {
            let columns = scope.columns(reference, self.names);
            self.add_names(columns, NameKind::Column);
            if !self.typed.is_empty() {
                self.add_names(reference.visible_name.clone(), NameKind::Column);
            }
        }
        if self.candidates.is_empty() && !self.typed.is_empty() {
            self.add_lookup(Lookup::Functions { schema: None }, NameKind::Function);
            self.add_lookup(Lookup::Schemas, NameKind::Schema);
            self.add_keywords(keywords::all().map(|keyword| keyword.word));
        }
    }

    /// Adds the completion candidates that can follow `alias.`, `schema.table.` or `schema.` in an
    /// expression.
    fn add_qualified(&mut self, scope: &Scope<'_>, schema: Option<String>, qualifier: String) {
        let reference =
            scope.references().find(|one| one.visible_name.as_ref() == Some(&qualifier));
        if schema.is_some() {
            self.add_lookup(Lookup::Columns { schema, relation: qualifier }, NameKind::Column);
        } else if let Some(reference) = reference {
            let columns = scope.columns(reference, self.names);
            self.add_names(columns, NameKind::Column);
        } else if self.names.get(Lookup::Schemas).contains(&qualifier) {
            self.add_lookup(Lookup::Functions { schema: Some(qualifier) }, NameKind::Function);
        } else {
            // Treat the qualifier as a table name, because the FROM clause may not have been typed
            // yet.
            self.add_lookup(Lookup::Columns { schema, relation: qualifier }, NameKind::Column);
        }
    }

    fn add_relations(&mut self, schema: Option<String>) {
        if schema.is_none() {
            self.add_lookup(Lookup::Schemas, NameKind::Schema);
        }
        self.add_lookup(Lookup::Relations { schema }, NameKind::Relation);
    }

    /// Adds the names that the catalog returns for `lookup`. A system object is offered only if the
    /// user has typed the prefix `pg` or has named the object's schema.
    fn add_lookup(&mut self, lookup: Lookup, kind: NameKind) {
        let is_unqualified = matches!(
            lookup,
            Lookup::Schemas
                | Lookup::Relations { schema: None }
                | Lookup::Functions { schema: None }
        );
        let mut names = self.names.get(lookup);
        if is_unqualified && self.typed.trim_start_matches('"').len() < "pg".len() {
            names.retain(|name| !name.starts_with("pg_"));
        }
        self.add_names(names, kind);
    }

    /// Adds the `names` that start with the typed text as candidates. The match ignores case unless
    /// the typed text starts with a double quote.
    fn add_names(&mut self, names: impl IntoIterator<Item = String>, kind: NameKind) {
        let quoted = self.typed.strip_prefix('"').map(|typed| typed.replace("\"\"", "\""));
        let folded = self.typed.to_lowercase();
        // Skip names that contain control characters, because the terminal would interpret them.
        for name in names.into_iter().filter(|name| !name.contains(char::is_control)) {
            let mut text = match &quoted {
                Some(typed) if name.starts_with(typed.as_str()) => quote_always(&name),
                Some(_) => continue,
                None if !name.to_lowercase().starts_with(&folded) => continue,
                // Do not quote a function name that is also a keyword, such as `left`. A call needs
                // no quotes.
                None if kind == NameKind::Function && keywords::find(&name).is_some() => name,
                None => quote_identifier(&name),
            };
            match kind {
                NameKind::Schema => text.push('.'),
                NameKind::Function => text.push('('),
                NameKind::Relation | NameKind::Column => {}
            }
            self.candidates.push(Candidate { text, ends_with_space: kind == NameKind::Relation });
        }
    }

    /// Keywords are completed in upper case, unless a lower-case letter has been typed.
    fn add_keywords(&mut self, words: impl Iterator<Item = &'static str>) {
        let folded = self.typed.to_ascii_lowercase();
        let is_lower_case = self.typed.contains(char::is_lowercase);
        for word in words.filter(|word| word.starts_with(&folded)) {
            let text = if is_lower_case { word.to_owned() } else { word.to_ascii_uppercase() };
            self.candidates.push(Candidate { text, ends_with_space: true });
        }
    }
}

/// The table references that are visible at the cursor.
struct Scope<'a> {
    statement: &'a [Lexeme],
    outline: &'a Outline,
    cursor: usize,
}

impl Scope<'_> {
    /// The table references in scope, except a subquery that contains the cursor: a subquery cannot
    /// refer to its own output.
    fn references(&self) -> impl Iterator<Item = &Reference> {
        self.outline.in_scope(self.cursor).filter(|reference| {
            !matches!(&reference.source, Source::Subquery(tokens) if tokens.contains(&self.cursor))
        })
    }

    fn columns<C: Catalog>(&self, reference: &Reference, names: &mut NameCache<C>) -> Vec<String> {
        let own = match &reference.source {
            Source::Relation { schema, name } => {
                let mut ctes = self.outline.ctes.iter().filter(|_| schema.is_none());
                match ctes.find(|cte| cte.visible_name.as_ref() == Some(name)) {
                    Some(cte) => self.columns(cte, names),
                    None => names
                        .get(Lookup::Columns { schema: schema.clone(), relation: name.clone() }),
                }
            }
            Source::Subquery(tokens) => output_columns(&self.statement[tokens.clone()]),
            Source::Function => Vec::new(),
        };
        // The aliases in `AS t (a, b)` rename the leading columns; the later columns keep their
        // names.
        let aliases = &reference.column_aliases;
        aliases.iter().cloned().chain(own.into_iter().skip(aliases.len())).collect()
    }
}

#[cfg(test)]
mod tests;
