//! ALTER … OWNER TO.

use catalog::Descriptor;
use syntax::ast::{AlterOwner, ObjectType};
use types::{Oid, SqlResult, sqlstate};

use crate::context::DdlContext;
use crate::errors::{error, must_be_owner, unsupported};
use crate::grant::acl;
use crate::lookup::{self, referenced_name};
use crate::{
    collation, database, display, large_object, operator, privileges, publication, routine_alter,
    sequence, statistics, user_type,
};

pub(crate) fn set_relation_owner(ddl: &mut DdlContext<'_>, oid: Oid, owner: Oid) -> SqlResult<()> {
    privileges::require_can_set_role(ddl.scope(), owner)?;
    let relation = lookup::relation_by_oid(ddl.catalog(), oid)?;
    privileges::require_may_own_in(ddl.scope(), relation.schema, owner)?;
    for relation in [oid].into_iter().chain(sequence::owned_sequences(ddl.catalog(), oid)) {
        ddl.update_relation(relation, |relation| {
            let old = relation.owner;
            acl::transfer_ownership(&mut relation.grants, old, owner);
            relation
                .columns
                .iter_mut()
                .for_each(|column| acl::transfer_ownership(&mut column.grants, old, owner));
            relation.owner = owner;
        })?;
    }
    Ok(())
}

pub(crate) fn alter_owner(ddl: &mut DdlContext<'_>, alter: &AlterOwner) -> SqlResult<()> {
    ddl.effects_mut().set_tag(&format!("ALTER {}", display::object_type_tag(alter.object_type)));
    let owner = lookup::resolve_role(ddl.scope(), &alter.owner)?;
    if routine_alter::is_routine(alter.object_type) {
        return routine_alter::set_routine_owner(ddl, alter.object_type, &alter.object, owner);
    }
    if alter.object_type == ObjectType::Operator {
        return operator::set_operator_owner(ddl, &alter.object, owner);
    }
    if alter.object_type == ObjectType::LargeObject {
        return large_object::set_owner(ddl, &alter.object, owner);
    }
    let name = referenced_name(&alter.object)?;
    match alter.object_type {
        ObjectType::Schema => {
            let schema = lookup::resolve_schema(ddl.catalog(), name.name())?;
            privileges::require_schema_owner(ddl.scope(), &schema)?;
            if schema.owner != owner {
                privileges::require_may_transfer_schema(ddl.scope(), owner)?;
            }
            let mut changed = catalog::Schema { owner, ..(*schema).clone() };
            acl::transfer_ownership(&mut changed.grants, schema.owner, owner);
            ddl.put(Descriptor::Schema(changed));
            Ok(())
        }
        ObjectType::Type | ObjectType::Domain => {
            let mut user_type = user_type::find_for_update(ddl.scope(), &name)?;
            privileges::require_type_owner(ddl.scope(), &user_type)?;
            privileges::require_may_transfer(ddl.scope(), user_type.schema, owner)?;
            acl::transfer_ownership(&mut user_type.grants, user_type.owner, owner);
            user_type.owner = owner;
            ddl.put_type(user_type);
            Ok(())
        }
        ObjectType::Database => {
            let Some(database) = ddl.catalog().database_by_name(name.name()).cloned() else {
                return Err(error(
                    sqlstate::INVALID_CATALOG_NAME,
                    format!("database \"{}\" does not exist", name.name()),
                ));
            };
            if !privileges::has_rights_of(ddl.scope(), database.owner) {
                return Err(must_be_owner("database", &database.name));
            }
            privileges::require_can_set_role(ddl.scope(), owner)?;
            database::require_may_create_databases(ddl.scope(), "change owner of")?;
            let mut changed = catalog::Database { owner, ..(*database).clone() };
            acl::transfer_ownership(&mut changed.grants, database.owner, owner);
            ddl.put(Descriptor::Database(changed));
            Ok(())
        }
        ObjectType::Table
        | ObjectType::View
        | ObjectType::MaterializedView
        | ObjectType::Sequence => {
            let relation = lookup::resolve_relation(ddl.scope(), &name)?;
            privileges::require_relation_owner(ddl.scope(), &relation)?;
            set_relation_owner(ddl, relation.oid, owner)
        }
        ObjectType::Collation => {
            collation::alter_collation(ddl, &alter.object, |one| one.owner = owner)
        }
        ObjectType::Publication => publication::set_owner(ddl, name.name(), owner),
        ObjectType::Statistics => statistics::set_statistics_owner(ddl, &name, owner),
        _ => Err(unsupported("objects of this kind have no owner to change")),
    }
}
