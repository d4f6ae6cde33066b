//! `LIKE table INCLUDING …` in CREATE TABLE.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::privileges::{has_relation_privilege, kind_word};
use catalog::statistics::ExtendedStatistics;
use catalog::{
    AttributeNumber, Column, ConstraintKind, Generated, Index, IndexKey, Relation, RelationKind,
};
use syntax::ast::{self, LikeClause};
use types::{Oid, SqlResult, sqlstate};

use crate::names::{joined, undefined_relation};
use crate::run::{Run, error};

/// What is copied once all columns are there.
#[derive(Default)]
pub(crate) struct Copied {
    pub constraints: Vec<ast::Constraint>,
    pub indexes: Vec<CopiedIndex>,
    pub statistics: Vec<CopiedStatistics>,
    /// The stored condition and the comment of each check constraint, by name.
    pub checks: BTreeMap<String, (String, Option<String>)>,
}

/// Statistics to copy, with the new numbers of the columns.
pub(crate) struct CopiedStatistics {
    pub statistics: Arc<ExtendedStatistics>,
    pub numbers: BTreeMap<AttributeNumber, AttributeNumber>,
    pub with_comment: bool,
}

/// An index to copy: with new column numbers, and the constraint it is behind.
pub(crate) struct CopiedIndex {
    index: Index,
    constraint: Option<catalog::Constraint>,
}

fn includes(like: &LikeClause, option: &str) -> bool {
    like.options.iter().fold(false, |state, (including, name)| {
        if name == option || name == "all" { *including } else { state }
    })
}

