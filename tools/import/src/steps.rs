//! The steps that the command's options select, and the states in which each is allowed.

use std::time::Duration;

use indicatif::HumanBytes;

use crate::database::{Session, Side};
use crate::error::Error;
use crate::inventory::Tables;
use crate::report::Severity;
use crate::state::{Stage, State};
use crate::stream::Stream;
use crate::{
    Import, checksum, compare, fence, inventory, loans, preflight, recopy, schema, switch,
};

/// The key of the advisory lock on the source that keeps two commands apart: "quorate" in ASCII.
const LOCK_KEY: i64 = 0x0071_756f_7261_7465;
/// How long the session of a command that was killed may take to end.
const LOCK_WAIT: Duration = Duration::from_secs(3);

pub async fn run(import: &Import<'_>) -> Result<(), Error> {
    let Import { options, source, target, .. } = import;
    source.session().await?.release();
    preflight::require_postgresql(source).await?;
    let target_exists = target.exists().await?;
    let is_reading = options.dry_run || options.status;
    let _lock = if is_reading { None } else { Some(lock(import).await?) };
    let state = if target_exists { State::load(import, !is_reading).await? } else { None };
    let Some(mut state) = state else { return without_state(import, target_exists).await };
    if is_reading {
        return status(import, &state).await;
    }
    if options.finish || options.abort {
        return end(import, &mut state).await;
    }
    state.upgrade(import).await?;
    switch::settle(import, &mut state).await?;
    if !options.accept.is_empty() && state.stage != Stage::Ending {
        recopy::skip_accepted(import, &mut state).await?;
    }
    if !options.recopy.is_empty() {
        recopy::request(import, &mut state).await?;
    }
    if state.stage != Stage::Ending {
        recopy::prepare(import, &mut state).await?;
    }
    let wanted = match (options.cut_over, options.retreat) {
        (true, _) => Some(Side::Target),
        (_, true) => Some(Side::Source),
        (false, false) => None,
    };
    let refuse = |message: &str| Err(Error::Usage(message.to_owned()));
    match (state.stage, wanted) {
        (Stage::Ending, _) => refuse("the import is ending; run --finish or --abort again"),
        (Stage::Copying, _) if wanted.is_some() || options.verify => {
            refuse("the copy is not complete; run the command without this step first")
        }
        (_, Some(side)) if side == state.writer => status(import, &state).await,
        (Stage::Detached, Some(_)) => refuse(
            "the last switch had no --stream-back, so the other database lacks the later changes",
        ),
        (_, Some(_)) => Box::pin(switch::run(import, &mut state)).await,
        (Stage::Detached, None) if options.verify => {
            let tables = inventory::imported(import, &state).await?;
            verify(import, &mut state, &tables, None).await
        }
        (Stage::Detached, None) => status(import, &state).await,
        (_, None) => Box::pin(follow(import, &mut state)).await,
    }
}

/// Takes the lock, which lasts as long as the returned session.
async fn lock<'a>(import: &'a Import<'_>) -> Result<Session<'a>, Error> {
    let session = import.source.session().await?;
    let wait = LOCK_WAIT.as_millis();
    match session
        .execute(&format!("SET lock_timeout = {wait}; SELECT pg_advisory_lock({LOCK_KEY})"))
        .await
    {
        Err(Error::Unavailable(_)) if !session.client().is_closed() => {
            Err(Error::Usage("another quorate import is running for this source".to_owned()))
        }
        outcome => outcome.map(|()| session),
    }
}

async fn without_state(import: &Import<'_>, target_exists: bool) -> Result<(), Error> {
    let Import { options, report, target, .. } = import;
    if options.finish || options.abort {
        return clean_source(import).await;
    }
    if options.status
        || options.verify
        || options.cut_over
        || options.retreat
        || !options.recopy.is_empty()
    {
        return Err(Error::Usage(format!(
            "no import into database {} is in progress",
            target.name()
        )));
    }
    let plan = Box::pin(schema::plan(import, target_exists)).await?;
    if options.dry_run {
        report.line("the import can start; nothing was changed");
        return Ok(());
    }
    if !target_exists {
        schema::create_database(import).await?;
    }
    schema::create(import, plan).await?;
    match State::load(import, true).await? {
        Some(mut state) if state.stage == Stage::Copying => {
            Box::pin(follow(import, &mut state)).await
        }
        _ => Err(Error::Superseded),
    }
}

/// Copies what is not copied yet, waits until the follower has caught up, and compares both.
async fn follow(import: &Import<'_>, state: &mut State) -> Result<(), Error> {
    let Import { options, report, source, target, .. } = import;
    let is_copying = state.stage == Stage::Copying;
    if is_copying {
        let lacking = inventory::without_identity(source).await?;
        for table in state.changed_identities.keys().filter(|table| lacking.contains(*table)) {
            source.alter(&format!("ALTER TABLE ONLY {table} REPLICA IDENTITY FULL")).await?;
        }
    }
    let tables = inventory::imported(import, state).await?;
    if state.writer == Side::Source {
        let fenced = fence::tables(target).await?;
        if !tables.keys().all(|table| fenced.contains(table)) {
            fence::close(target, state, &tables).await?;
        }
    }
    let stream = Stream::out_of(import, state.writer).await?;
    stream.publish(&tables).await?;
    if is_copying {
        stream.subscribe_and_copy(&tables).await?;
    }
    stream.refresh().await?;
    stream.wait_for_copy().await?;
    if is_copying {
        report.line("copied the rows");
        // An index build makes the subscription wait anyway. If the build's lease expired, one streamed
        // change would make it start again. The user may have corrected rows since the last attempt.
        stream.catch_up().await?;
        stream.disable().await?;
        let completed = schema::complete(import, state).await;
        completed.and(stream.enable().await)?;
        state.enter(import, Stage::Streaming).await?;
    }
    let lag = stream.catch_up().await?.as_secs_f64();
    let (writer, follower) = (state.writer, state.writer.other());
    report.line(&format!("the {follower} follows the {writer}, {lag:.2} s behind"));
    if !options.no_verify {
        verify(import, state, &tables, Some(&stream)).await?;
    }
    if !options.verify {
        report.line(next_steps(state));
    }
    Ok(())
}

