//! The rows of `sys.placement_advice`: the `placement` parameters that would have saved remote reads in
//! the statements that this node has run. Sizes and skew come from the last ANALYZE.

use std::collections::HashMap;

use catalog::privileges::{has_privileges_of, reads_all_statistics};
use catalog::{ConstraintKind, Index, IndexKey, Relation, RelationKind, qualified};
use planner::Statistics;
use protocol::key::home_of;
use protocol::key_placement::Placement;
use types::{Datum, Oid, Row};

use crate::execution::environment::StatementEnvironment;

/// Fewer reads are no reason to rewrite a table.
const READS_MIN: i64 = 100;
/// The limits for a table on every node.
const SMALL_ROWS_MAX: f64 = 10_000.0;
const SMALL_BYTES_MAX: f64 = (16 << 20) as f64;
const READS_PER_WRITE_MIN: i64 = 10;
/// The limits for a leading column. Each of its values will have all its rows in one slot.
const VALUES_MIN: f64 = 20.0;
const COMMON_FRACTION_MAX: f64 = 0.1;

#[derive(Clone, Copy, Default)]
struct Counts {
    scans: i64,
    leading_scans: i64,
    inserted: i64,
    written: i64,
}

/// The counts of each table and index that has been used.
struct Observed(HashMap<Oid, Counts>);

struct Advice<'a> {
    /// `None` if the parameter belongs on the table.
    index: Option<&'a Index>,
    placement: &'static str,
    reads: i64,
    reason: String,
}

impl Observed {
    fn read(environment: &StatementEnvironment) -> Observed {
        let services = &environment.services;
        let rows = services.shared.monitor.view_rows(services, "placement_use").unwrap_or_default();
        let read = |row: Row| match row[..] {
            [
                Datum::Oid(relation),
                Datum::Int8(scans),
                Datum::Int8(leading_scans),
                Datum::Int8(inserted),
                Datum::Int8(written),
            ] => Some((relation, Counts { scans, leading_scans, inserted, written })),
            _ => None,
        };
        Observed(rows.into_iter().filter_map(read).collect())
    }

    fn of(&self, relation: Oid) -> Counts {
        self.0.get(&relation).copied().unwrap_or_default()
    }

    /// `checks` is the number of inserted rows whose foreign keys refer to the table.
    fn for_every_node(
        &self,
        table: &Relation,
        size: &Statistics,
        checks: i64,
    ) -> Option<Advice<'static>> {
        let own = self.of(table.oid);
        let by_index: i64 = table.indexes.iter().map(|index| self.of(index.oid).scans).sum();
        let reads = own.scans + by_index + checks;
        let is_small = size.rows <= SMALL_ROWS_MAX && size.size_bytes <= SMALL_BYTES_MAX;
        (is_small && reads >= READS_MIN.max(own.written * READS_PER_WRITE_MIN)).then(|| {
            let reason =
                format!("the table has {:.0} rows, and {} were written", size.rows, own.written);
            Advice { index: None, placement: "every_node", reads, reason }
        })
    }
}

/// The advice to place by the leading column of `index`, unless a few values have most of the rows.
fn for_leading_column<'a>(
    (table, statistics): (&Relation, &Statistics),
    index: &'a Index,
    reads: i64,
) -> Option<Advice<'a>> {
    let IndexKey::Column(number) = index.columns.first()?.key else { return None };
    let (name, column) = (&table.column_by_number(number)?.name, statistics.column(number)?);
    let values =
        if column.distinct < 0.0 { -column.distinct * statistics.rows } else { column.distinct };
    let is_even = values >= VALUES_MIN
        && column.most_common.iter().all(|(_, fraction)| *fraction <= COMMON_FRACTION_MAX);
    let is_possible = ddl::leading_type(table, index).is_some()
        && Placement::of_index(table.table_id, index.number) == Placement::WholeKey;
    (reads >= READS_MIN && is_even && is_possible).then(|| Advice {
        index: Some(index).filter(|index| !index.primary),
        placement: "leading_column",
        reads,
        reason: format!("scans select one of about {values:.0} values of \"{name}\""),
    })
}

fn advise<'a>(
    environment: &StatementEnvironment,
    observed: &Observed,
    table: &'a Relation,
) -> Vec<Advice<'a>> {
    let children =
        table.referenced_by.iter().filter_map(|child| environment.catalog.relation(*child));
    let checks = children.flat_map(|child| {
        let keys = child.constraints.iter().filter(|constraint| {
            matches!(&constraint.kind, ConstraintKind::ForeignKey(key) if key.parent == table.oid)
        });
        keys.map(move |_| observed.of(child.oid).inserted)
    });
    let checks: i64 = checks.sum();
    let is_used = |oid: Oid| observed.0.contains_key(&oid);
    if checks == 0 && !is_used(table.oid) && !table.indexes.iter().any(|index| is_used(index.oid)) {
        return Vec::new();
    }
    let Some(analyzed) = environment.analyzed(table.oid) else { return Vec::new() };
    let statistics = &*analyzed.statistics;
    let is_free = home_of(table.table_id).is_none()
        && Placement::of_table(table.table_id) == Placement::WholeKey;
    if is_free && let Some(advice) = observed.for_every_node(table, statistics, checks) {
        return vec![advice];
    }
    let reads = |index: &Index| observed.of(index.oid).leading_scans;
    let (following, others): (Vec<&Index>, Vec<&Index>) =
        table.indexes.iter().partition(|index| is_free && table.leads_like_primary_key(index));
    let of_rows = table.primary_key().map(|key| (key, following.into_iter().map(reads).sum()));
    let of_indexes = others.into_iter().filter(|index| !index.primary).map(|one| (one, reads(one)));
    let candidates = of_rows.into_iter().chain(of_indexes);
    candidates
        .filter_map(|(index, reads)| for_leading_column((table, statistics), index, reads))
        .collect()
}

/// The advice for the tables that the reader owns, or for all if it may read all statistics.
pub fn rows(environment: &StatementEnvironment) -> Vec<Row> {
    let (catalog, reader) = (&*environment.catalog, environment.role.oid());
    let (observed, sees_all) = (Observed::read(environment), reads_all_statistics(catalog, reader));
    let mut rows = Vec::new();
    for table in catalog.relations().filter(|table| catalog::is_stored(table.kind)) {
        let is_visible = sees_all || has_privileges_of(catalog, reader, table.owner);
        let is_shown = is_visible && !table.is_temporary() && !table.is_partitioned();
        let Some(schema) = catalog.schema(table.schema).filter(|_| is_shown) else { continue };
        for Advice { index, placement, reads, reason } in advise(environment, &observed, table) {
            let (kind, name) = match index {
                Some(index) => ("INDEX", &index.name),
                None if table.kind == RelationKind::Table => ("TABLE", &table.name),
                None => ("MATERIALIZED VIEW", &table.name),
            };
            let name = qualified(&schema.name, name);
            rows.push(vec![
                Datum::text(schema.name.as_str()),
                Datum::text(table.name.as_str()),
                index.map_or(Datum::Null, |index| Datum::text(index.name.as_str())),
                Datum::text(placement),
                Datum::Int8(reads),
                Datum::text(reason.as_str()),
                Datum::text(format!("ALTER {kind} {name} SET (placement = {placement})").as_str()),
            ]);
        }
    }
    rows
}