impl Run<'_> {
    /// Adds the columns; the rest is handed back for when all columns are there.
    pub fn copy_columns(
        &mut self,
        table: &mut Relation,
        like: &LikeClause,
        copied: &mut Copied,
    ) -> SqlResult<()> {
        let source = self.like_source(&like.table)?;
        if source.kind == RelationKind::Sequence {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("relation \"{}\" is invalid in LIKE clause", source.name),
            )
            .detail("This operation is not supported for sequences."));
        }
        if !has_relation_privilege(&self.catalog, self.role(), &source, 'r', false) {
            let message =
                format!("permission denied for {} {}", kind_word(source.kind), source.name);
            return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message));
        }
        let mut numbers = BTreeMap::new();
        for old in source.live_columns() {
            let number = crate::inheritance::column_number(table, &old.name)?;
            numbers.insert(old.number, number);
            let column = self.copied_column(table, old, number, like)?;
            let new = super::NewColumn {
                column,
                default: None,
                generated: None,
                constraints: Vec::new(),
            };
            self.place_column(table, &new)?;
        }
        if includes(like, "constraints") {
            for constraint in &source.constraints {
                let ConstraintKind::Check { sql, no_inherit, .. } = &constraint.kind else {
                    continue;
                };
                let comment = constraint.comment.clone().filter(|_| includes(like, "comments"));
                copied.checks.insert(constraint.name.clone(), (sql.clone(), comment));
                copied.constraints.push(ast::Constraint {
                    name: Some(constraint.name.clone()),
                    kind: ast::ConstraintKind::Check(self.stored_expression(sql)?),
                    deferrable: false,
                    initially_deferred: false,
                    not_valid: false,
                    no_inherit: *no_inherit,
                    not_enforced: false,
                    location: 0,
                });
            }
        }
        if includes(like, "indexes") {
            for index in &source.indexes {
                let mut index = index.clone();
                for column in &mut index.columns {
                    if let IndexKey::Column(number) = &mut column.key {
                        *number = numbers.get(number).copied().unwrap_or(*number);
                    }
                }
                for number in &mut index.include {
                    *number = numbers.get(number).copied().unwrap_or(*number);
                }
                if !includes(like, "comments") {
                    index.comment = None;
                }
                let constraint = source.constraints.iter().find(|constraint| {
                    super::constraints::constraint_index(constraint) == Some(index.oid)
                });
                copied.indexes.push(CopiedIndex { index, constraint: constraint.cloned() });
            }
        }
        if includes(like, "statistics") {
            let of_source = self.catalog.extended_statistics();
            for statistics in of_source.filter(|known| known.table == source.oid) {
                copied.statistics.push(CopiedStatistics {
                    statistics: Arc::clone(statistics),
                    numbers: numbers.clone(),
                    with_comment: includes(like, "comments"),
                });
            }
        }
        Ok(())
    }

    /// A relation, or a composite type in the form of a table of the current role.
    fn like_source(&self, name: &ast::ObjectName) -> SqlResult<Arc<Relation>> {
        if self.find(name)?.is_some() {
            return self.relation(name);
        }
        let (schema, last) = self.split(name)?;
        let type_oid = self.user_type(schema, last)?.map_or(0, |found| found.oid);
        let columns = self.composite_columns(type_oid);
        let columns = columns.ok_or_else(|| undefined_relation(name).at(name.location))?;
        self.require_usage(type_oid)?;
        let table = crate::sequence::new_relation(0, 0, last, self.role(), RelationKind::Table);
        Ok(Arc::new(Relation { columns, ..table }))
    }

    fn copied_column(
        &mut self,
        table: &Relation,
        old: &Column,
        number: i16,
        like: &LikeClause,
    ) -> SqlResult<Column> {
        let mut column = Column {
            number,
            default: None,
            missing: None,
            generated: Generated::No,
            owned_sequence: None,
            grants: None,
            comment: old.comment.clone().filter(|_| includes(like, "comments")),
            storage: includes(like, "storage").then(|| {
                old.storage.unwrap_or(
                    catalog::pg_catalog::classes::type_layout(&self.catalog, old.type_oid).3,
                )
            }),
            statistics_target: None,
            options: Vec::new(),
            ..old.clone()
        };
        match old.generated {
            Generated::No if includes(like, "defaults") => {
                column.default.clone_from(&old.default);
            }
            Generated::Stored | Generated::Virtual if includes(like, "generated") => {
                column.default.clone_from(&old.default);
                column.generated = old.generated;
            }
            Generated::IdentityAlways | Generated::IdentityByDefault
                if includes(like, "identity") =>
            {
                let always = old.generated == Generated::IdentityAlways;
                self.make_identity(table, &mut column, always, &[])?;
                let like_sequence = old
                    .owned_sequence
                    .and_then(|sequence| self.catalog.relation(sequence))
                    .and_then(|relation| relation.sequence.clone());
                if let (Some(oid), Some(source)) = (column.owned_sequence, like_sequence) {
                    self.alter(oid, |relation| {
                        let owned_by = Some((table.oid, number));
                        relation.sequence =
                            Some(catalog::Sequence { owned_by, generation: 0, ..source });
                    })?;
                }
            }
            _ => {}
        }
        Ok(column)
    }

    pub fn add_copied_index(&mut self, table: &mut Relation, copied: CopiedIndex) -> SqlResult<()> {
        let CopiedIndex { index, constraint } = copied;
        self.add_inherited_index(table, index, constraint, true).map(drop)
    }

    /// An index like one of another table, with the constraint that is kept by it. `is_new`: the table has no rows yet.
    pub fn add_inherited_index(
        &mut self,
        table: &mut Relation,
        mut index: Index,
        constraint: Option<catalog::Constraint>,
        is_new: bool,
    ) -> SqlResult<Oid> {
        let plain = |column: &catalog::IndexColumn| match column.key {
            IndexKey::Column(number) => Some(number),
            IndexKey::Expression { .. } => None,
        };
        let keys: Vec<i16> = index.columns.iter().filter_map(plain).collect();
        match constraint.as_ref().map(|constraint| &constraint.kind) {
            Some(ConstraintKind::PrimaryKey { .. }) => {
                super::constraints::require_no_primary_key(table)?;
                self.require_partition_key(table, &keys, "PRIMARY KEY")?;
            }
            Some(ConstraintKind::Exclude(_)) => super::exclusion::require_unpartitioned(table)?,
            None if !index.unique => {}
            _ => self.require_partition_key(table, &keys, "UNIQUE")?,
        }
        index.state = catalog::IndexState::Valid;
        let attributes = catalog::pg_catalog::classes::index_attributes(table, &index);
        let names: Vec<String> = attributes.into_iter().map(|column| column.name).collect();
        let (second, label) = match constraint.as_ref().map(|constraint| &constraint.kind) {
            Some(ConstraintKind::PrimaryKey { .. }) => (String::new(), "pkey"),
            Some(ConstraintKind::Exclude(_)) => (joined(&names), "excl"),
            Some(_) => (joined(&names), "key"),
            None => (joined(&names), "idx"),
        };
        index.oid = self.allocate()?;
        index.name = self.choose_relation_name(
            table.schema,
            Some(table),
            &table.name,
            &second,
            label,
            constraint.is_some(),
        );
        let name = index.name.clone();
        let oid = self.add_index(table, index, is_new)?;
        if let Some(mut constraint) = constraint {
            constraint.oid = self.allocate()?;
            constraint.name = name;
            constraint.kind = match constraint.kind {
                ConstraintKind::Exclude(exclusion) => {
                    ConstraintKind::Exclude(catalog::Exclusion { index: oid, ..exclusion })
                }
                ConstraintKind::PrimaryKey { .. } => ConstraintKind::PrimaryKey { index: oid },
                _ => ConstraintKind::Unique { index: oid },
            };
            table.constraints.push(constraint);
            if !is_new {
                self.validate_deferrable(table);
            }
        }
        Ok(oid)
    }
}
