//! `sys.conflicts`, `sys.statements` and `sys.statistics_info`, which cover all nodes.
//!
//! The nodes send what they have. The reader's node removes what the reader's present privileges do
//! not cover.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use catalog::privileges::{
    has_database_privilege, has_privileges_of, has_schema_privilege, reads_all_statistics,
};
use catalog::{Catalog, Relation};
use protocol::TransactionId;
use protocol::key::FIRST_USER_TABLE;
use types::{Datum, Oid, Row, SqlResult, sqlstate};

use crate::errors::warning;
use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions::describe_key;
use crate::execution::peers::ask_cluster;
use crate::execution::privileges::may_read_key;
use crate::services::diagnosis::{Question, Report, reports_in, winners_in};
use crate::services::micros_of;
use crate::services::peers::Request;
use crate::statistics::conflicts::{Cause, Conflict, Finding, Location, Party};
use crate::statistics::usage::{Entry, StatementId, count};

/// The rows of `relation`, or `None` if it is not one of these views.
pub fn rows(
    environment: &StatementEnvironment,
    relation: &Relation,
) -> SqlResult<Option<Vec<Row>>> {
    let read = match (relation.schema, relation.name.as_str()) {
        (catalog::SYS, "conflicts") => Reader::conflicts,
        (catalog::SYS, "statements") => Reader::statements,
        (catalog::SYS, "statistics_info") => Reader::totals,
        _ => return Ok(None),
    };
    let role = environment.role.oid();
    if let Some(rows) = environment.usage.view_rows((relation.oid, role)) {
        return Ok(Some(rows));
    }
    environment.services.shared.monitor.publish_usage(&environment.services);
    let sees_all = reads_all_statistics(&environment.catalog, role);
    let mut rows = read(&mut Reader { environment, role, sees_all, unreachable: Vec::new() })?;
    rows.iter_mut().for_each(|row| row.resize(relation.columns.len(), Datum::Null));
    environment.usage.keep_view_rows((relation.oid, role), rows.clone());
    Ok(Some(rows))
}

struct Reader<'a> {
    environment: &'a StatementEnvironment,
    role: Oid,
    sees_all: bool,
    /// The nodes that have failed to answer. The reader waits for each only once.
    unreachable: Vec<u32>,
}

type Texts = BTreeMap<(Oid, StatementId), Datum>;

