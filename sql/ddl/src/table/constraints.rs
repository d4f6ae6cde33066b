//! Constraints of a table: checks, unique and primary keys.

use catalog::{
    Constraint, ConstraintKind, Exclusion, Index, IndexColumn, IndexKey, IndexState, Relation,
};
use functions::TypeCatalog;
use syntax::ast::{self, KeyConstraint};
use types::{Oid, SqlResult, oid, sqlstate};

use crate::Work;
use crate::names::joined;
use crate::run::{Run, error, unsupported};
use crate::sequence::option_text;

/// The most columns of an index.
pub(crate) const MAXIMUM_INDEX_COLUMNS: usize = 32;

impl Run<'_> {
    /// Adds a constraint to a table that is not in the catalog yet (`is_new`) or whose rows must be looked at.
    pub fn add_constraint(
        &mut self,
        table: &mut Relation,
        constraint: &ast::Constraint,
        is_new: bool,
    ) -> SqlResult<()> {
        if let Some(known) = constraint.name.as_ref().and_then(|name| table.constraint(name)) {
            require_mergeable(table, known, &constraint.kind)?;
        }
        if constraint.not_enforced {
            return Err(unsupported("NOT ENFORCED constraints are not supported"));
        }
        match &constraint.kind {
            ast::ConstraintKind::Check(expr) => self.add_check(table, constraint, expr, is_new),
            ast::ConstraintKind::PrimaryKey(key) => {
                self.add_key(table, constraint, key, true, false, is_new)
            }
            ast::ConstraintKind::Unique { nulls_not_distinct, key } => {
                self.add_key(table, constraint, key, false, *nulls_not_distinct, is_new)
            }
            ast::ConstraintKind::ForeignKey(key) => {
                self.add_foreign_key(table, constraint, key, is_new)
            }
            ast::ConstraintKind::NotNull { column: Some(column) } => {
                let name = table.name.clone();
                let Some(column) =
                    table.columns.iter_mut().find(|known| !known.dropped && known.name == *column)
                else {
                    return Err(undefined_column(column, &name));
                };
                column.not_null = true;
                if !is_new {
                    let column = column.number;
                    self.work(Work::ValidateNotNull { table: table.oid, column });
                }
                Ok(())
            }
            ast::ConstraintKind::Exclude(exclude) => {
                self.add_exclusion(table, constraint, exclude, is_new)
            }
            _ => Err(error(sqlstate::SYNTAX_ERROR, "not a table constraint")),
        }
    }

    fn add_check(
        &mut self,
        table: &mut Relation,
        constraint: &ast::Constraint,
        expr: &ast::Expr,
        is_new: bool,
    ) -> SqlResult<()> {
        let (sql, columns) = self.check_text(table, expr)?;
        let name = match &constraint.name {
            Some(name) => name.clone(),
            None => {
                let column = match columns.as_slice() {
                    [only] => table.column_by_number(*only).map_or("", |column| &column.name),
                    _ => "",
                };
                self.choose_constraint_name(table, column, "check")
            }
        };
        if constraint.no_inherit && table.is_partitioned() {
            return Err(error(
                sqlstate::INVALID_TABLE_DEFINITION,
                format!("cannot add NO INHERIT constraint to partitioned table \"{}\"", table.name),
            ));
        }
        let oid = self.allocate()?;
        let validated = is_new || !constraint.not_valid;
        let check = Constraint {
            oid,
            name,
            kind: ConstraintKind::Check { sql, columns, no_inherit: constraint.no_inherit },
            validated,
            deferrable: false,
            initially_deferred: false,
            comment: None,
        };
        if let Some(inherited) = table.constraint(&check.name).cloned() {
            table.inheritance.checks.retain(|known| *known != inherited.oid);
            return self.merge_checks(table, &inherited, &check);
        }
        table.constraints.push(check);
        if !is_new && validated {
            self.work(Work::ValidateCheck { table: table.oid, constraint: oid });
        }
        Ok(())
    }

    /// Key columns by name, each once.
    pub(super) fn key_columns(
        &self,
        table: &Relation,
        names: &[String],
        what: &str,
        location: ast::Location,
    ) -> SqlResult<Vec<i16>> {
        let mut numbers = Vec::new();
        for name in names {
            let column = table.column(name).ok_or_else(|| {
                error(
                    sqlstate::UNDEFINED_COLUMN,
                    format!("column \"{name}\" named in key does not exist"),
                )
                .at(location)
            })?;
            if numbers.contains(&column.number) && what != "include" {
                return Err(error(
                    sqlstate::DUPLICATE_COLUMN,
                    format!("column \"{name}\" appears twice in {what} constraint"),
                )
                .at(location));
            }
            numbers.push(column.number);
        }
        Ok(numbers)
    }

    fn add_key(
        &mut self,
        table: &mut Relation,
        constraint: &ast::Constraint,
        key: &KeyConstraint,
        is_primary: bool,
        nulls_not_distinct: bool,
        is_new: bool,
    ) -> SqlResult<()> {
        let what = if is_primary { "primary key" } else { "unique" };
        if is_primary {
            // ALTER TABLE finds it later than PostgreSQL's parser does, and has no position any more.
            require_no_primary_key(table).map_err(|refused| {
                if is_new { refused.at(constraint.location) } else { refused }
            })?;
        }
        if key.without_overlaps {
            return Err(unsupported("WITHOUT OVERLAPS is not supported"));
        }
        if let Some(name) = &key.using_index {
            return self.key_from_index(table, constraint, name, is_primary);
        }
        let columns = self.key_columns(table, &key.columns, what, constraint.location)?;
        self.require_partition_key(
            table,
            &columns,
            if is_primary { "PRIMARY KEY" } else { "UNIQUE" },
        )?;
        let include = self.key_columns(table, &key.including, "include", constraint.location)?;
        if columns.len() + include.len() > MAXIMUM_INDEX_COLUMNS {
            return Err(too_many_index_columns());
        }
        let keys = if is_primary { "primary keys" } else { "unique constraints" };
        for number in &columns {
            if let Some(column) = table.column_by_number(*number) {
                require_stored(column, keys)?;
                self.require_ordered(column.type_oid)?;
            }
        }
        let name = match &constraint.name {
            Some(name) => {
                if self.is_taken(table.schema, Some(table), name) {
                    return Err(error(
                        sqlstate::DUPLICATE_TABLE,
                        format!("relation \"{name}\" already exists"),
                    ));
                }
                name.clone()
            }
            None => {
                let (second, label) = match is_primary {
                    true => (String::new(), "pkey"),
                    false => {
                        let all: Vec<String> =
                            key.columns.iter().chain(&key.including).cloned().collect();
                        (joined(&all), "key")
                    }
                };
                self.choose_relation_name(
                    table.schema,
                    Some(table),
                    &table.name,
                    &second,
                    label,
                    true,
                )
            }
        };
        let index = Index {
            oid: self.allocate()?,
            name: name.clone(),
            number: 0,
            columns: columns.iter().map(|number| plain_column(*number)).collect(),
            include,
            // Rows with the same key may both be there for a while.
            unique: !constraint.deferrable,
            nulls_not_distinct,
            primary: is_primary && !constraint.deferrable,
            predicate: None,
            state: IndexState::Valid,
            method: "btree".to_owned(),
            comment: None,
            options: option_text(&key.options),
        };
        if is_primary {
            self.require_not_null(table, &columns, is_new);
        }
        let index = self.add_index(table, index, is_new)?;
        self.push_key(table, name, constraint, is_primary, index)?;
        if !is_new {
            self.validate_deferrable(table);
        }
        Ok(())
    }

    /// The entries of a deferrable key do not exclude each other: rows that are there are compared once more.
    pub fn validate_deferrable(&mut self, table: &Relation) {
        let Some(constraint) = table.constraints.last() else { return };
        let waits = matches!(
            constraint.kind,
            ConstraintKind::PrimaryKey { .. } | ConstraintKind::Unique { .. }
        );
        if waits && constraint.deferrable && !table.is_partitioned() {
            self.work(Work::ValidateExclusion { table: table.oid, constraint: constraint.oid });
        }
    }

    fn push_key(
        &mut self,
        table: &mut Relation,
        name: String,
        constraint: &ast::Constraint,
        is_primary: bool,
        index: Oid,
    ) -> SqlResult<()> {
        let kind = match is_primary {
            true => ConstraintKind::PrimaryKey { index },
            false => ConstraintKind::Unique { index },
        };
        table.constraints.push(Constraint {
            oid: self.allocate()?,
            name,
            kind,
            validated: true,
            deferrable: constraint.deferrable,
            initially_deferred: constraint.initially_deferred,
            comment: None,
        });
        Ok(())
    }

    fn require_not_null(&mut self, table: &mut Relation, columns: &[i16], is_new: bool) {
        for column in &mut table.columns {
            if columns.contains(&column.number) && !column.not_null {
                column.not_null = true;
                if !is_new {
                    let column = column.number;
                    self.done.work.push(Work::ValidateNotNull { table: table.oid, column });
                }
            }
        }
    }

    /// Gives the index a number and puts it in its place; a primary one of an existing table reorders the rows.
    pub fn add_index(
        &mut self,
        table: &mut Relation,
        mut index: Index,
        is_new: bool,
    ) -> SqlResult<Oid> {
        let oid = index.oid;
        if index.primary {
            let old = table.clone();
            index.number = protocol::key::PRIMARY_INDEX;
            table.indexes.insert(0, index);
            if !is_new {
                self.rewrite(table, old, vec![None; table.columns.len()])?;
            }
            return Ok(oid);
        }
        index.number = self.allocate_index_id(table)?;
        table.indexes.push(index);
        // A rewrite fills all indexes.
        if !is_new && self.before_rewrite(table.oid).is_none() {
            self.work(Work::BuildIndex { table: table.oid, index: oid });
        }
        Ok(oid)
    }

    /// New storage for the table, filled by rewriting every row. Several changes of one statement become one rewrite.
    pub fn rewrite(
        &mut self,
        table: &mut Relation,
        old: Relation,
        columns: Vec<Option<String>>,
    ) -> SqlResult<()> {
        let earlier = self.done.work.iter_mut().find_map(|work| match work {
            Work::Rewrite { table: rewritten, columns, .. } if *rewritten == table.oid => {
                Some(columns)
            }
            _ => None,
        });
        if let Some(earlier) = earlier {
            earlier.resize(table.columns.len(), None);
            for (kept, new) in earlier.iter_mut().zip(columns) {
                if new.is_some() {
                    *kept = new;
                }
            }
            return Ok(());
        }
        // Every row is written anew with these columns; those added behind them bring their values along.
        for column in table.columns.iter_mut().take(old.columns.len()) {
            column.missing = None;
        }
        let oid = table.oid;
        self.done
            .work
            .retain(|work| !matches!(work, Work::BuildIndex { table, .. } if *table == oid));
        table.table_id = self.allocate_table(table)?;
        self.changes_definition(table.oid, true);
        // Whoever has looked for a parent here has locked the row that was.
        for (child, _) in self.catalog.foreign_keys_into(table.oid) {
            self.changes_definition(child.oid, false);
        }
        self.work(Work::FreshTable { table: table.table_id });
        let dropped = old.table_id;
        self.work(Work::Rewrite { old: Box::new(old), table: table.oid, columns });
        self.work(Work::DropRows { table: dropped });
        Ok(())
    }

    fn key_from_index(
        &mut self,
        table: &mut Relation,
        constraint: &ast::Constraint,
        index_name: &str,
        is_primary: bool,
    ) -> SqlResult<()> {
        if table.is_partitioned() {
            return Err(unsupported(
                "ALTER TABLE / ADD CONSTRAINT USING INDEX is not supported on partitioned tables",
            ));
        }
        let Some(position) = table.indexes.iter().position(|index| index.name == index_name) else {
            let message = format!("index \"{index_name}\" does not exist");
            return Err(error(sqlstate::UNDEFINED_OBJECT, message).at(constraint.location));
        };
        let index = table.indexes[position].clone();
        let is_constraint =
            table.constraints.iter().any(|known| constraint_index(known) == Some(index.oid));
        let not_ready =
            |message: String| Err(error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        let wrong = |message: String, detail: &str| {
            let failure = error(sqlstate::WRONG_OBJECT_TYPE, message).detail(detail);
            Err(failure.at(constraint.location))
        };
        let cannot = "Cannot create a primary key or unique constraint using such an index.";
        if is_constraint {
            return not_ready(format!(
                "index \"{index_name}\" is already associated with a constraint"
            ));
        }
        if index.state != IndexState::Valid {
            return not_ready(format!("index \"{index_name}\" is not valid"));
        }
        if !index.unique {
            return wrong(format!("\"{index_name}\" is not a unique index"), cannot);
        }
        if index.predicate.is_some() {
            return wrong(format!("\"{index_name}\" is a partial index"), cannot);
        }
        let mut columns = Vec::new();
        for column in &index.columns {
            match column.key {
                IndexKey::Column(number) => columns.push(number),
                IndexKey::Expression { .. } => {
                    return wrong(format!("index \"{index_name}\" contains expressions"), cannot);
                }
            }
            if column.descending || column.nulls_first {
                return wrong(
                    format!(
                        "index \"{index_name}\" column number {} does not have default sorting \
                         behavior",
                        columns.len()
                    ),
                    cannot,
                );
            }
        }
        let name = constraint.name.clone().unwrap_or_else(|| index_name.to_owned());
        if name != index_name {
            self.require_free(table.schema, &name)?;
            self.notice(
                sqlstate::SUCCESSFUL_COMPLETION,
                format!(
                    "ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index \"{index_name}\" \
                     to \"{name}\""
                ),
            );
            table.indexes[position].name.clone_from(&name);
        }
        if is_primary {
            self.require_not_null(table, &columns, false);
        }
        if is_primary || constraint.deferrable {
            let mut moved = table.indexes.remove(position);
            if constraint.deferrable {
                self.work(Work::DropIndexRows { table: table.table_id, index: moved.number });
                moved.unique = false;
            }
            moved.primary = is_primary && !constraint.deferrable;
            self.add_index(table, moved, false)?;
        }
        self.push_key(table, name, constraint, is_primary, index.oid)?;
        self.validate_deferrable(table);
        Ok(())
    }

    /// Fails for types whose values have no order.
    pub fn require_ordered(&self, type_oid: Oid) -> SqlResult<()> {
        let base = functions::type_catalog::base_type(&self.catalog, type_oid);
        let element = functions::type_catalog::element_type(&self.catalog, base);
        let base = if element == 0 { base } else { element };
        let no_order = matches!(base, oid::JSON | oid::XML | oid::POINT | oid::JSONPATH);
        if !no_order || self.catalog.facts(base).is_none() {
            return Ok(());
        }
        Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!(
                "data type {} has no default operator class for access method \"btree\"",
                self.type_name(type_oid)
            ),
        )
        .hint(
            "You must specify an operator class for the index or define a default operator class \
             for the data type.",
        ))
    }
}

