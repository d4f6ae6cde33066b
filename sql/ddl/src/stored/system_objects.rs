//! Keeps the system relations, columns and functions of cluster version 5 out of stored definitions
//! while some node may lack them.

use catalog::AttributeNumber;
use catalog::bound::Reference;
use functions::extensions::needs_version_5;
use planner::bind::stored::BoundDefinition;
use protocol::Feature;
use types::{Oid, SqlResult};

use crate::DdlEnvironment;

/// `sys.iam_pg_role_mappings`, its row type and that type's array.
const ROLE_MAPPINGS: [Oid; 3] = [13_380, 13_381, 13_382];
/// `sys.jobs`, and the number of its columns before cluster version 5.
const JOBS: Oid = 13_106;
const OLDER_JOB_COLUMNS: AttributeNumber = 8;

/// Fails if some node may lack the built-in relation, type or function `oid`.
pub(crate) fn require_object(environment: &dyn DdlEnvironment, oid: Oid) -> SqlResult<()> {
    if ROLE_MAPPINGS.contains(&oid) {
        require(environment, "sys.iam_pg_role_mappings")
    } else if needs_version_5(oid) {
        require(environment, "this function")
    } else {
        Ok(())
    }
}

/// Fails if some node may lack a system object that the definition uses.
pub(super) fn require_all(
    environment: &dyn DdlEnvironment,
    bound: &BoundDefinition,
) -> SqlResult<()> {
    let BoundDefinition { tree, properties, .. } = bound;
    let functions = properties.functions.iter().map(|function| function.oid);
    let relations = tree.ranges.iter().map(|range| range.relation);
    for oid in functions.chain(relations).chain(properties.named_objects.iter().copied()) {
        require_object(environment, oid)?;
    }
    let Some(jobs) = environment.catalog().relation(JOBS) else { return Ok(()) };
    for column in jobs.live_columns().filter(|column| column.number > OLDER_JOB_COLUMNS) {
        if tree.references.contains(&Reference::Column(JOBS, column.number))
            || tree
                .fields
                .iter()
                .any(|one| one.composite == jobs.type_oid && one.name == column.name)
        {
            require(environment, &format!("column \"{}\" of sys.jobs", column.name))?;
        }
    }
    Ok(())
}

fn require(environment: &dyn DdlEnvironment, object: &str) -> SqlResult<()> {
    environment.require_version(Feature::DsqlFunctions, &format!("{object} in a stored definition"))
}
