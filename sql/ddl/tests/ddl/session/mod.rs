//! A test session that runs DDL on an in-memory catalog and prints the effects.

#[macro_use]
#[path = "../../../../planner/tests/planner/fake/permissive.rs"]
mod permissive;

use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use catalog::bound;
use catalog::{
    BOOTSTRAP_ROLE, Catalog, ConstraintKind, Descriptor, DescriptorChange, IndexKey, PUBLIC,
    Relation, UserType, UserTypeKind, bootstrap_descriptors,
};
use ddl::{DdlEffects, DdlEnvironment, Lifetime};
use functions::context::NoSession;
use functions::{EvalContext, TypeCatalog};
use planner::CatalogView;
use planner::expression::Expr;
use protocol::{TableId, Timestamp};
use types::{Oid, SqlError, SqlResult};

impl EvalContext for Session {
    functions::forward_eval_context!(context);

    fn user_type_input(&self, ty: Oid, text: &str) -> SqlResult<types::Datum> {
        catalog::user_values::read_value(&self.catalog, self, ty, text)
    }

    fn object_by_name(&self, _: Oid, text: &str) -> SqlResult<Oid> {
        let parts = catalog::objects::parse_name(text).unwrap_or_default();
        let (name, schema) = parts.split_last().expect("a relation's name");
        let found = self.relation(schema.last().map(String::as_str), name)?;
        let missing = || SqlError::new("42P01", format!("relation \"{text}\" does not exist"));
        found.map(|relation| relation.oid).ok_or_else(missing)
    }

    fn is_ascii_locale(&self) -> bool {
        false
    }

    fn check_domain(&self, _domain: Oid, _value: &types::Datum) -> SqlResult<()> {
        Ok(())
    }

    fn may_read(&self, _relation: types::Oid, _column: i16) -> bool {
        true
    }
}

pub struct Session {
    catalog: Catalog,
    next: Arc<AtomicU32>,
    role: Oid,
    path: Vec<Oid>,
    context: NoSession,
}

impl CatalogView for Session {
    fn types(&self) -> &dyn TypeCatalog {
        &self.catalog
    }

    fn evaluation(&self) -> &dyn EvalContext {
        self
    }

    fn relation(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<Arc<Relation>>> {
        Ok(self
            .schemas(schema)
            .iter()
            .find_map(|schema| self.catalog.relation_by_name(*schema, name))
            .cloned())
    }

    fn catalog_snapshot(&self) -> &Catalog {
        &self.catalog
    }

    fn relation_by_oid(&self, relation: Oid) -> Option<Arc<Relation>> {
        self.catalog.relation(relation).cloned()
    }

    fn schema_by_name(&self, name: &str) -> Option<Oid> {
        self.catalog.schema_by_name(name).map(|schema| schema.oid)
    }

    fn schema_name(&self, schema: Oid) -> Option<String> {
        self.catalog.schema(schema).map(|schema| schema.name.clone())
    }

    fn routines(&self, schema: Option<&str>, name: &str) -> Vec<functions::FunctionRef> {
        catalog::routines::candidates(&self.catalog, &self.schemas(schema), name)
    }

    fn operators(&self, schema: Option<&str>, name: &str) -> Vec<functions::OperatorDef> {
        catalog::operators::candidates(&self.catalog, &self.schemas(schema), name)
    }

    fn function(&self, function: Oid) -> Option<functions::FunctionRef> {
        catalog::routines::by_oid(&self.catalog, function)
    }

    fn lookup_path(&self) -> Vec<Oid> {
        self.catalog.complete_path(&self.path)
    }

    fn user_type_by_oid(&self, type_oid: Oid) -> Option<Arc<UserType>> {
        self.catalog.user_type(type_oid).cloned()
    }

    permissive_session!();
}

impl DdlEnvironment for Session {
    fn extension_host(&self) -> Option<&dyn catalog::extensions::ExtensionHost> {
        None
    }

    fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    fn with_catalog(&self, catalog: Catalog, path: Vec<Oid>) -> Box<dyn DdlEnvironment> {
        Box::new(Session {
            catalog,
            path,
            next: Arc::clone(&self.next),
            role: self.role,
            context: NoSession::default(),
        })
    }