impl Reader<'_> {
    fn ask(&mut self, question: Question) -> SqlResult<Vec<Report>> {
        let request = Request::Diagnosis { question, skipped: self.unreachable.clone() };
        let replies = ask_cluster(self.environment, request)?;
        for node in &replies.unreachable {
            let message = format!("could not read the statistics of node {node}");
            self.environment.session.notice(warning(sqlstate::WARNING, &message));
        }
        self.unreachable.extend(&replies.unreachable);
        Ok(reports_in(replies))
    }

    fn only_database(&self) -> Option<Oid> {
        (!self.sees_all).then_some(self.environment.catalog.database)
    }

    fn totals(&mut self) -> SqlResult<Vec<Row>> {
        let mut rows = Vec::new();
        for Report { location, totals, .. } in self.ask(Question::Totals)? {
            rows.push([&place(&location)[..], &[Datum::Bool(true)], &totals.map(count)].concat());
        }
        for node in &self.unreachable {
            rows.push(vec![count((*node).into()), Datum::Null, Datum::Bool(false)]);
        }
        Ok(rows)
    }

    fn statements(&mut self) -> SqlResult<Vec<Row>> {
        let millis = |time: Duration| Datum::Float8(time.as_secs_f64() * 1_000.0);
        let mut rows = Vec::new();
        for report in self.ask(Question::Statements(self.only_database()))? {
            for Entry { database, id, text, times } in report.statements {
                limits::check();
                let (mut row, costs) = (Row::from(place(&report.location)), times.costs);
                row.extend([self.database_name(database), self.role_name(id.role)]);
                row.extend(self.statement(id, Datum::text(text)));
                row.extend(times.summary());
                row.push(millis(costs.failed_time));
                row.extend(
                    [costs.rows_read, costs.errors, costs.conflicts, costs.retries].map(count),
                );
                row.extend([costs.lock_wait, costs.snapshot_wait, costs.commit_wait].map(millis));
                row.extend([count(costs.cross_region_waits), millis(costs.cross_region_wait)]);
                // A plan can hold the values of parameters, which `pg_stat_activity` does not show.
                if let Some(plan) = report.plans.iter().find(|one| one.statement == (database, id))
                    && has_privileges_of(&self.environment.catalog, self.role, id.role)
                {
                    row.extend([
                        Datum::TimestampTz(plan.at),
                        millis(plan.took),
                        Datum::text(plan.text.as_str()),
                    ]);
                }
                rows.push(row);
            }
        }
        Ok(rows)
    }

    fn conflicts(&mut self) -> SqlResult<Vec<Row>> {
        let mut all = Vec::new();
        for report in self.ask(Question::Conflicts(self.only_database()))? {
            all.extend(report.conflicts.into_iter().map(|one| (one, report.location.clone())));
        }
        if all.is_empty() {
            return Ok(Vec::new());
        }
        all.sort_by_key(|(conflict, _)| Reverse(conflict.at));
        let searches = Vec::from_iter(all.iter().filter_map(|(conflict, _)| conflict.search));
        if !searches.is_empty() {
            let winners = winners_in(self.ask(Question::Winners(searches))?);
            for (conflict, _) in all.iter_mut().filter(|(one, _)| one.winner.is_none()) {
                conflict.winner = conflict.search.and_then(|search| winners.get(&search).cloned());
            }
        }
        let ids = all.iter().flat_map(|(one, _)| {
            let winner = one.winner.iter().map(|winner| (winner.database, winner.party.statement));
            winner.chain([(one.database, one.loser.statement)])
        });
        let reports = self.ask(Question::Texts(ids.collect()))?;
        let entries = reports.into_iter().flat_map(|report| report.statements);
        let texts = entries.map(|one| ((one.database, one.id), Datum::text(one.text))).collect();
        let (mut catalogs, mut rows) = (BTreeMap::new(), Vec::new());
        for (conflict, location) in &all {
            limits::check();
            let StatementEnvironment { services, catalog, .. } = self.environment;
            if !catalogs.contains_key(&conflict.database)
                && catalog.databases().any(|one| one.oid == conflict.database)
            {
                catalogs.insert(conflict.database, services.latest_catalog(conflict.database)?);
            }
            let catalog = catalogs.get(&conflict.database).cloned();
            rows.push(self.conflict(conflict, location, catalog.as_deref(), &texts));
        }
        Ok(rows)
    }

    fn conflict(
        &self,
        conflict: &Conflict,
        location: &Location,
        catalog: Option<&Catalog>,
        texts: &Texts,
    ) -> Row {
        let Conflict { finding, loser, winner, database, .. } = conflict;
        let id = |id: Option<TransactionId>| id.map_or(Datum::Null, |id| Datum::Uuid(id.0));
        let side = |party: &Party, database, location| {
            let text = texts.get(&(database, party.statement)).cloned().unwrap_or(Datum::Null);
            let names = [self.role_name(party.statement.role), Datum::text(&*party.application)];
            [place(location), names, self.statement(party.statement, text)].concat()
        };
        let (kind, cause) = finding.cause.names();
        let (name, key) = catalog.and_then(|all| self.table_and_key(all, finding)).unzip();
        // A function's RAISE can put any value into the detail, so monitoring roles do not see it.
        let is_own = has_privileges_of(&self.environment.catalog, self.role, loser.statement.role);
        let mut row = vec![
            Datum::TimestampTz(micros_of(conflict.at)),
            name.map_or(Datum::Null, Datum::text),
            key.flatten().map_or(Datum::Null, Datum::text),
            id(finding.loser),
            id(finding.winner.or(winner.as_ref().map(|winner| winner.id))),
            Datum::text(kind),
            Datum::Int4(loser.process_id),
            self.database_name(*database),
            Datum::text(cause),
            conflict.detail.as_deref().filter(|_| is_own).map_or(Datum::Null, Datum::text),
            Datum::Bool(conflict.is_retried),
        ];
        row.extend(side(loser, *database, location));
        if let Some(winner) = winner {
            row.push(Datum::Int4(winner.party.process_id));
            row.extend(side(&winner.party, winner.database, &winner.location));
        }
        row
    }

    /// The table's name, and the key if the reader could select it. Every system table is shown as
    /// `pg_catalog`.
    fn table_and_key(
        &self,
        catalog: &Catalog,
        finding: &Finding,
    ) -> Option<(String, Option<String>)> {
        let (table, key, role) = (finding.table?, &finding.key, self.role);
        if table.0 < FIRST_USER_TABLE {
            return Some(("pg_catalog".to_owned(), None));
        }
        let stored = catalog.relation_of_table(table).filter(|_| finding.cause != Cause::Schema);
        let relation = stored.or_else(|| catalog.relation(table.0))?;
        let schema = catalog.schema(relation.schema)?;
        let database = catalog.own_database()?;
        // After a rewrite, the table's key may have other columns than the recorded one.
        let may_read = stored.is_some()
            && (database.oid == self.environment.catalog.database
                || has_database_privilege(catalog, role, database, 'c', false))
            && has_schema_privilege(catalog, role, schema, 'U', false)
            && may_read_key(catalog, role, relation, key);
        let text =
            may_read.then(|| describe_key(catalog, relation, key, &self.environment.formats));
        Some((catalog::qualified(&schema.name, &relation.name), text.flatten()))
    }

    /// The columns `queryid` and `query`, under the rule of `pg_stat_statements`.
    fn statement(&self, id: StatementId, text: Datum) -> [Datum; 2] {
        match id.number {
            0 => [Datum::Null, Datum::Null],
            number if self.sees_all || id.role == self.role => [Datum::Int8(number), text],
            _ => [Datum::Null, Datum::text("<insufficient privilege>")],
        }
    }

    fn role_name(&self, oid: Oid) -> Datum {
        self.environment.catalog.role(oid).map_or(Datum::Null, |one| Datum::text(one.name.as_str()))
    }

    fn database_name(&self, oid: Oid) -> Datum {
        let found = self.environment.catalog.databases().find(|one| one.oid == oid);
        found.map_or(Datum::Null, |one| Datum::text(one.name.as_str()))
    }
}

/// The columns `node_id` and `region`.
fn place(location: &Location) -> [Datum; 2] {
    [count(location.node.into()), Datum::text(location.region.as_str())]
}