/// A name can be used again only by a check that repeats an inherited one.
fn require_mergeable(
    table: &Relation,
    known: &Constraint,
    new: &ast::ConstraintKind,
) -> SqlResult<()> {
    let name = &known.name;
    match new {
        ast::ConstraintKind::Check(_) if !table.is_local_constraint(known.oid) => Ok(()),
        ast::ConstraintKind::PrimaryKey(_)
        | ast::ConstraintKind::Unique { .. }
        | ast::ConstraintKind::Exclude(_)
            if constraint_index(known).is_some() =>
        {
            if matches!(new, ast::ConstraintKind::PrimaryKey(_)) {
                require_no_primary_key(table)?;
            }
            Err(error(sqlstate::DUPLICATE_TABLE, format!("relation \"{name}\" already exists")))
        }
        _ => Err(error(
            sqlstate::DUPLICATE_OBJECT,
            format!("constraint \"{name}\" for relation \"{}\" already exists", table.name),
        )),
    }
}

pub(super) fn require_no_primary_key(table: &Relation) -> SqlResult<()> {
    table.declared_primary_key().map_or(Ok(()), |_| {
        let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
        Err(error(sqlstate::INVALID_TABLE_DEFINITION, message))
    })
}

/// Fails for a column that is computed whenever it is read.
pub(crate) fn require_stored(column: &catalog::Column, what: &str) -> SqlResult<()> {
    match column.generated {
        catalog::Generated::Virtual => {
            Err(unsupported(format!("{what} on virtual generated columns are not supported")))
        }
        _ => Ok(()),
    }
}

pub(crate) fn plain_column(number: i16) -> IndexColumn {
    IndexColumn {
        key: IndexKey::Column(number),
        descending: false,
        nulls_first: false,
        collation: None,
        operator_class: None,
    }
}

/// The index behind a key constraint.
pub(crate) fn constraint_index(constraint: &Constraint) -> Option<Oid> {
    match &constraint.kind {
        ConstraintKind::PrimaryKey { index } | ConstraintKind::Unique { index } => Some(*index),
        ConstraintKind::Exclude(Exclusion { index, .. }) => Some(*index),
        _ => None,
    }
}

pub(crate) fn too_many_index_columns() -> types::SqlError {
    error(
        sqlstate::TOO_MANY_COLUMNS,
        format!("cannot use more than {MAXIMUM_INDEX_COLUMNS} columns in an index"),
    )
}

pub(crate) fn undefined_column(column: &str, table: &str) -> types::SqlError {
    error(
        sqlstate::UNDEFINED_COLUMN,
        format!("column \"{column}\" of relation \"{table}\" does not exist"),
    )
}
