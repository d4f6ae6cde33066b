//! Definitions as SQL text: `pg_get_indexdef`, `pg_get_constraintdef`, `pg_get_viewdef`,
//! `pg_get_expr`.

use std::collections::BTreeSet;

use types::Oid;

use crate::bound::{self, Owner, Printer, Reference, Stored, Style, Tree, Usage};
use crate::descriptor::{
    AttributeNumber, Constraint, ConstraintKind, Exclusion, ForeignKey, Index, IndexColumn,
    IndexKey, ReferentialAction, Relation,
};
use crate::names::quote_identifier;
use crate::objects;
use crate::pg_catalog::classes::{default_operator_class, index_attributes};
use crate::scope::Scope;

/// An expression over a relation's columns, as `pg_get_expr` shows it. Unless `pretty`, each
/// operation is in parentheses.
pub fn expression(
    scope: &Scope<'_>,
    relation: Option<&Relation>,
    sql: &str,
    pretty: bool,
) -> String {
    shown(scope, relation.map_or(Owner::None, Owner::Relation), Usage::Expression, sql, pretty)
}

/// A trigger's WHEN condition, over OLD and NEW.
pub fn trigger_condition(
    scope: &Scope<'_>,
    relation: &Relation,
    sql: &str,
    pretty: bool,
) -> String {
    shown(scope, Owner::Relation(relation), Usage::Trigger, sql, pretty)
}

/// The SQL text of the default expression of a column, domain or function argument of type `ty`.
pub fn default(scope: &Scope<'_>, ty: Oid, text: &str) -> String {
    shown(scope, Owner::None, Usage::Default(types::SqlType::new(ty)), text, false)
}

/// Implements `pg_get_expr`, whose argument may be one stored expression or a list of them.
pub fn expressions(
    scope: &Scope<'_>,
    relation: Option<&Relation>,
    list: &str,
    pretty: bool,
) -> String {
    if bound::is_bound(list) {
        return expression(scope, relation, list, pretty);
    }
    // Plain SQL text does not show whether it is a default, a CHECK constraint or another kind of
    // definition. To find the kind, look for the text `list` among the relation's stored
    // definitions.
    let stored = relation.map(bound::stored_in_relation).unwrap_or_default();
    if let Some(stored) = stored.iter().find(|stored| stored.text == list) {
        return shown(scope, stored.owner, stored.usage, list, pretty);
    }
    let members = bound::split_list(list).into_iter();
    members
        .map(|member| expression(scope, relation, &member, pretty))
        .collect::<Vec<_>>()
        .join(", ")
}

/// The SQL text of a SQL-standard function body (`RETURN` or `BEGIN ATOMIC`); `None` if no bound
/// tree is available for it.
pub fn routine_body(scope: &Scope<'_>, routine: &crate::Routine) -> Option<String> {
    let owner = Owner::Routine(routine);
    printer(scope, &tree(scope, owner, Usage::Query, &routine.body)?, owner, false).print()
}

pub fn dependencies(scope: &Scope<'_>, stored: &Stored<'_>) -> BTreeSet<Reference> {
    let tree = tree(scope, stored.owner, stored.usage, stored.text);
    tree.map(|tree| tree.dependencies(scope.catalog, stored.owner.relation())).unwrap_or_default()
}

fn tree(scope: &Scope<'_>, owner: Owner<'_>, usage: Usage, text: &str) -> Option<Tree> {
    Tree::decode(text).or_else(|| scope.context.bind_stored(owner, usage, text))
}

fn printer<'a>(scope: &Scope<'a>, tree: &'a Tree, owner: Owner<'a>, pretty: bool) -> Printer<'a> {
    Printer::new(tree, scope.catalog, owner, Style::Display { session: scope.context, pretty })
}

