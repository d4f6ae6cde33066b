//! Bound definitions: how the catalog stores views, defaults, checks, policies and other
//! expressions.
//!
//! The planner's binder turns each into a [`Tree`] once, at DDL time. A descriptor holds it in a
//! string:
//!
//! ```text
//! /*bound:1:LENGTH:TREE*/SQL
//! ```
//!
//! `TREE` is the definition (postcard, base64). The planner gets it through [`expression`],
//! [`query`] and [`statements`]. `SQL` is the deparsed form of what these return, and has `LENGTH`
//! bytes. The names in `SQL` can be outdated. A string without the comment is *unbound*. See
//! `docs/internals/decisions/bound-definitions.md`.
//!
//! | what | stored as |
//! | --- | --- |
//! | relation, user-defined type, function or operator | OID |
//! | column of a FROM item | range and attribute number |
//! | column of the owning table, field of a composite | name, updated on rename; partitions share the tree but not column numbers |
//! | built-in function or operator | name, with exactly typed arguments; built-in OIDs may change |
//! | constant | type and canonical text; sort position for an enum label; OID for `regclass` and the like |
//!
//! New syntax needs a variant of the tree, its builder in `planner::bind::stored`, its lowering and
//! its printer here, and a line in `sql/ddl/tests/ddl/lowering/corpus.sql`. A new descriptor field
//! with an expression goes in `sites`; renames, dependencies and migration then follow. If the
//! results of a built-in function change, mark the indexes that call it: see
//! `ddl::stored::indexes`, whose `has_changed` covers only those stored as text.

mod aliases;
mod call_syntax;
mod constants;
mod definition_syntax;
mod index_builds;
mod lower;
mod origins;
mod print;
mod sites;
mod text_bodies;
pub mod tree;

use std::collections::{BTreeSet, HashMap};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use types::{Oid, SqlError, SqlResult, sqlstate};

pub use call_syntax::looks_like_call;
pub use definition_syntax::{expression, portable_expression, query, statements};
pub use index_builds::{ICU_VERSION, IndexBuild, unicode_version};
pub use lower::builtin_type_name;
pub use print::{Printer, Style};
pub use sites::{Owner, Site, Stored, Usage, all_stored, stored_in, stored_in_relation, texts_mut};
pub use text_bodies::{has_text_body, text_body_path, text_body_trusts};
pub use tree::{Reference, Tree};

use crate::user_values::composite_fields;
use crate::{Catalog, Descriptor, Relation};
use lower::{Lowering, Naming};
use tree::{Node, Root};

const PREFIX: &str = "/*bound:1:";

/// Parses the stored definition at the start of `text`. Returns its encoded bound tree, its SQL,
/// and the text that follows it.
fn split(text: &str) -> Option<(&str, &str, &str)> {
    let (length, rest) = text.strip_prefix(PREFIX)?.split_once(':')?;
    let (tree, rest) = rest.split_once('*')?;
    let (sql, rest) = rest.strip_prefix('/')?.split_at_checked(length.parse().ok()?)?;
    Some((tree, sql, rest))
}

pub fn is_bound(text: &str) -> bool {
    matches!(split(text), Some((_, _, "")))
}

/// Whether two stored definitions are bound, and differ at most in their SQL.
pub fn have_same_tree(left: &str, right: &str) -> bool {
    split(left).zip(split(right)).is_some_and(|(left, right)| left.0 == right.0)
}

/// Whether a stored expression has [`Reference::InheritedCollations`].
pub fn inherits_collations(text: &str) -> bool {
    Tree::decode(text).is_some_and(|tree| tree.references.contains(&Reference::InheritedCollations))
}

/// Adds or removes [`Reference::InheritedCollations`]. An unbound expression stays as it is.
pub fn set_inherits_collations(text: &mut String, inherits: bool) {
    let Some(mut tree) = Tree::decode(text) else { return };
    tree.references.remove(&Reference::InheritedCollations);
    tree.references.extend(inherits.then_some(Reference::InheritedCollations));
    *text = tree.with_sql(sql(text));
}

/// Every user-defined OID in the tree of a stored definition, and perhaps other numbers. `None` if
/// the definition has no tree.
///
/// The encoded tree is searched for varints of three to five bytes. Decoding it would be slower,
/// and its recursion could make a catalog fail to load because of one deep or damaged tree.
pub(crate) fn possible_oids(text: &str) -> Option<Vec<Oid>> {
    let (tree, _, "") = split(text)? else { return None };
    let bytes = URL_SAFE_NO_PAD.decode(tree).ok()?;
    let starts = (0..bytes.len()).filter(|start| bytes[*start] > 0x7F);
    let numbers = starts.filter_map(|start| postcard::from_bytes::<Oid>(&bytes[start..]).ok());
    Some(numbers.filter(|number| *number >= types::oid::FIRST_USER_OID).collect())
}

/// The SQL of a stored definition. In a bound one, objects may have their former names.
pub fn sql(text: &str) -> &str {
    match split(text) {
        Some((_, sql, "")) => sql,
        _ => text,
    }
}

