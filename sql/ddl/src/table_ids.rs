//! Allocates the table ids and index ids under which rows are stored.

use catalog::Relation;
use protocol::TableId;
use protocol::key::{FIRST_SPREAD_TABLE, homed_table, spread_table};
use protocol::key_placement::{FIRST_PLACED_INDEX, LeadingType};
use types::{SqlResult, sqlstate};

use crate::DdlEnvironment;
use crate::context::DdlContext;
use crate::errors::error;

/// A temporary table reuses no index ids, so an index build warns once fewer than this many are left.
const LOW_INDEX_IDS: u16 = 10_000;

/// The value of the table's `home_region` parameter.
pub(crate) fn home_region(relation: &Relation) -> Option<&str> {
    let option = relation.options.iter().find(|(name, _)| name == "home_region");
    option.map(|(_, region)| region.as_str())
}

/// Allocates the id under which a new index of the table stores its entries.
pub(crate) fn allocate_index_id(ddl: &mut DdlContext<'_>, table: &mut Relation) -> SqlResult<u16> {
    let id = allocate_placed_index_id(ddl.environment(), table, None)?;
    let left = FIRST_PLACED_INDEX.saturating_sub(table.next_index);
    if table.is_temporary() && left < LOW_INDEX_IDS {
        let message = format!(
            "temporary table \"{}\" can get only {left} more index builds, until it is recreated",
            table.name
        );
        ddl.effects_mut().warning(sqlstate::WARNING, message);
    }
    Ok(id)
}

/// Allocates the id of a new index that may be placed by its leading column.
pub fn allocate_placed_index_id(
    environment: &dyn DdlEnvironment,
    table: &mut Relation,
    leading: Option<LeadingType>,
) -> SqlResult<u16> {
    // Placed numbers repeat, so each index of the table may have taken one of the next ones.
    for _ in 0..=table.indexes.len() {
        let id = environment.allocate_index_id(table, leading)?;
        if id >= FIRST_PLACED_INDEX {
            break;
        }
        table.next_index = table.next_index.max(id + 1);
        let number = leading.map_or(id, |leading| leading.index_number(id));
        if table.indexes.iter().all(|index| index.number != number) {
            return Ok(number);
        }
    }
    Err(error(sqlstate::PROGRAM_LIMIT_EXCEEDED, "the table has run out of index ids"))
}

/// Allocates a table id for the rows of a new, rewritten or truncated table.
pub(crate) fn allocate_table_id(
    environment: &dyn DdlEnvironment,
    relation: &Relation,
) -> SqlResult<TableId> {
    let home = home_region_number(environment, relation)?;
    if relation.is_temporary() {
        return environment.allocate_temporary_table();
    }
    environment.allocate_table_id(match home {
        None => spread_table(0),
        Some(home) => homed_table(home, 0).expect("the cluster has at most 64 home regions"),
    })
}

/// Returns the position of the table's `home_region` parameter in the cluster's list of regions, or
/// `None` if the parameter is not set.
fn home_region_number(
    environment: &dyn DdlEnvironment,
    relation: &Relation,
) -> SqlResult<Option<u32>> {
    let Some(region) = home_region(relation) else { return Ok(None) };
    if relation.is_temporary() {
        let message = "a temporary table cannot have a home region";
        return Err(error(sqlstate::INVALID_TABLE_DEFINITION, message));
    }
    let regions = environment.home_regions();
    let number = regions.iter().position(|known| known == region);
    let number = number.and_then(|number| u32::try_from(number).ok());
    number.map(Some).ok_or_else(|| {
        let message = format!("region \"{region}\" is not a home region");
        let failure = error(sqlstate::INVALID_PARAMETER_VALUE, message);
        match regions.is_empty() {
            true => failure.hint(
                "Home regions are set when the cluster is created: quorate start --home-regions.",
            ),
            false => failure.hint(format!("Available home regions: {}.", regions.join(", "))),
        }
    })
}

/// Chooses the id under which a new table's rows are stored. It is derived from the table's OID,
/// unless that is too large or has old rows, or the table is temporary or has the `home_region` parameter.
pub(crate) fn assign_table_id(
    environment: &dyn DdlEnvironment,
    relation: &mut Relation,
) -> SqlResult<()> {
    let is_apart = relation.is_temporary() || home_region(relation).is_some();
    let derived =
        (!is_apart && relation.oid < FIRST_SPREAD_TABLE).then(|| spread_table(relation.oid));
    relation.table_id = match derived {
        Some(table) if !environment.has_old_rows(table)? => table,
        _ => allocate_table_id(environment, relation)?,
    };
    Ok(())
}