    /// Evaluates only casts of constants.
    fn evaluate(&self, expr: &Expr) -> SqlResult<Option<types::Datum>> {
        let Expr::Cast(cast) = expr else { return Ok(None) };
        let Expr::Constant { value, .. } = &cast.operand else { return Ok(None) };
        functions::apply_cast(self, &cast.path, value, cast.ty.modifier, cast.explicit).map(Some)
    }

    fn allocate_oid(&self, _: Lifetime) -> SqlResult<Oid> {
        Ok(self.next.fetch_add(1, Ordering::Relaxed))
    }

    fn prepare_sequence(&self, _: Oid) -> SqlResult<()> {
        Ok(())
    }

    fn allocate_table_id(&self, like: TableId) -> SqlResult<TableId> {
        let number = self.allocate_oid(Lifetime::Permanent)?;
        Ok(protocol::key::renumbered(like, number).expect("a small number"))
    }

    fn has_old_rows(&self, _: TableId) -> SqlResult<bool> {
        Ok(false)
    }

    fn allocate_temporary_table(&self) -> SqlResult<TableId> {
        self.allocate_oid(Lifetime::Permanent)
            .map(|oid| TableId(protocol::key::FIRST_TEMPORARY_TABLE | oid))
    }

    fn catalog_of(&self, _: Oid) -> SqlResult<Arc<Catalog>> {
        Ok(Arc::new(Catalog::new(Timestamp::default(), Vec::new())))
    }

    fn other_sessions(&self, _: &str, _: bool) -> SqlResult<usize> {
        Ok(0)
    }

    fn current_role(&self) -> Oid {
        self.role
    }

    fn search_path(&self) -> Vec<Oid> {
        self.path.clone()
    }

    fn check_setting(&self, name: &str, _: &str) -> SqlResult<String> {
        Ok(name.to_owned())
    }

    fn scram_verifier(&self, _: &str) -> SqlResult<String> {
        Ok("SCRAM-SHA-256$verifier".to_owned())
    }

    fn allocate_index_id(
        &self,
        table: &catalog::Relation,
        _: Option<protocol::key_placement::LeadingType>,
    ) -> SqlResult<u16> {
        Ok(table.next_index)
    }

    fn home_regions(&self) -> Vec<String> {
        Vec::new()
    }

    fn require_version(&self, _feature: protocol::Feature, _subject: &str) -> SqlResult<()> {
        Ok(())
    }

    fn query(&self, _sql: &str) -> SqlResult<Vec<types::Row>> {
        Ok(Vec::new())
    }

    fn large_objects(
        &self,
        _database: Oid,
        _only: Option<Oid>,
    ) -> SqlResult<Vec<catalog::large_objects::LargeObject>> {
        Ok(Vec::new())
    }
}

impl Session {
    /// Adds an extension that is written in SQL and has no members.
    pub fn add_extension(&mut self, name: &str) {
        let extension = catalog::Extension {
            oid: self.allocate_oid(Lifetime::Permanent).expect("a free OID"),
            name: name.to_owned(),
            schema: catalog::PUBLIC,
            version: "1".to_owned(),
            comment: None,
            sql: Some(Default::default()),
        };
        let change = catalog::DescriptorChange::Put(catalog::Descriptor::Extension(extension));
        self.catalog = self.catalog.with_changes(&[change]);
    }

    /// Lets the table look as if it had had this many index builds.
    pub fn use_index_ids(&mut self, name: &str, count: u16) {
        let found = self.catalog.relations().find(|table| table.name == name).expect("a table");
        let table = Box::new(Relation { next_index: count, ..Relation::clone(found) });
        let change = catalog::DescriptorChange::Put(catalog::Descriptor::Relation(table));
        self.catalog = self.catalog.with_changes(&[change]);
    }

    /// The names of the indexes that record a Unicode version.
    pub fn unicode_indexes(&self, name: &str) -> Vec<&str> {
        let table = self.catalog.relations().find(|table| table.name == name).expect("a table");
        let builds = table.index_builds.iter().filter(|build| build.unicode_version.is_some());
        builds.map(|build| &*table.index_by_oid(build.index).expect("an index").name).collect()
    }

