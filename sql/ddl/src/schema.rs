//! CREATE SCHEMA and ALTER SCHEMA … RENAME.

use catalog::{Descriptor, Schema};
use syntax::ast::{CreateSchema, ObjectName, Statement};
use types::{SqlResult, sqlstate};

use crate::context::DdlContext;
use crate::errors::error;
use crate::{dispatch, display, lookup, privileges};

pub(crate) fn rename_schema(ddl: &mut DdlContext<'_>, old: &str, new: &str) -> SqlResult<()> {
    let schema = lookup::resolve_schema(ddl.catalog(), old)?;
    privileges::require_schema_owner(ddl.scope(), &schema)?;
    if ddl.catalog().schema_by_name(new).is_some() {
        return Err(error(sqlstate::DUPLICATE_SCHEMA, format!("schema \"{new}\" already exists")));
    }
    require_schema_name(new)?;
    let changed = catalog::Schema { name: new.to_owned(), ..(*schema).clone() };
    ddl.put(Descriptor::Schema(changed));
    Ok(())
}

pub(crate) fn create_schema(ddl: &mut DdlContext<'_>, create: &CreateSchema) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE SCHEMA");
    let owner = match &create.authorization {
        Some(role) => lookup::resolve_role(ddl.scope(), role)?,
        None => ddl.role(),
    };
    let name = match &create.name {
        Some(name) => name.clone(),
        None => display::role_name(ddl.catalog(), owner),
    };
    let may_create = ddl
        .catalog()
        .database_by_name(&planner::CatalogView::database_name(ddl.environment()))
        .is_none_or(|database| {
            privileges::has_privilege(
                ddl.catalog(),
                database.grants.as_deref(),
                database.owner,
                'C',
                ddl.role(),
            )
        });
    if !may_create {
        let database = planner::CatalogView::database_name(ddl.environment());
        return Err(error(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            format!("permission denied for database {database}"),
        ));
    }
    privileges::require_can_set_role(ddl.scope(), owner)?;
    require_schema_name(&name)?;
    if ddl.catalog().schema_by_name(&name).is_some() {
        let message = format!("schema \"{name}\" already exists");
        if create.if_not_exists {
            ddl.effects_mut().notice(sqlstate::DUPLICATE_SCHEMA, format!("{message}, skipping"));
            return Ok(());
        }
        return Err(error(sqlstate::DUPLICATE_SCHEMA, message));
    }
    let schema = Schema {
        oid: ddl.allocate_oid()?,
        name: name.clone(),
        owner,
        grants: None,
        comment: None,
        built_ins: Default::default(),
    };
    let oid = schema.oid;
    ddl.put(Descriptor::Schema(schema));
    let mut elements = create.elements.clone();
    elements.iter_mut().try_for_each(|element| qualify_element(element, &name))?;
    elements.sort_by_key(|element| match element {
        Statement::CreateSequence(_) => 0,
        Statement::CreateTable(_) => 1,
        Statement::CreateView(_) => 2,
        _ => 3,
    });
    ddl.in_new_schema(oid, owner, |ddl| {
        elements.iter().try_for_each(|element| dispatch::run_statement(ddl, element))
    })?;
    ddl.effects_mut().set_tag("CREATE SCHEMA");
    Ok(())
}

/// Qualifies the object name in one subcommand of CREATE SCHEMA with `schema`. Fails if the name is
/// already qualified with another schema.
fn qualify_element(statement: &mut Statement, schema: &str) -> SqlResult<()> {
    let place = |name: &mut ObjectName| {
        if name.parts.len() == 1 {
            name.parts.insert(0, schema.to_owned());
        }
        if name.schema() == Some(schema) {
            return Ok(());
        }
        Err(error(
            sqlstate::INVALID_SCHEMA_DEFINITION,
            format!(
                "CREATE specifies a schema ({}) different from the one being created ({schema})",
                name.schema().unwrap_or("")
            ),
        ))
    };
    match statement {
        Statement::CreateTable(create) => place(&mut create.name),
        Statement::CreateView(create) => place(&mut create.name),
        Statement::CreateSequence(create) => place(&mut create.name),
        Statement::CreateIndex(create) => place(&mut create.table.name),
        Statement::CreateTrigger(create) => place(&mut create.table),
        _ => Ok(()),
    }
}

fn require_schema_name(name: &str) -> SqlResult<()> {
    if name.starts_with("pg_") {
        return Err(error(sqlstate::RESERVED_NAME, format!("unacceptable schema name \"{name}\""))
            .detail("The prefix \"pg_\" is reserved for system schemas."));
    }
    Ok(())
}