/// Prints a stored definition. If it cannot be bound or printed, returns its stored SQL unchanged.
fn shown(scope: &Scope<'_>, owner: Owner<'_>, usage: Usage, text: &str, pretty: bool) -> String {
    let printed = tree(scope, owner, usage, text)
        .and_then(|tree| printer(scope, &tree, owner, pretty).print());
    printed.unwrap_or_else(|| bound::sql(text).to_owned())
}

fn column_name(relation: &Relation, number: AttributeNumber) -> String {
    relation
        .column_by_number(number)
        .map_or_else(|| "???".to_owned(), |column| quote_identifier(&column.name))
}

fn column_names(relation: &Relation, numbers: &[AttributeNumber]) -> String {
    numbers.iter().map(|number| column_name(relation, *number)).collect::<Vec<_>>().join(", ")
}

/// The SQL text of one index column, without options such as DESC. An expression is put in
/// parentheses unless it is a function call.
pub fn key(scope: &Scope<'_>, relation: &Relation, column: &IndexColumn, pretty: bool) -> String {
    match &column.key {
        IndexKey::Column(number) => column_name(relation, *number),
        IndexKey::Expression { sql, .. } => {
            let owner = Owner::Relation(relation);
            let tree = tree(scope, owner, Usage::IndexKey, sql);
            let printed =
                tree.and_then(|tree| printer(scope, &tree, owner, pretty).key_expression());
            printed.unwrap_or_else(|| bound::key_label(sql))
        }
    }
}

/// One column of an index, counted from 1, as `pg_get_indexdef(index, n, pretty)` shows it.
pub fn index_column(
    scope: &Scope<'_>,
    relation: &Relation,
    index: &Index,
    number: usize,
    pretty: bool,
) -> Option<String> {
    let position = number.checked_sub(1)?;
    if let Some(column) = index.columns.get(position) {
        return Some(key(scope, relation, column, pretty));
    }
    let include = index.include.get(position - index.columns.len())?;
    Some(column_name(relation, *include))
}

fn key_type(relation: &Relation, column: &IndexColumn) -> Oid {
    match &column.key {
        IndexKey::Column(number) => {
            relation.column_by_number(*number).map_or(0, |column| column.type_oid)
        }
        IndexKey::Expression { type_oid, .. } => *type_oid,
    }
}

fn column_options(
    scope: &Scope<'_>,
    relation: &Relation,
    index: &Index,
    column: &IndexColumn,
) -> String {
    let mut out = String::new();
    let type_oid = key_type(relation, column);
    if let Some(collation) = &column.collation {
        let own = match &column.key {
            IndexKey::Column(number) => {
                relation.column_by_number(*number).and_then(|column| column.collation.clone())
            }
            // An expression has the collation of the first column in it that has one.
            IndexKey::Expression { sql, .. } => {
                let tree = tree(scope, Owner::Relation(relation), Usage::IndexKey, sql);
                tree.iter()
                    .flat_map(Tree::own_columns)
                    .find_map(|name| relation.column(name)?.collation.clone())
            }
        };
        if own.as_ref() != Some(collation) {
            let oid = crate::scope::collation_oid(collation);
            out.push_str(&format!(
                " COLLATE {}",
                crate::collations::shown(scope.catalog, scope.context, oid)
            ));
        }
    }
    if let Some(class) = &column.operator_class {
        let name = class.rsplit('.').next().unwrap_or(class);
        let default = default_operator_class(scope.catalog, index, type_oid);
        if objects::operator_class_name(default) != Some(name) {
            let extension = functions::extensions::of_operator_class(index.access_method(), name);
            let prefix = objects::extension_prefix(scope.catalog, scope.context, extension);
            out.push_str(&format!(" {prefix}{}", quote_identifier(name)));
        }
    }
    match (column.descending, column.nulls_first) {
        (true, true) => out.push_str(" DESC"),
        (true, false) => out.push_str(" DESC NULLS LAST"),
        (false, true) => out.push_str(" NULLS FIRST"),
        (false, false) => {}
    }
    out
}