    pub fn new() -> Session {
        Session {
            catalog: Catalog::new(Timestamp::default(), bootstrap_descriptors()),
            next: Arc::new(AtomicU32::new(20_001)),
            role: BOOTSTRAP_ROLE,
            path: vec![PUBLIC],
            context: NoSession::default(),
        }
    }

    /// Runs a DDL statement, or one of the test commands `SET role x`, `SET search_path a, b` and
    /// `SHOW relation`.
    pub fn run(&mut self, sql: &str) -> String {
        if let Some(role) = sql.strip_prefix("SET role ") {
            self.role = self.catalog.role_by_name(role).map_or(BOOTSTRAP_ROLE, |role| role.oid);
            return "SET\n".to_owned();
        }
        if let Some(path) = sql.strip_prefix("SET search_path ") {
            self.path = path
                .split(", ")
                .filter_map(|name| self.catalog.schema_by_name(name).map(|schema| schema.oid))
                .collect();
            return "SET\n".to_owned();
        }
        if let Some(name) = sql.strip_prefix("SHOW ") {
            return readable(&self.shown(name));
        }
        let statements = match syntax::parse(sql) {
            Ok(statements) => statements,
            Err(failure) => return format!("SYNTAX {}: {}\n", failure.sqlstate, failure.message),
        };
        let statement = &statements[0].statement;
        assert!(ddl::is_ddl(statement), "not a DDL statement: {sql}");
        match ddl::execute(statement, self) {
            Ok(done) => {
                let before = self.catalog.clone();
                self.catalog = self.catalog.with_changes(&done.changes);
                readable(&self.summary(&before, &done))
            }
            Err(failure) => message("ERROR", &failure),
        }
    }

    fn schemas(&self, named: Option<&str>) -> Vec<Oid> {
        match named {
            Some(name) => self.schema_by_name(name).into_iter().collect(),
            None => self.catalog.complete_path(&self.path),
        }
    }

    fn shown(&self, name: &str) -> String {
        match self.path.iter().find_map(|schema| self.catalog.relation_by_name(*schema, name)) {
            Some(relation) => self.relation_text(relation),
            None => "nothing\n".to_owned(),
        }
    }

    fn name_of(&self, before: &Catalog, oid: Oid) -> String {
        let find = |catalog: &Catalog| -> Option<String> {
            if let Some(relation) = catalog.relation(oid) {
                return Some(relation.name.clone());
            }
            if let Some(schema) = catalog.schema(oid) {
                return Some(schema.name.clone());
            }
            if let Some(role) = catalog.role(oid) {
                return Some(role.name.clone());
            }
            catalog.user_type(oid).map(|user_type| user_type.name.clone())
        };
        find(&self.catalog).or_else(|| find(before)).unwrap_or_else(|| "?".to_owned())
    }

    fn summary(&self, before: &Catalog, done: &DdlEffects) -> String {
        let mut text = String::new();
        for notice in &done.notices {
            text.push_str(&message(notice.fields().severity.as_str(), notice));
        }
        let _ = writeln!(text, "{}", done.tag);
        for change in &done.changes {
            match change {
                DescriptorChange::Remove(oid) => {
                    let _ = writeln!(text, "  remove {}", self.name_of(before, *oid));
                }
                DescriptorChange::Put(Descriptor::Relation(relation)) => {
                    text.push_str(&self.relation_text(relation));
                }
                DescriptorChange::Put(Descriptor::Type(user_type)) => {
                    let kind = match &user_type.kind {
                        UserTypeKind::Composite(fields) => format!(
                            "composite {:?}",
                            fields.iter().map(|(name, ..)| name).collect::<Vec<_>>()
                        ),
                        other => format!("{other:?}"),
                    };
                    let _ = writeln!(text, "  type {}: {kind}", user_type.name);
                }
                DescriptorChange::Put(Descriptor::Role(role)) => {
                    let groups: Vec<String> = role
                        .member_of
                        .iter()
                        .map(|member| {
                            let admin = if member.admin { "*" } else { "" };
                            format!("{}{admin}", self.name_of(before, member.role))
                        })
                        .collect();
                    let _ = writeln!(
                        text,
                        "  role {}: superuser={} login={} createrole={} verifier={:?} in {groups:?}",
                        role.name, role.superuser, role.login, role.create_role, role.verifier
                    );
                }
                DescriptorChange::Put(Descriptor::Schema(schema)) => {
                    let _ = writeln!(
                        text,
                        "  schema {} owner {}{}",
                        schema.name,
                        self.name_of(before, schema.owner),
                        self.grants_text(schema.grants.as_deref())
                    );
                }
                DescriptorChange::Put(other) => {
                    let _ = writeln!(text, "  put {}", kind_of(other));
                }
            }
        }
        for work in &done.work {
            let word = format!("{work:?}");
            let word = word.split([' ', '{']).next().unwrap_or_default().to_owned();
            let what = match work {
                ddl::RowWork::Rewrite { columns, .. } => format!(" {columns:?}"),
                ddl::RowWork::Populate { query, .. } => format!(" {query}"),
                ddl::RowWork::SetSequence { next, .. } => format!(" {next}"),
                ddl::RowWork::DropIndexRows { index, .. } => format!(" {index}"),
                _ => String::new(),
            };
            let _ = writeln!(text, "  work {word}{what}");
        }
        for uses in &done.schema {
            let word = format!("{uses:?}");
            let word = word.split('(').next().unwrap_or_default().to_owned();
            let _ = writeln!(text, "  uses {word} {}", self.name_of(before, uses.table().0));
        }
        text
    }

