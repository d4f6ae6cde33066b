//! Recreates schemas and roles that are missing but still referenced.
//!
//! SQL cannot name a table whose schema is missing, or revoke from a missing role. A placeholder
//! with the old OID makes both possible again. Placeholders have no privileges, and a placeholder
//! role cannot log in.

use std::collections::BTreeMap;

use catalog::{BOOTSTRAP_ROLE, Descriptor, DescriptorChange, Role, Schema};
use commit::CommitFailure;
use query_processor::errors;
use query_processor::inspection::SystemSession;
use query_processor::inspection::write_descriptors;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::references::{self, Reference};
use crate::{Event, Reporter, database_name};

pub fn schema_name(oid: Oid) -> String {
    format!("lost_schema_{oid}")
}

pub fn role_name(oid: Oid) -> String {
    format!("lost_role_{oid}")
}

pub fn run(system: &SystemSession, reporter: &mut Reporter) -> SqlResult<()> {
    let environment = system.services.block_on(system.begin())?;
    let catalog = &environment.catalog;
    let mut placeholders = BTreeMap::new();
    for descriptor in references::descriptors(&environment)? {
        for reference in references::missing(catalog, &descriptor) {
            if let Reference::Schema(oid) = reference
                && catalog.schema_by_name(&schema_name(oid)).is_none()
            {
                let database = database_name(catalog);
                let object = format!("schema {} in database {database}", schema_name(oid));
                placeholders.insert(object, schema(oid));
            } else if let Reference::Role(oid) = reference
                && catalog.role_by_name(&role_name(oid)).is_none()
            {
                placeholders.insert(format!("role {}", role_name(oid)), role(oid));
            }
        }
    }
    if placeholders.is_empty() {
        return Ok(());
    }
    let changes: Vec<_> = placeholders.values().cloned().map(DescriptorChange::Put).collect();
    write_descriptors(&environment, &changes)?;
    system.services.block_on(system.commit(&environment)).map_err(|failure| match failure {
        CommitFailure::Refused(refusal) => errors::from_refusal(refusal, |_, _| None),
        CommitFailure::Unknown { reason, .. } => {
            let message = format!("the restore may not have committed; run it again: {reason}");
            SqlError::new(sqlstate::TRANSACTION_RESOLUTION_UNKNOWN, message)
        }
    })?;
    placeholders.into_keys().try_for_each(|object| reporter.send(Event::Restored(object)))
}

fn schema(oid: Oid) -> Descriptor {
    let name = schema_name(oid);
    Descriptor::Schema(Schema {
        oid,
        name,
        owner: BOOTSTRAP_ROLE,
        grants: None,
        comment: None,
        built_ins: Default::default(),
    })
}

fn role(oid: Oid) -> Descriptor {
    Descriptor::Role(Role {
        oid,
        name: role_name(oid),
        superuser: false,
        inherit: true,
        create_role: false,
        create_database: false,
        login: false,
        replication: false,
        bypass_row_security: false,
        connection_limit: -1,
        verifier: None,
        valid_until: None,
        member_of: Vec::new(),
        settings: Vec::new(),
        default_privileges: Vec::new(),
        comment: None,
        default_privileges_elsewhere: Vec::new(),
        requires_admin_option: true,
    })
}