/// Compares the databases. Only `--verify` fails on a different schema, because a change that is made
/// on both passes through that state.
async fn verify(
    import: &Import<'_>,
    state: &mut State,
    tables: &Tables,
    stream: Option<&Stream<'_>>,
) -> Result<(), Error> {
    let schemas = match import.options.verify {
        true => compare::require_equal(import, state).await.map(drop),
        false => Box::pin(compare::report(import, state, Severity::Warning)).await.map(drop),
    };
    state.enter(import, state.stage).await?;
    checksum::verify(import, tables, stream).await.and(schemas)
}

fn next_steps(state: &State) -> &'static str {
    match (state.stage, state.writer) {
        (Stage::Streaming, Side::Source) => "next: --cut-over, or --abort",
        (Stage::Streaming, Side::Target) => "next: --finish, or --retreat",
        (Stage::Detached | Stage::Ending, Side::Source) => "next: --abort",
        (Stage::Detached | Stage::Ending, Side::Target) => "next: --finish",
        (Stage::Copying | Stage::Switching | Stage::Switched, _) => {
            "next: unless the last command is still running, run it again"
        }
    }
}

async fn status(import: &Import<'_>, state: &State) -> Result<(), Error> {
    let (report, mut next) = (import.report, next_steps(state));
    report.line(&format!("stage: {}", format!("{:?}", state.stage).to_lowercase()));
    report.line(&format!("writer: {}", state.writer));
    if state.stage != Stage::Detached {
        let status = Stream::out_of(import, state.writer).await?.status().await?;
        let (name, side) = (&status.name, state.writer.other());
        report.line(&format!("subscription {name} on the {side}: {}", status.state));
        if let Some(bytes) = status.retained_bytes {
            report.line(&format!("WAL that the source keeps for it: {}", HumanBytes(bytes)));
        }
        if let Some(error) = &status.last_error {
            report.line(&format!("last error: {error}"));
            next =
                "next: if the error lasts, correct its cause, and run the command without a step";
        }
        report.record(|document| document.stream = Some(status));
    }
    report.line(next);
    Ok(())
}

/// Removes what the import has added to both databases. The state goes last, so that this can be
/// repeated. After `--finish` the source keeps its fence.
async fn end(import: &Import<'_>, state: &mut State) -> Result<(), Error> {
    let Import { options, report, source, target, .. } = import;
    match (state.writer, options.finish) {
        (Side::Source, true) => {
            return Err(Error::Usage(
                "the source is the writer; use --cut-over first, or --abort".into(),
            ));
        }
        (Side::Target, false) => {
            return Err(Error::Usage(
                "the target is the writer; use --retreat first, or --finish".into(),
            ));
        }
        (Side::Source, false) | (Side::Target, true) => {}
    }
    state.enter(import, Stage::Ending).await?;
    fence::open(import.database(state.writer), state).await?;
    for side in [Side::Source, Side::Target] {
        Stream::out_of(import, side).await?.remove(state).await?;
    }
    loans::revoke(import, state).await?;
    if options.abort {
        fence::remove(source).await?;
    }
    fence::remove(target).await?;
    for database in [source, target] {
        let published = inventory::with_published_changes(database).await?;
        let tables = inventory::tables(database).await?;
        for (table, identity) in &state.changed_identities {
            if !tables.contains_key(table) {
                let message = format!(
                    "is gone on the {}; if it was renamed, set its REPLICA IDENTITY to {identity}",
                    database.side
                );
                report.finding(Severity::Warning, &format!("table {table}"), &message);
                continue;
            }
            if published.contains(table) {
                let message = format!(
                    "keeps REPLICA IDENTITY FULL on the {}, because a publication needs it",
                    database.side
                );
                report.finding(Severity::Warning, &format!("table {table}"), &message);
                continue;
            }
            database
                .alter(&format!("ALTER TABLE IF EXISTS ONLY {table} REPLICA IDENTITY {identity}"))
                .await?;
        }
        database.transaction("DROP SCHEMA IF EXISTS quorate_import CASCADE").await?;
    }
    report.record(|document| document.stage = None);
    report.line(&match state.writer {
        Side::Source => {
            format!("aborted; database {} keeps its copy until you drop it", target.name())
        }
        Side::Target => "finished; the source refuses writes until you run there: DROP SCHEMA \
                         quorate_import_fence CASCADE"
            .to_owned(),
    });
    Ok(())
}

/// Ends an import whose target has lost its state, for example because its cluster was replaced.
async fn clean_source(import: &Import<'_>) -> Result<(), Error> {
    let Import { options, report, source, target, .. } = import;
    if !source.any("SELECT WHERE to_regnamespace('quorate_import') IS NOT NULL").await? {
        report.line("no import is in progress");
        return Ok(());
    }
    let stream = Stream::out_of(import, Side::Source).await?;
    if options.finish || stream.is_slot_active().await? || fence::is_closed(source).await? {
        return Err(Error::Usage(format!(
            "the source is being imported into another database than {}; name that one",
            target.name()
        )));
    }
    stream.unpublish().await?;
    fence::remove(source).await?;
    source.transaction("DROP SCHEMA IF EXISTS quorate_import CASCADE").await?;
    report.line("aborted; the source's slot and publication are dropped, and its replica identities are left as they are");
    Ok(())
}
