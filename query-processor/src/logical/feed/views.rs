//! `pg_replication_slots` and `pg_stat_replication`. Both cover the whole cluster, and show the
//! newest state instead of the transaction's snapshot.

use catalog::privileges::{has_privileges_of, reads_all_statistics};
use catalog::{Catalog, SessionActivity};
use change_feed::lsn;
use change_feed::record::{SenderProgress, Slot};
use types::network::Inet;
use types::{Datum, Row, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::execution::peers::list_sessions;
use crate::services::peers::SessionFilter;

fn read_slots(environment: &StatementEnvironment) -> SqlResult<Vec<Slot>> {
    environment.transaction.note_unlisted_read();
    let storage = &*environment.services.storage;
    Slot::read_all(storage, storage.watermark())
}

pub fn slots(environment: &StatementEnvironment) -> SqlResult<Vec<Row>> {
    let row = |slot: Slot| slot_row(&environment.catalog, &slot);
    Ok(read_slots(environment)?.into_iter().map(row).collect())
}

fn slot_row(catalog: &Catalog, slot: &Slot) -> Row {
    let database = catalog.databases().find(|database| database.oid == slot.database);
    let shown = |tau| Datum::Unsigned(lsn::end(tau).0);
    let is_valid = slot.invalidation.is_none();
    let status = match (is_valid, slot.missing_after) {
        (true, None) => "reserved",
        (true, Some(_)) => "unreserved",
        (false, _) => "lost",
    };
    vec![
        Datum::text(slot.name.as_str()),
        Datum::text(slot.plugin.name()),
        Datum::text("logical"),
        Datum::Oid(slot.database),
        database.map_or(Datum::Null, |database| Datum::text(database.name.as_str())),
        Datum::Bool(slot.is_temporary),
        Datum::Bool(slot.owner.is_some()),
        slot.owner.as_ref().map_or(Datum::Null, |owner| Datum::Int4(owner.process_id)),
        // xmin and catalog_xmin: a slot retains versions by timestamp, not by transaction id.
        Datum::Null,
        Datum::Null,
        if is_valid { shown(slot.progress.restart) } else { Datum::Null },
        shown(slot.progress.confirmed),
        Datum::text(status),
        Datum::Null,
        Datum::Bool(false),
        Datum::Bool(false),
    ]
}

pub fn senders(environment: &StatementEnvironment) -> SqlResult<Vec<Row>> {
    let owners = read_slots(environment)?.into_iter().filter_map(|slot| slot.owner);
    let senders: Vec<_> = owners.filter_map(|one| Some((one.process_id, one.sender?))).collect();
    if senders.is_empty() {
        return Ok(Vec::new());
    }
    let row = |session: SessionActivity| {
        let (_, progress) = senders.iter().find(|(id, _)| *id == session.process_id)?;
        Some(sender_row(environment, session, *progress))
    };
    Ok(list_sessions(environment, SessionFilter::All)?.into_iter().filter_map(row).collect())
}

fn sender_row(
    environment: &StatementEnvironment,
    session: SessionActivity,
    progress: SenderProgress,
) -> Row {
    let (catalog, role) = (&*environment.catalog, environment.role.oid());
    let is_visible =
        has_privileges_of(catalog, role, session.user_oid) || reads_all_statistics(catalog, role);
    let position = |lsn| if lsn == 0 { Datum::Null } else { Datum::Unsigned(lsn) };
    let address = session.client_address.and_then(|text| Inet::parse(&text, false).ok());
    let public = [
        Datum::Int4(session.process_id),
        Datum::Oid(session.user_oid),
        Datum::text(session.user),
        Datum::text(session.application_name),
    ];
    let private = [
        address.map_or(Datum::Null, |address| Datum::Inet(address.into())),
        Datum::Null,
        Datum::Int4(session.client_port),
        Datum::TimestampTz(session.started_at),
        Datum::Null,
        Datum::text(if progress.has_caught_up { "streaming" } else { "catchup" }),
        position(progress.sent),
        position(progress.written),
        position(progress.flushed),
        position(progress.applied),
        // The three lags are not measured.
        Datum::Null,
        Datum::Null,
        Datum::Null,
        Datum::Int4(0),
        Datum::text("async"),
        progress.replied_at.map_or(Datum::Null, Datum::TimestampTz),
    ];
    public
        .into_iter()
        .chain(private.map(|one| if is_visible { one } else { Datum::Null }))
        .collect()
}