    fn grants_text(&self, grants: Option<&[catalog::Grant]>) -> String {
        let Some(grants) = grants else {
            return String::new();
        };
        let items: Vec<String> = grants
            .iter()
            .map(|grant| {
                let grantee = match grant.grantee {
                    0 => String::new(),
                    oid => self.name_of(&self.catalog, oid),
                };
                let letters: String = grant
                    .privileges
                    .chars()
                    .map(|letter| match grant.grantable.contains(letter) {
                        true => format!("{letter}*"),
                        false => letter.to_string(),
                    })
                    .collect();
                format!("{grantee}={letters}")
            })
            .collect();
        format!(" [{}]", items.join(" "))
    }

    /// The relation with the SQL that its trees give now. A rename leaves the stored SQL as it is.
    fn with_current_sql(&self, relation: &Relation) -> Relation {
        let mut descriptor = Descriptor::Relation(Box::new(relation.clone()));
        let stored = bound::stored_in_relation(relation);
        for (stored, text) in stored.into_iter().zip(bound::texts_mut(&mut descriptor)) {
            if let Some(tree) = bound::Tree::decode(stored.text) {
                *text = tree.encode(&self.catalog, stored.owner, stored.usage).expect("it lowers");
            }
        }
        let Descriptor::Relation(relation) = descriptor else { unreachable!() };
        *relation
    }

    fn relation_text(&self, relation: &Relation) -> String {
        let relation = &self.with_current_sql(relation);
        let mut text = String::new();
        let _ = writeln!(
            text,
            "  {:?} {}.{}{}",
            relation.kind,
            self.name_of(&self.catalog, relation.schema),
            relation.name,
            self.grants_text(relation.grants.as_deref())
        );
        if let Some(sequence) = &relation.sequence {
            let _ = writeln!(
                text,
                "    from {} by {} in {}..{} cache {} cycle {} owned {} generation {}",
                sequence.start,
                sequence.increment,
                sequence.minimum,
                sequence.maximum,
                sequence.cache,
                sequence.cycle,
                sequence.owned_by.is_some(),
                sequence.generation
            );
            return text;
        }
        self.write_columns(&mut text, relation);
        write_indexes(&mut text, relation);
        self.write_constraints(&mut text, relation);
        if !relation.referenced_by.is_empty() {
            let names: Vec<String> = relation
                .referenced_by
                .iter()
                .map(|oid| self.name_of(&self.catalog, *oid))
                .collect();
            let _ = writeln!(text, "    referenced by {names:?}");
        }
        if let Some(view) = &relation.view {
            let names: Vec<String> =
                view.depends_on.iter().map(|oid| self.name_of(&self.catalog, *oid)).collect();
            let _ = writeln!(text, "    as {}", view.query);
            let _ = writeln!(text, "    reads {names:?}");
        }
        if let Some(comment) = &relation.comment {
            let _ = writeln!(text, "    comment {comment}");
        }
        text
    }