/// The `CREATE INDEX` statement for an index. If `qualified` is false, returns the pretty form, in
/// which the table name has no schema if the search path finds it.
pub fn index(scope: &Scope<'_>, relation: &Relation, index: &Index, qualified: bool) -> String {
    let pretty = !qualified;
    let table = if qualified {
        crate::qualified(&scope.schema_name(relation.schema), &relation.name)
    } else {
        objects::relation_name(scope.catalog, scope.context, relation.oid)
            .unwrap_or_else(|| quote_identifier(&relation.name))
    };
    let method = if index.method.is_empty() { "btree" } else { index.access_method() };
    let columns: Vec<String> = index
        .columns
        .iter()
        .map(|column| {
            key(scope, relation, column, pretty) + &column_options(scope, relation, index, column)
        })
        .collect();
    let mut out = format!(
        "CREATE {}INDEX {} ON {}{table} USING {method} ({})",
        if relation.is_key(index) { "UNIQUE " } else { "" },
        quote_identifier(&index.name),
        // Print ONLY for a partitioned table, because each partition's index has its own CREATE
        // INDEX statement.
        if relation.is_partitioned() { "ONLY " } else { "" },
        columns.join(", ")
    );
    if !index.include.is_empty() {
        out.push_str(&format!(" INCLUDE ({})", column_names(relation, &index.include)));
    }
    if index.nulls_not_distinct {
        out.push_str(" NULLS NOT DISTINCT");
    }
    if !index.options.is_empty() {
        let options: Vec<String> =
            index.options.iter().map(|(name, value)| format!("{name}='{value}'")).collect();
        out.push_str(&format!(" WITH ({})", options.join(", ")));
    }
    if let Some(predicate) = &index.predicate {
        out.push_str(&format!(" WHERE {}", expression(scope, Some(relation), predicate, pretty)));
    }
    out
}

fn action(action: ReferentialAction) -> &'static str {
    match action {
        ReferentialAction::NoAction => "NO ACTION",
        ReferentialAction::Restrict => "RESTRICT",
        ReferentialAction::Cascade => "CASCADE",
        ReferentialAction::SetNull => "SET NULL",
        ReferentialAction::SetDefault => "SET DEFAULT",
    }
}

fn foreign_key(scope: &Scope<'_>, relation: &Relation, key: &ForeignKey) -> String {
    let parent = scope.catalog.relation(key.parent);
    let mut out = format!(
        "FOREIGN KEY ({}) REFERENCES {}({})",
        column_names(relation, &key.columns),
        objects::relation_name(scope.catalog, scope.context, key.parent)
            .unwrap_or_else(|| key.parent.to_string()),
        parent.map_or_else(String::new, |parent| column_names(parent, &key.parent_columns)),
    );
    if key.match_full {
        out.push_str(" MATCH FULL");
    }
    if key.on_update != ReferentialAction::NoAction {
        out.push_str(&format!(" ON UPDATE {}", action(key.on_update)));
    }
    if key.on_delete != ReferentialAction::NoAction {
        out.push_str(&format!(" ON DELETE {}", action(key.on_delete)));
        if !key.delete_set_columns.is_empty() {
            out.push_str(&format!(" ({})", column_names(relation, &key.delete_set_columns)));
        }
    }
    out
}

fn index_constraint(relation: &Relation, word: &str, oid: Oid) -> String {
    let Some(index) = relation.index_by_oid(oid) else { return word.to_owned() };
    let names = index_attributes(relation, index);
    let keys: Vec<String> = names
        .iter()
        .take(index.columns.len())
        .map(|column| quote_identifier(&column.name))
        .collect();
    let distinct = if index.nulls_not_distinct { " NULLS NOT DISTINCT" } else { "" };
    let mut out = format!("{word}{distinct} ({})", keys.join(", "));
    if !index.include.is_empty() {
        out.push_str(&format!(" INCLUDE ({})", column_names(relation, &index.include)));
    }
    out
}

