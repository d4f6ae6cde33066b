//! Keeps the system relations, columns and functions of cluster version 5 and later out of stored
//! definitions while some node may lack them.

use catalog::AttributeNumber;
use catalog::bound::Reference;
use functions::extensions::{needs_version_5, replays_lost_commits};
use planner::bind::stored::BoundDefinition;
use protocol::Feature;
use types::{Oid, SqlResult};

use crate::DdlEnvironment;

/// The new views. The two OIDs after a view's are those of its row type and of that type's array.
const VIEWS: [(Oid, &str, Feature); 3] = [
    (13_380, "sys.iam_pg_role_mappings", Feature::DsqlFunctions),
    (13_400, "sys.statements", Feature::Diagnosis),
    (13_403, "sys.statistics_info", Feature::Diagnosis),
];
/// `sys.nodes`, `sys.jobs` and `sys.conflicts`, with the numbers of their columns before cluster version 5.
const WIDENED: [(Oid, AttributeNumber, Feature); 3] = [
    (13_100, 10, Feature::Diagnosis),
    (13_106, 8, Feature::DsqlFunctions),
    (13_109, 7, Feature::Diagnosis),
];

/// Fails if some node may lack the built-in relation, type or function `oid`.
pub(crate) fn require_object(environment: &dyn DdlEnvironment, oid: Oid) -> SqlResult<()> {
    if let Some((_, name, feature)) = VIEWS.iter().find(|view| (view.0..view.0 + 3).contains(&oid))
    {
        require(environment, *feature, name)
    } else if needs_version_5(oid) {
        require(environment, Feature::DsqlFunctions, "this function")
    } else if replays_lost_commits(oid) {
        require(environment, Feature::GuardedReplay, "this function")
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
    for (oid, older_columns, feature) in WIDENED {
        let Some(view) = environment.catalog().relation(oid) else { continue };
        for column in view.live_columns().filter(|column| column.number > older_columns) {
            if tree.references.contains(&Reference::Column(oid, column.number))
                || tree
                    .fields
                    .iter()
                    .any(|one| one.composite == view.type_oid && one.name == column.name)
            {
                let object = format!("column \"{}\" of sys.{}", column.name, view.name);
                require(environment, feature, &object)?;
            }
        }
    }
    Ok(())
}

fn require(environment: &dyn DdlEnvironment, feature: Feature, object: &str) -> SqlResult<()> {
    environment.require_version(feature, &format!("{object} in a stored definition"))
}
