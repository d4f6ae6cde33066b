//! The part of DDL that touches rows: index builds, table rewrites and constraint validation.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{BOOTSTRAP_DATABASE, Descriptor, DescriptorChange, Relation};
use ddl::RowWork;
use executor::bulk::RowCopier;
use executor::evaluate::Scope;
use executor::modify::exclusion::{Search, creation_error, violation};
use executor::modify::partitions::belongs;
use executor::modify::writer::index_values;
use executor::{Environment, RowCodec};
use protocol::key::FIRST_TEMPORARY_TABLE;
use protocol::storage::StoredRow;
use protocol::threshold::Threshold;
use protocol::transaction::{Check, ConflictClass, Write};
use syntax::ast;
use types::{Datum, Oid, Row, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::execution::bulk_load::{Batches, UnchangedRows, new_sorter, scan_rows, sort_index};
use crate::execution::ddl::conversion::Conversion;
use crate::execution::ddl::databases;
use crate::execution::environment::StatementEnvironment;
use crate::execution::large_objects::store::Store;
use crate::execution::privileges::table_owner::as_owner;
use crate::execution::sequences::{delete_sequence, restart_sequence};
use crate::execution::start::{Author, start};
use crate::execution::vector_indexes;
use crate::transaction::index_ids;
use crate::transaction::serializable_reads::index_removal;

/// The number of rows that DDL reads or writes at a time.
const BATCH_ROWS: Threshold = Threshold::new(1_000, 1..=16);

/// Adds the changed descriptors, and the catalog rows that map names to them, to the transaction's
/// writes.
pub fn write_descriptors(
    environment: &StatementEnvironment,
    changes: &[DescriptorChange],
) -> SqlResult<()> {
    write_descriptors_as(environment, changes, |_| ConflictClass::Exclusive)
}

pub fn write_descriptors_as(
    environment: &StatementEnvironment,
    changes: &[DescriptorChange],
    class_of: impl Fn(Oid) -> ConflictClass,
) -> SqlResult<()> {
    let write = |key: Bytes, value: Option<Bytes>| {
        environment.transaction.write(Write { key, value, class: Some(ConflictClass::Exclusive) })
    };
    for change in changes {
        let (oid, after) = match change {
            DescriptorChange::Put(descriptor) => (descriptor.oid(), Some(descriptor)),
            DescriptorChange::Remove(oid) => (*oid, None),
        };
        let before = environment.catalog.descriptor(oid);
        // Temporary objects are kept in the session, not in storage.
        if after.or(before.as_ref()).is_some_and(Descriptor::is_temporary) {
            continue;
        }
        environment.catalog.check_writable(oid, after)?;
        let database = environment.catalog.database;
        if database != BOOTSTRAP_DATABASE {
            // Conflict with a concurrent DROP DATABASE.
            let (key, class) = (catalog::descriptor_key(database), ConflictClass::KeyShare);
            environment.transaction.check(Check { key, class });
        }
        if let (Some(Descriptor::Relation(old)), Some(Descriptor::Relation(new))) = (&before, after)
            && old.table_id == new.table_id
        {
            let is_kept = |number: &u16| new.indexes.iter().any(|index| index.number == *number);
            for number in old.indexes.iter().map(|index| index.number).filter(|one| !is_kept(one)) {
                environment.transaction.check(index_removal(old.table_id, number));
            }
        }
        let keys = |one: &Descriptor| one.keys_in(database);
        let (key_before, names_before) = before.as_ref().map(keys).unzip();
        let (key_after, names_after) = after.map(keys).unzip();
        let (names_before, names_after): (Vec<Bytes>, Vec<Bytes>) =
            (names_before.unwrap_or_default(), names_after.unwrap_or_default());
        for name in names_before.iter().filter(|name| !names_after.contains(name)) {
            write(name.clone(), None)?;
        }
        for name in names_after.iter().filter(|name| !names_before.contains(name)) {
            write(name.clone(), Some(Bytes::copy_from_slice(&oid.to_be_bytes())))?;
        }
        let stored = |one: &Descriptor| match one.is_shared() {
            true => one.clone().as_seen_by(database, BOOTSTRAP_DATABASE).encode(),
            false => one.encode(),
        };
        let Some(key) = key_after.or(key_before) else { continue };
        let (value, class) = (after.map(stored), Some(class_of(oid)));
        environment.transaction.write(Write { key, value, class })?;
        if after.is_none()
            && let Some(Descriptor::Relation(relation)) = &before
            && relation.sequence.is_some()
        {
            delete_sequence(&environment.transaction, oid)?;
        }
    }
    Ok(())
}

fn missing(oid: Oid) -> SqlError {
    SqlError::new(sqlstate::INTERNAL_ERROR, format!("relation {oid} is not in the catalog"))
}

fn relation(environment: &StatementEnvironment, oid: Oid) -> SqlResult<Arc<Relation>> {
    environment.catalog.relation(oid).cloned().ok_or_else(|| missing(oid))
}

/// Performs one piece of a DDL statement's work on rows, such as an index build, and blocks the
/// thread meanwhile. Returns the row count if the work fills a table from a query.
pub fn perform(work: &RowWork, environment: &Arc<StatementEnvironment>) -> SqlResult<Option<u64>> {
    let maintained = match work {
        RowWork::BuildIndex { table, .. }
        | RowWork::ValidateCheck { table, .. }
        | RowWork::ValidateNotNull { table, .. }
        | RowWork::ValidateForeignKey { table, .. }
        | RowWork::ValidateDetached { table, .. }
        | RowWork::ValidateExclusion { table, .. }
        | RowWork::ValidatePartition { table, .. } => Some(relation(environment, *table)?),
        RowWork::Populate { table, .. } => Some(relation(environment, *table)?)
            .filter(|relation| relation.kind == catalog::RelationKind::MaterializedView),
        // These kinds of work do not run as the table's owner. A table rewrite switches roles by
        // itself. A domain's CHECK must not run as the owner of a table that uses the domain,
        // because that owner did not write the CHECK.
        RowWork::Rewrite { .. }
        | RowWork::RewriteComposites { .. }
        | RowWork::ValidateDomain { .. }
        | RowWork::SetSequence { .. }
        | RowWork::AlterLargeObject { .. }
        | RowWork::FillDatabase { .. }
        | RowWork::EmptyDatabase { .. }
        | RowWork::RunExtensionScript(_)
        | RowWork::DropRows { .. }
        | RowWork::DropIndexRows { .. }
        | RowWork::FreshTable { .. } => None,
    };
    match maintained {
        Some(relation) => as_owner(environment, &relation, |owner| perform_as(work, owner)),
        None => perform_as(work, environment),
    }
}

fn perform_as(work: &RowWork, environment: &Arc<StatementEnvironment>) -> SqlResult<Option<u64>> {
    match work {
        RowWork::Populate { table, query } => {
            return populate(environment, *table, query).map(Some);
        }
        RowWork::BuildIndex { table, index } => build_index(environment, *table, *index),
        RowWork::Rewrite { old, table, columns } => {
            let copy = || rewrite(environment, old, *table, columns, None);
            environment.transaction.tables.rewriting(*table, copy)
        }
        RowWork::RewriteComposites { old, sources } => {
            let copy = || rewrite(environment, old, old.oid, &[], Some(sources));
            environment.transaction.tables.rewriting(old.oid, copy)
        }
        RowWork::ValidateCheck { table, constraint } => {
            validate_check(environment, *table, *constraint)
        }
        RowWork::ValidateNotNull { table, column } => {
            validate_not_null(environment, *table, *column)
        }
        RowWork::ValidateDomain { table, column, check } => {
            validate_domain(environment, *table, *column, check.as_deref())
        }
        RowWork::ValidateForeignKey { table, constraint } => {
            validate_foreign_key(environment, *table, *constraint, None)
        }
        RowWork::ValidateDetached { table, constraint, partition } => {
            validate_foreign_key(environment, *table, *constraint, Some(*partition))
        }
        RowWork::AlterLargeObject { old, new } => Store::new(environment).alter(old, new.as_ref()),
        RowWork::SetSequence { sequence, next } => restart_sequence(environment, *sequence, *next),
        RowWork::ValidateExclusion { table, constraint } => {
            validate_exclusion(environment, *table, *constraint)
        }
        RowWork::ValidatePartition { table, is_default } => {
            validate_partition(environment, *table, *is_default)
        }
        RowWork::FillDatabase { database, template } => {
            databases::copy_template(environment, *database, *template)
        }
        RowWork::RunExtensionScript(script) => {
            crate::execution::routines::extension_scripts::run(environment, script)
        }
        RowWork::EmptyDatabase { database } => databases::delete_contents(environment, *database),
        RowWork::DropRows { table } if table.0 < FIRST_TEMPORARY_TABLE => {
            environment.transaction.write(index_ids::counter_removal(*table))
        }
        RowWork::DropRows { .. } | RowWork::DropIndexRows { .. } | RowWork::FreshTable { .. } => {
            Ok(())
        }
    }?;
    Ok(None)
}

/// Reads all rows of a table as the transaction sees them, a batch at a time.
pub fn each_row(
    environment: &Arc<StatementEnvironment>,
    relation: &Relation,
    mut take: impl FnMut(&[StoredRow]) -> SqlResult<()>,
) -> SqlResult<()> {
    let mut cursor = scan_rows(environment, relation)?;
    let mut more = true;
    while more {
        let mut rows = Vec::new();
        more = cursor.next_batch(&mut rows, BATCH_ROWS.get()).map_err(errors::from_read)?;
        environment.check_interrupts_now()?;
        take(&rows)?;
    }
    Ok(())
}

fn build_index(environment: &Arc<StatementEnvironment>, table: Oid, index: Oid) -> SqlResult<()> {
    let relation = relation(environment, table)?;
    let position = relation
        .indexes
        .iter()
        .position(|candidate| candidate.oid == index)
        .ok_or_else(|| missing(index))?;
    environment.transaction.add_fresh_index(relation.table_id, relation.indexes[position].number);
    if relation.indexes[position].vector_layout() == Some(catalog::VectorLayout::Growing) {
        return vector_indexes::build_growing(environment, &relation, position);
    }
    if relation.indexes[position].is_vector() {
        vector_indexes::train(environment, &relation, position)?;
    }
    let proceed = |_| environment.check_interrupts_now().map(|()| true);
    let batches = sort_index(environment, &relation, position, proceed)?;
    let loaded = batches.expect("the scan was not stopped").load(environment);
    loaded.map_err(|error| while_creating(&relation.indexes[position], error))
}

/// Rewords a unique violation as CREATE INDEX reports it.
pub fn while_creating(index: &catalog::Index, error: SqlError) -> SqlError {
    if error.sqlstate() != sqlstate::UNIQUE_VIOLATION {
        return error;
    }
    let detail = error.fields().detail.as_ref();
    let detail = detail.map(|detail| detail.replace(" already exists.", " is duplicated."));
    let mut created = could_not_create_unique(&index.name);
    created.fields_mut().detail = detail;
    created
}

pub fn could_not_create_unique(index: &str) -> SqlError {
    SqlError::new(sqlstate::UNIQUE_VIOLATION, format!("could not create unique index \"{index}\""))
        .constraint(index)
}

fn rewrite(
    environment: &Arc<StatementEnvironment>,
    old: &Relation,
    table: Oid,
    columns: &[Option<String>],
    composites: Option<&ddl::FieldSources>,
) -> SqlResult<()> {
    let old = &Arc::new(old.clone());
    let new = relation(environment, table)?;
    let conversion = Conversion::new(environment, old, &new, columns)?;
    // Evaluate index expressions and constraints as the table's owner. USING and DEFAULT
    // expressions come from the statement, so they still run as the statement's role.
    as_owner(environment, &new, |owner| {
        vector_indexes::carry_over(owner, old, &new)?;
        let target = owner.target(table)?;
        if composites.is_none()
            && let Some(plain) = conversion.plain_copier(owner, &target)?
        {
            let mut rows = UnchangedRows::new(scan_rows(environment, old)?, plain);
            let mut sorter = new_sorter(&owner.services);
            rows.sort(owner, &conversion, &mut sorter, |_| true)?;
            return Batches::new(&owner.services, &new, sorter)?.load(owner);
        }
        let mut copier = RowCopier::new(Arc::clone(owner) as Arc<dyn Environment>, &target);
        copier.generate_only(&conversion.replaced);
        if composites.is_none() && conversion.keeps_rows() {
            copier.skip_checks();
        }
        let mut sorter = RowCopier::can_encode(&target).then(|| new_sorter(&owner.services));
        each_row(environment, old, |stored| {
            let rows = stored.iter().map(|row| {
                let (id, mut row) = conversion.convert(&row.key, &row.value, environment)?;
                if let Some(sources) = composites {
                    for (value, column) in row.iter_mut().zip(&new.columns) {
                        super::composites::convert(
                            &environment.catalog,
                            sources,
                            column.type_oid,
                            value,
                        )?;
                    }
                }
                Ok((id, row))
            });
            let rows = rows.collect::<SqlResult<_>>()?;
            match &mut sorter {
                Some(sorter) => copier.encode(rows, &mut |key, value| sorter.push(key, value)),
                None => copier.insert(rows),
            }
        })?;
        sorter.map_or(Ok(()), |sorter| Batches::new(&owner.services, &new, sorter)?.load(owner))
    })
    .map_err(|error| while_rewriting(&new, error))
}

/// Rewords a unique or exclusion violation as CREATE INDEX would report it. Used for violations
/// that a table rewrite finds among existing rows.
pub fn while_rewriting(relation: &Relation, error: SqlError) -> SqlError {
    let name = error.fields().constraint.clone();
    if let Some(name) = name.as_ref().filter(|_| error.sqlstate() == sqlstate::EXCLUSION_VIOLATION)
    {
        let message = format!("could not create exclusion constraint \"{name}\"");
        let mut created = SqlError::new(sqlstate::EXCLUSION_VIOLATION, message).constraint(name);
        let detail = error.fields().detail.as_ref();
        created.fields_mut().detail = detail.map(|detail| detail.replace("existing key", "key"));
        return created;
    }
    let index = relation.indexes.iter().find(|index| Some(&index.name) == name.as_ref());
    match index {
        Some(index) => while_creating(index, error),
        None => error,
    }
}

/// Plans and runs an internal query, bypassing row-level security.
fn query_all(environment: &Arc<StatementEnvironment>, text: &str) -> SqlResult<Vec<Row>> {
    query_rows(environment, catalog::bound::query(&environment.catalog, text)?)
}

fn query_rows(
    environment: &Arc<StatementEnvironment>,
    query: Box<ast::Query>,
) -> SqlResult<Vec<Row>> {
    let options = planner::PlanOptions { ignores_policies: true, ..Default::default() };
    let plan = planner::plan_statement(&ast::Statement::Query(query), &**environment, &options)?;
    let mut rows = Vec::new();
    execute(environment, plan, Author::Server, |batch| rows.extend(batch))?;
    Ok(rows)
}

/// Runs a plan to completion and returns the number of rows that it changed.
fn execute(
    environment: &Arc<StatementEnvironment>,
    plan: planner::plan::Statement,
    author: Author,
    mut take: impl FnMut(Vec<Row>),
) -> SqlResult<u64> {
    let started = start(environment, Arc::new(plan), author)?;
    let mut execution = started.execution(environment, Vec::new())?;
    while let Some(batch) = execution.next_batch(BATCH_ROWS.get())? {
        take(batch);
    }
    execution.finish()?;
    Ok(execution.affected_rows())
}

fn qualified(environment: &StatementEnvironment, relation: &Relation) -> String {
    let schema = environment.catalog.schema(relation.schema);
    catalog::qualified(schema.map_or("public", |schema| schema.name.as_str()), &relation.name)
}

/// The FROM item that selects the rows to which a table's constraints apply. It includes the
/// table's partitions, but not its inheritance children.
fn own_rows(environment: &StatementEnvironment, relation: &Relation) -> String {
    let only = if relation.is_partitioned() { "" } else { "ONLY " };
    format!("{only}{}", qualified(environment, relation))
}

fn constraint(relation: &Relation, oid: Oid) -> SqlResult<&catalog::Constraint> {
    relation.constraints.iter().find(|one| one.oid == oid).ok_or_else(|| missing(oid))
}

fn validate_check(environment: &Arc<StatementEnvironment>, table: Oid, oid: Oid) -> SqlResult<()> {
    let relation = relation(environment, table)?;
    let constraint = constraint(&relation, oid)?;
    let catalog::ConstraintKind::Check { sql, .. } = &constraint.kind else {
        return Err(missing(oid));
    };
    let owner = catalog::bound::Owner::Relation(&relation);
    let condition = catalog::bound::expression(&environment.catalog, owner, sql)?;
    let text = format!("SELECT 1 FROM {} LIMIT 1", own_rows(environment, &relation));
    let mut violations = catalog::bound::query(&environment.catalog, &text)?;
    if let ast::QueryBody::Select(select) = &mut violations.body {
        select.filter = Some(ast::Expr::Not(Box::new(condition)));
    }
    if query_rows(environment, violations)?.is_empty() {
        return Ok(());
    }
    Err(SqlError::new(
        sqlstate::CHECK_VIOLATION,
        format!(
            "check constraint \"{}\" of relation \"{}\" is violated by some row",
            constraint.name, relation.name
        ),
    )
    .constraint(&constraint.name))
}

/// Fails if two existing rows violate the exclusion constraint.
fn validate_exclusion(
    environment: &Arc<StatementEnvironment>,
    table: Oid,
    oid: Oid,
) -> SqlResult<()> {
    let relation = relation(environment, table)?;
    let name = &constraint(&relation, oid)?.name;
    let target = environment.target(table)?;
    let exclusion = target.exclusions.iter().find(|known| known.name == *name);
    let exclusion = exclusion.ok_or_else(|| missing(oid))?;
    let codec = RowCodec::new(&relation)?;
    let scope = Scope::detached(&**environment, &[], &[]);
    each_row(environment, &relation, |stored| {
        for row in stored {
            let values = codec.decode(&row.value)?;
            let bound = Some(&exclusion.keys);
            let Some(values) = index_values(&codec, bound, exclusion.index, &values, &scope)?
            else {
                continue;
            };
            let (env, own) = (&**environment, [&row.key]);
            let search =
                Search { env, codec: &codec, exclusion, values: &values, own: &own, scope: &scope };
            let found = search.with_group_lock()?;
            let Some((_, other)) = found else { continue };
            return Err(match exclusion.is_key {
                true => {
                    let index = &relation.indexes[exclusion.index];
                    while_creating(index, violation(env, &codec, exclusion, &values, &other)?)
                }
                false => creation_error(env, &codec, exclusion, &values, &other)?,
            });
        }
        Ok(())
    })
}

/// Fails if a row of the partition, or of its sub-partitions, is outside the partition bounds.
fn validate_partition(
    environment: &Arc<StatementEnvironment>,
    table: Oid,
    is_default: bool,
) -> SqlResult<()> {
    let relation = relation(environment, table)?;
    if relation.is_partitioned() {
        let partitions = relation.partitions.iter();
        let each = |partition: &Oid| validate_partition(environment, *partition, is_default);
        return partitions.into_iter().try_for_each(each);
    }
    let target = environment.target(table)?;
    let codec = RowCodec::new(&relation)?;
    let scope = Scope::detached(&**environment, &[], &[]);
    each_row(environment, &relation, |stored| {
        for row in stored {
            let row = codec.decode(&row.value)?;
            if !belongs(&target.bounds, &row, &scope)? {
                let name = &relation.name;
                let message = match is_default {
                    true => format!(
                        "updated partition constraint for default partition \"{name}\" would be \
                         violated by some row"
                    ),
                    false => {
                        format!(
                            "partition constraint of relation \"{name}\" is violated by some row"
                        )
                    }
                };
                return Err(SqlError::new(sqlstate::CHECK_VIOLATION, message));
            }
        }
        Ok(())
    })
}

fn validate_not_null(
    environment: &Arc<StatementEnvironment>,
    table: Oid,
    number: catalog::AttributeNumber,
) -> SqlResult<()> {
    let relation = relation(environment, table)?;
    let column = relation.column_by_number(number).ok_or_else(|| missing(table))?;
    let text = format!(
        "SELECT 1 FROM {} WHERE {} IS NULL LIMIT 1",
        own_rows(environment, &relation),
        catalog::quote_identifier(&column.name)
    );
    if query_all(environment, &text)?.is_empty() {
        return Ok(());
    }
    Err(SqlError::new(
        sqlstate::NOT_NULL_VIOLATION,
        format!(
            "column \"{}\" of relation \"{}\" contains null values",
            column.name, relation.name
        ),
    )
    .column(&column.name))
}

fn validate_domain(
    environment: &Arc<StatementEnvironment>,
    table: Oid,
    number: catalog::AttributeNumber,
    check: Option<&str>,
) -> SqlResult<()> {
    let relation = relation(environment, table)?;
    let column = relation.column_by_number(number).ok_or_else(|| missing(table))?;
    let owner = catalog::bound::Owner::None;
    let condition = check.map(|text| catalog::bound::expression(&environment.catalog, owner, text));
    let condition = condition.transpose()?.map(|condition| condition.to_string());
    let text = format!(
        "SELECT 1 FROM (SELECT {} AS value FROM {}) AS v WHERE NOT ({}) LIMIT 1",
        catalog::quote_identifier(&column.name),
        qualified(environment, &relation),
        condition.as_deref().unwrap_or("pg_catalog.num_nulls(value) = 0"),
    );
    if query_all(environment, &text)?.is_empty() {
        return Ok(());
    }
    let (state, what) = match check {
        Some(_) => (sqlstate::CHECK_VIOLATION, "values that violate the new constraint"),
        None => (sqlstate::NOT_NULL_VIOLATION, "null values"),
    };
    let message =
        format!("column \"{}\" of table \"{}\" contains {what}", column.name, relation.name);
    Err(SqlError::new(state, message).column(&column.name))
}

/// Whether a table is known to have no rows, as is usual in a migration.
fn is_empty(environment: &StatementEnvironment, table: &Relation) -> SqlResult<bool> {
    if table.is_partitioned() {
        return Ok(false);
    }
    let mut rows = Vec::new();
    let more =
        scan_rows(environment, table)?.next_batch(&mut rows, 1).map_err(errors::from_read)?;
    Ok(!more && rows.is_empty())
}

/// Fails if an existing row of `table` violates the foreign key `oid`. If `detached` names a former
/// partition of the referenced table, only the rows that refer to that partition are violations.
fn validate_foreign_key(
    environment: &Arc<StatementEnvironment>,
    table: Oid,
    oid: Oid,
    detached: Option<Oid>,
) -> SqlResult<()> {
    let child = relation(environment, table)?;
    let constraint = constraint(&child, oid)?;
    let catalog::ConstraintKind::ForeignKey(key) = &constraint.kind else {
        return Err(missing(oid));
    };
    if is_empty(environment, &child)? {
        return Ok(());
    }
    let parent = relation(environment, key.parent)?;
    let name = |relation: &Relation, number: catalog::AttributeNumber| {
        relation
            .column_by_number(number)
            .map(|column| catalog::quote_identifier(&column.name))
            .ok_or_else(|| missing(relation.oid))
    };
    let mut present = Vec::new();
    let mut equal = Vec::new();
    let mut selected = Vec::new();
    for (own, theirs) in key.columns.iter().zip(&key.parent_columns) {
        let (own, theirs) = (name(&child, *own)?, name(&parent, *theirs)?);
        present.push(format!("c.{own} IS NOT NULL"));
        equal.push(format!("p.{theirs} = c.{own}"));
        selected.push(format!("c.{own}::text"));
    }
    // MATCH FULL exempts only keys that are entirely NULL.
    let joiner = if key.match_full { " OR " } else { " AND " };
    let (test, searched) = match detached {
        Some(partition) => ("EXISTS", relation(environment, partition)?),
        None => ("NOT EXISTS", Arc::clone(&parent)),
    };
    let text = format!(
        "SELECT {} FROM {} c WHERE ({}) AND {test} (SELECT 1 FROM {} p WHERE {}) LIMIT 1",
        selected.join(", "),
        own_rows(environment, &child),
        present.join(joiner),
        own_rows(environment, &searched),
        equal.join(" AND ")
    );
    let rows = query_all(environment, &text)?;
    let Some(row) = rows.first() else { return Ok(()) };
    let values: Vec<String> = row
        .iter()
        .map(|value| match value {
            Datum::Text(text) => text.to_string(),
            _ => "null".to_owned(),
        })
        .collect();
    let names: Vec<String> = key
        .columns
        .iter()
        .filter_map(|number| child.column_by_number(*number).map(|column| column.name.clone()))
        .collect();
    Err(SqlError::new(
        sqlstate::FOREIGN_KEY_VIOLATION,
        format!(
            "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
            child.name, constraint.name
        ),
    )
    .detail(format!(
        "Key ({})=({}) is not present in table \"{}\".",
        names.join(", "),
        values.join(", "),
        parent.name
    ))
    .constraint(&constraint.name))
}

/// Inserts the result of a query, checking the user's privileges on its sources. Returns the row
/// count.
fn populate(environment: &Arc<StatementEnvironment>, table: Oid, text: &str) -> SqlResult<u64> {
    let relation = relation(environment, table)?;
    let schema = environment.catalog.schema(relation.schema).ok_or_else(|| missing(table))?;
    let mut query = catalog::bound::query(&environment.catalog, text)?;
    let insert = ast::Statement::Insert(Box::new(ast::Insert {
        // Move the query's WITH clause up to the INSERT, because a WITH clause that modifies data
        // must be at the top level of a statement.
        with: query.with.take(),
        table: ast::ObjectName {
            parts: vec![schema.name.clone(), relation.name.clone()],
            location: 0,
        },
        alias: None,
        columns: Vec::new(),
        overriding: ast::Overriding::None,
        source: ast::InsertSource::Query(query),
        on_conflict: None,
        returning: None,
        location: 0,
    }));
    let options = planner::PlanOptions {
        fills: true,
        definition: Some(text),
        ..planner::PlanOptions::default()
    };
    let mut plan = planner::plan_statement(&insert, &**environment, &options)?;
    // Skip the privilege check on the target: filling a relation from its query needs no INSERT
    // privilege on it.
    let all = plan.relations.clone();
    plan.relations.retain(|used| used.relation.oid != table);
    crate::execution::privileges::check(&plan, environment)?;
    plan.relations = all;
    execute(environment, plan, Author::User, drop)
}