/// The operator, with its extension's schema unless the search path has that schema.
fn exclusion_operator(scope: &Scope<'_>, name: &str, operand: Oid) -> String {
    let resolved = functions::resolve_operator(scope.catalog, name, Some(operand), operand).ok();
    let extension = resolved.and_then(|one| functions::extensions::of_operator(one.definition.oid));
    match objects::extension_prefix(scope.catalog, scope.context, extension).as_str() {
        "" => name.to_owned(),
        prefix => format!("OPERATOR({prefix}{name})"),
    }
}

fn exclude(scope: &Scope<'_>, relation: &Relation, exclusion: &Exclusion, pretty: bool) -> String {
    let Some(index) = relation.index_by_oid(exclusion.index) else { return "EXCLUDE".to_owned() };
    let elements: Vec<String> = exclusion
        .elements
        .iter()
        .filter_map(|(place, operator)| {
            let column = index.columns.get(usize::from(*place))?;
            let shown = key(scope, relation, column, pretty)
                + &column_options(scope, relation, index, column);
            let operator = exclusion_operator(scope, operator, key_type(relation, column));
            Some(format!("{shown} WITH {operator}"))
        })
        .collect();
    let mut out = format!("EXCLUDE USING {} ({})", index.method, elements.join(", "));
    if !index.include.is_empty() {
        out.push_str(&format!(" INCLUDE ({})", column_names(relation, &index.include)));
    }
    if let Some(predicate) = &index.predicate {
        out.push_str(&format!(" WHERE ({})", expression(scope, Some(relation), predicate, pretty)));
    }
    out
}

pub fn constraint(
    scope: &Scope<'_>,
    relation: &Relation,
    constraint: &Constraint,
    pretty: bool,
) -> String {
    let mut out = match &constraint.kind {
        ConstraintKind::Check { sql, no_inherit, .. } => {
            let condition = expression(scope, Some(relation), sql, pretty);
            format!("CHECK ({condition}){}", if *no_inherit { " NO INHERIT" } else { "" })
        }
        ConstraintKind::PrimaryKey { index } => index_constraint(relation, "PRIMARY KEY", *index),
        ConstraintKind::Unique { index } => index_constraint(relation, "UNIQUE", *index),
        ConstraintKind::ForeignKey(key) => foreign_key(scope, relation, key),
        ConstraintKind::Exclude(exclusion) => exclude(scope, relation, exclusion, pretty),
    };
    if constraint.deferrable {
        out.push_str(" DEFERRABLE");
    }
    if constraint.initially_deferred {
        out.push_str(" INITIALLY DEFERRED");
    }
    if !constraint.validated {
        out.push_str(" NOT VALID");
    }
    out
}

/// A domain's check condition, over `VALUE`.
pub fn domain_check(scope: &Scope<'_>, base: Oid, sql: &str, pretty: bool) -> String {
    shown(scope, Owner::None, Usage::DomainCheck(types::SqlType::new(base)), sql, pretty)
}

/// Implements `pg_get_viewdef`. Returns `None` if the relation is not a view.
pub fn view(scope: &Scope<'_>, relation: &Relation, pretty: bool) -> Option<String> {
    view_within(scope, relation, pretty, 0)
}

/// Like [`view`], but puts several output columns on one line if they fit into `width`.
pub fn view_within(
    scope: &Scope<'_>,
    relation: &Relation,
    pretty: bool,
    width: usize,
) -> Option<String> {
    let view = relation.view.as_ref()?;
    let owner = Owner::Relation(relation);
    let tree = tree(scope, owner, Usage::Query, &view.query);
    let printed =
        tree.and_then(|tree| printer(scope, &tree, owner, pretty).with_width(width).print());
    Some(printed.unwrap_or_else(|| format!(" {};", bound::sql(&view.query))))
}