/// Splits a comma-separated list of stored expressions, such as `pg_index.indexprs`, into the
/// expressions.
pub fn split_list(mut text: &str) -> Vec<String> {
    let mut members = Vec::new();
    while let Some((_, _, rest)) = split(text)
        && let Some(next) = rest.strip_prefix(", ")
    {
        members.push(text[..text.len() - rest.len()].to_owned());
        text = next;
    }
    if !is_bound(text)
        && let Ok(syntax::ast::Expr::Row { fields, .. }) =
            syntax::parse_expression(&format!("ROW({text})"))
    {
        members.extend(fields.iter().map(ToString::to_string));
    } else {
        members.push(text.to_owned());
    }
    members
}

/// The text with which error messages show a stored index or partition key expression.
pub fn key_label(text: &str) -> String {
    if let Some(tree) = Tree::decode(text) {
        return tree.label;
    }
    match syntax::parse_expression(text) {
        Ok(call @ syntax::ast::Expr::Function(_)) => call.to_string(),
        Ok(other) => format!("({other})"),
        Err(_) => format!("({text})"),
    }
}

/// Replaces the OIDs in a descriptor's stored trees according to `new`, when a database is copied.
/// `catalog` must already hold the renumbered descriptors.
pub fn renumber(
    descriptor: &mut Descriptor,
    new: &HashMap<Oid, Oid>,
    catalog: &Catalog,
) -> SqlResult<()> {
    for (stored, text) in stored_in(catalog, descriptor.oid()).iter().zip(texts_mut(descriptor)) {
        if let Some(tree) = Tree::decode(text) {
            let tree = crate::renumber::renumbered(&tree, new);
            *text = tree.encode(catalog, stored.owner, stored.usage)?;
        }
    }
    Ok(())
}

impl Tree {
    /// Decodes the tree in a stored definition. Returns `None` if the text is plain SQL without a
    /// valid tree.
    pub fn decode(text: &str) -> Option<Tree> {
        let (tree, _, "") = split(text)? else { return None };
        postcard::from_bytes(&URL_SAFE_NO_PAD.decode(tree).ok()?).ok()
    }

    /// Encodes the tree and its SQL as the string that a descriptor stores.
    pub fn encode(
        mut self,
        catalog: &Catalog,
        owner: Owner<'_>,
        usage: Usage,
    ) -> SqlResult<String> {
        if matches!(usage, Usage::IndexKey | Usage::PartitionKey) {
            let label = Printer::new(&self, catalog, owner, Style::Message).key_expression();
            self.label = label.unwrap_or_default();
        }
        Ok(self.with_sql(&self.to_sql(catalog, owner, Naming::Pinned)?))
    }

    fn with_sql(&self, sql: &str) -> String {
        let tree = URL_SAFE_NO_PAD.encode(postcard::to_vec(self).expect("trees serialize"));
        format!("{PREFIX}{}:{tree}*/{sql}", sql.len())
    }

    /// The definition as plain SQL without a bound tree.
    pub fn to_portable_sql(&self, catalog: &Catalog, owner: Owner<'_>) -> SqlResult<String> {
        self.to_sql(catalog, owner, Naming::Portable)
    }

    fn to_sql(&self, catalog: &Catalog, owner: Owner<'_>, naming: Naming) -> SqlResult<String> {
        Lowering::new(self, catalog, owner, naming).sql().ok_or_else(|| {
            let message = "a stored definition refers to an object that does not exist";
            SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
        })
    }

    pub fn expression(&self) -> Option<&Node> {
        match &self.root {
            Root::Expression(node) => Some(node),
            Root::Queries(_) => None,
        }
    }

    /// The names of the columns that the expression reads from the table it belongs to, in order of
    /// first use.
    pub fn own_columns(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().filter(|field| field.composite == 0).map(|field| field.name.as_str())
    }

    /// The objects that the stored expression or query depends on. A table's column and a composite
    /// type's field are both returned as a `Reference::Column`. For a field of a standalone
    /// composite type, the reference holds the type's OID in place of a table's OID.
    pub fn dependencies(&self, catalog: &Catalog, owner: Option<&Relation>) -> BTreeSet<Reference> {
        let resolve = |reference: &Reference| {
            let Reference::Field(field) = reference else { return Some(*reference) };
            let field = self.fields.get(*field)?;
            let table = match field.composite {
                0 => owner,
                composite => catalog.relation_of_row_type(composite).map(|table| &**table),
            };
            if let Some(table) = table {
                return Some(Reference::Column(table.oid, table.column(&field.name)?.number));
            }
            let mut fields = composite_fields(catalog, field.composite)?.into_iter().zip(1..);
            let (_, number) = fields.find(|(known, _)| known.0 == field.name)?;
            Some(Reference::Column(field.composite, number))
        };
        self.references.iter().filter_map(resolve).collect()
    }

    /// Updates the tree for the columns and composite type attributes that were renamed between the
    /// catalogs `before` and `after`.
    pub fn rename_fields(&mut self, own_type: Oid, before: &Catalog, after: &Catalog) {
        for field in &mut self.fields {
            let composite = if field.composite == 0 { own_type } else { field.composite };
            if let Some(old) = composite_fields(before, composite)
                && let Some(new) = composite_fields(after, composite)
                && let Some((_, new)) = old.iter().zip(new).find(|(old, _)| old.0 == field.name)
            {
                field.name = new.0;
            }
        }
    }
}
