//! CREATE INDEX.

use catalog::{Index, IndexColumn, IndexKey, IndexState, Relation, RelationKind};
use syntax::ast::{CreateIndex, Expr, IndexBuild, IndexElement, NullsOrder, SortDirection};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::index_method::{
    check_class_options, choose_structure, has_listed_classes, require_method,
};
use crate::names::joined;
use crate::run::{Run, error, unsupported};
use crate::sequence::option_text;
use crate::table::constraints::{MAXIMUM_INDEX_COLUMNS, require_stored, too_many_index_columns};

impl Run<'_> {
    pub fn create_index(&mut self, create: &CreateIndex) -> SqlResult<()> {
        self.tag("CREATE INDEX");
        let method = create.method.as_deref().unwrap_or("btree");
        let relation = self.relation_elsewhere(&create.table.name)?;
        if !matches!(relation.kind, RelationKind::Table | RelationKind::MaterializedView) {
            let kind = crate::names::kind_word(relation.kind);
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("cannot create index on relation \"{}\"", relation.name),
            )
            .detail(format!("This operation is not supported for {kind}s.")));
        }
        self.require_relation_owner(&relation)?;
        require_method(method, create)?;
        let mut table = (*relation).clone();
        if create.elements.len() + create.including.len() > MAXIMUM_INDEX_COLUMNS {
            return Err(too_many_index_columns());
        }
        if let Some(name) = &create.name
            && self.catalog.relation_name_taken(table.schema, name)
        {
            if create.if_not_exists {
                self.notice(
                    sqlstate::DUPLICATE_TABLE,
                    format!("relation \"{name}\" already exists, skipping"),
                );
                return Ok(());
            }
            return Err(error(
                sqlstate::DUPLICATE_TABLE,
                format!("relation \"{name}\" already exists"),
            ));
        }
        let mut columns = Vec::new();
        let mut names: Vec<String> = Vec::new();
        for element in &create.elements {
            let (column, name) = self.index_column(&table, method, element)?;
            columns.push(column);
            names.push(unused(&names, name));
        }
        let mut include = Vec::new();
        for element in &create.including {
            let (column, name) = self.included_column(&table, element)?;
            include.push(column);
            names.push(unused(&names, name));
        }
        let predicate = match &create.predicate {
            Some(predicate) => Some(self.index_predicate(&table, predicate)?),
            None => None,
        };
        if create.unique {
            let keys: Vec<i16> = columns
                .iter()
                .filter_map(|column| match column.key {
                    IndexKey::Column(number) => Some(number),
                    IndexKey::Expression { .. } => None,
                })
                .collect();
            self.require_partition_key(&table, &keys, "UNIQUE")?;
        }
        if create.build != IndexBuild::Blocking && table.is_partitioned() {
            return Err(unsupported(format!(
                "cannot create index on partitioned table \"{}\" concurrently",
                table.name
            )));
        }
        let name = match &create.name {
            Some(name) => name.clone(),
            None => {
                let second = joined(&names);
                self.choose_relation_name(table.schema, None, &table.name, &second, "idx", false)
            }
        };
        let mut index = Index {
            oid: self.allocate()?,
            name,
            number: 0,
            columns,
            include,
            unique: create.unique,
            nulls_not_distinct: create.nulls_not_distinct,
            primary: false,
            predicate,
            // It is filled by this very transaction: whoever sees the index sees all its entries.
            state: IndexState::Valid,
            method: method.to_owned(),
            comment: None,
            options: option_text(&create.options),
        };
        choose_structure(&mut index);
        self.changes_definition(table.oid, true);
        let before = self.known_relation(table.oid)?;
        self.add_index(&mut table, index, false)?;
        self.put_relation(table);
        match create.table.only {
            true => self.await_parts(&before),
            false => self.pass_on(&before),
        }
    }

    pub fn index_column(
        &self,
        table: &Relation,
        method: &str,
        element: &IndexElement,
    ) -> SqlResult<(IndexColumn, String)> {
        if let Expr::Collate(collate) = &element.expr {
            let collation = element.collation.clone().or(Some(collate.collation.clone()));
            let inner = IndexElement { expr: collate.expr.clone(), collation, ..element.clone() };
            return self.index_column(table, method, &inner);
        }
        let (descending, nulls_first) = order(method, element)?;
        let (key, ty, name) = match &element.expr {
            Expr::ColumnRef(reference) if reference.fields.len() == 1 && !reference.star => {
                let name = &reference.fields[0];
                crate::table::columns::refuse_system_column(name, "create an index on")?;
                let column = table.column(name).ok_or_else(|| {
                    error(sqlstate::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"))
                })?;
                require_stored(column, "indexes")?;
                (IndexKey::Column(column.number), column.type_oid, name.clone())
            }
            expr => {
                let (key, bound) =
                    self.key_expression(table, catalog::bound::Usage::IndexKey, expr)?;
                let name = bound
                    .outputs
                    .first()
                    .map(|output| output.0.as_str())
                    .filter(|name| *name != "?column?");
                (key, bound.ty().oid, name.unwrap_or("expr").to_owned())
            }
        };
        self.require_storable(ty, &name)?;
        let named = element.operator_class.as_ref().map(crate::names::written);
        let operator_class = if has_listed_classes(method) {
            check_class_options(method, &element.operator_class_options)?;
            Some(self.listed_class(method, ty, named.as_deref())?)
        } else if matches!(method, "ivfflat" | "hnsw") {
            Some(self.vector_class(table, &key, method, named.as_deref())?)
        } else {
            self.require_ordered(ty)?;
            named
        };
        let column = IndexColumn {
            key,
            descending,
            nulls_first,
            collation: self.collation(element.collation.as_ref(), ty)?,
            operator_class,
        };
        Ok((column, name))
    }

    pub(crate) fn no_default_class(&self, type_oid: Oid, method: &str) -> SqlError {
        error(
            sqlstate::UNDEFINED_OBJECT,
            format!(
                "data type {} has no default operator class for access method \"{method}\"",
                self.type_name(type_oid)
            ),
        )
        .hint(
            "You must specify an operator class for the index or define a default operator class \
             for the data type.",
        )
    }

    fn included_column(
        &self,
        table: &Relation,
        element: &IndexElement,
    ) -> SqlResult<(i16, String)> {
        let Expr::ColumnRef(reference) = &element.expr else {
            return Err(unsupported("expressions are not supported in included columns"));
        };
        let name = reference.fields.last().cloned().unwrap_or_default();
        let column = table.column(&name).ok_or_else(|| {
            error(sqlstate::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"))
        })?;
        require_stored(column, "indexes")?;
        Ok((column.number, name))
    }
}

pub(crate) fn known_options(create: &CreateIndex, known: &[&str]) -> SqlResult<()> {
    match option_text(&create.options).iter().find(|(name, _)| !known.contains(&name.as_str())) {
        Some((name, _)) => Err(error(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("unrecognized parameter \"{name}\""),
        )),
        None => Ok(()),
    }
}

/// Descending, and NULLs first: by default they come last ascending and first descending.
fn order(method: &str, element: &IndexElement) -> SqlResult<(bool, bool)> {
    if method != "btree" {
        if !matches!(element.direction, SortDirection::Default) {
            return Err(unsupported(format!(
                "access method \"{method}\" does not support ASC/DESC options"
            )));
        }
        if !matches!(element.nulls, NullsOrder::Default) {
            return Err(unsupported(format!(
                "access method \"{method}\" does not support NULLS FIRST/LAST options"
            )));
        }
    }
    let descending = match element.direction {
        SortDirection::Default | SortDirection::Ascending => false,
        SortDirection::Descending => true,
        SortDirection::Using(_) => {
            return Err(unsupported("USING is not allowed in an index"));
        }
    };
    let nulls_first = match element.nulls {
        NullsOrder::Default => descending,
        NullsOrder::First => true,
        NullsOrder::Last => false,
    };
    Ok((descending, nulls_first))
}

/// The name, with a number if another column of the index has it.
fn unused(names: &[String], name: String) -> String {
    let mut number = 0_u32;
    let mut candidate = name.clone();
    while names.contains(&candidate) {
        number += 1;
        candidate = format!("{name}{number}");
    }
    candidate
}