    fn write_columns(&self, text: &mut String, relation: &Relation) {
        for column in &relation.columns {
            let ty = self.catalog.type_name(column.type_oid).unwrap_or_default();
            let _ = write!(text, "    {} {} {ty}", column.number, column.name);
            if column.modifier != -1 {
                let _ = write!(text, " modifier {}", column.modifier);
            }
            if column.not_null {
                text.push_str(" not null");
            }
            if column.generated != catalog::Generated::No {
                let _ = write!(text, " {:?}", column.generated);
            }
            if let Some(default) = &column.default {
                let _ = write!(text, " default {default}");
            }
            if column.missing.is_some() {
                text.push_str(" with missing value");
            }
            text.push_str(&self.grants_text(column.grants.as_deref()));
            text.push('\n');
        }
    }

    fn write_constraints(&self, text: &mut String, relation: &Relation) {
        for constraint in &relation.constraints {
            let kind = match &constraint.kind {
                ConstraintKind::Check { sql, columns, .. } => {
                    format!("check {sql} over {columns:?}")
                }
                ConstraintKind::PrimaryKey { .. } => "primary key".to_owned(),
                ConstraintKind::Unique { .. } => "unique".to_owned(),
                ConstraintKind::Exclude(exclusion) => format!("exclude {:?}", exclusion.elements),
                ConstraintKind::ForeignKey(key) => format!(
                    "foreign key {:?} to {} {:?} delete {:?} update {:?}",
                    key.columns,
                    self.name_of(&self.catalog, key.parent),
                    key.parent_columns,
                    key.on_delete,
                    key.on_update
                ),
            };
            let _ = write!(text, "    constraint {} {kind}", constraint.name);
            for (is, word) in [
                (!constraint.validated, " not valid"),
                (constraint.deferrable, " deferrable"),
                (constraint.initially_deferred, " initially deferred"),
            ] {
                text.push_str(if is { word } else { "" });
            }
            text.push('\n');
        }
    }
}

fn write_indexes(text: &mut String, relation: &Relation) {
    for index in &relation.indexes {
        let keys: Vec<String> = index
            .columns
            .iter()
            .map(|column| {
                let mut key = match &column.key {
                    IndexKey::Column(number) => number.to_string(),
                    IndexKey::Expression { sql, .. } => sql.clone(),
                };
                if column.descending {
                    key.push_str(" desc");
                }
                if column.nulls_first != column.descending {
                    key.push_str(if column.nulls_first { " nulls first" } else { " nulls last" });
                }
                key
            })
            .collect();
        let _ = write!(text, "    index {} #{} {keys:?}", index.name, index.number);
        for (is, word) in [
            (index.unique, " unique"),
            (index.primary, " primary"),
            (index.nulls_not_distinct, " nulls not distinct"),
        ] {
            text.push_str(if is { word } else { "" });
        }
        if !index.include.is_empty() {
            let _ = write!(text, " include {:?}", index.include);
        }
        if let Some(predicate) = &index.predicate {
            let _ = write!(text, " where {predicate}");
        }
        text.push('\n');
    }
}

/// Simplifies stored SQL for the golden output: removes the encoded bound trees and the schema
/// qualifier of built-in operators.
fn readable(text: &str) -> String {
    let mut text = text.to_owned();
    while let Some((before, rest)) = text.split_once("/*bound:") {
        text = format!(
            "{before}{}",
            rest.split_once("*/").expect("the encoded tree's comment is closed").1
        );
    }
    while let Some((before, rest)) = text.split_once("OPERATOR(pg_catalog.") {
        text = format!("{before}{}", rest.replacen(')', "", 1));
    }
    text
}

fn kind_of(descriptor: &Descriptor) -> &'static str {
    match descriptor {
        Descriptor::Subscription(_) => "subscription",
        Descriptor::Database(_) => "database",
        Descriptor::Extension(_) => "extension",
        _ => "descriptor",
    }
}

fn message(word: &str, failure: &SqlError) -> String {
    let fields = failure.fields();
    let mut text = format!("{word} {}: {}\n", fields.sqlstate, fields.message);
    for (name, value) in [("DETAIL", &fields.detail), ("HINT", &fields.hint)] {
        if let Some(value) = value {
            let _ = writeln!(text, "{name}: {}", value.replace('\n', "\n  "));
        }
    }
    text
}
