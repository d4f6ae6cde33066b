//! Lists the partition keys and stored generated columns that ignore collations in functions and
//! records. Such indexes are in `sys.stale_indexes`.

use catalog::bound::{self, Site};
use catalog::{Generated, quote_identifier};
use query_processor::inspection::StatementEnvironment;
use types::SqlResult;

use crate::{Reporter, qualified};

const REASON: &str = "it ignores collations in functions and records, as up to release 0.4.0; \
                      define it again to change that";

pub fn check(environment: &StatementEnvironment, reporter: &mut Reporter) -> SqlResult<()> {
    for table in environment.catalog.relations() {
        let name = || qualified(&environment.catalog, table.schema, &table.name);
        for stored in bound::stored_in_relation(table) {
            let object = if stored.site == Site::PartitionKey {
                format!("partition key of {}", name())
            } else if let Site::Generated(number) = stored.site
                && let Some(column) = table.column_by_number(number)
                && column.generated == Generated::Stored
            {
                format!("column {}.{}", name(), quote_identifier(&column.name))
            } else {
                continue;
            };
            if planner::ignores_collations(table, stored.text, environment) {
                reporter.warning(object, REASON.to_owned())?;
            }
        }
    }
    Ok(())
}
