//! The node's side of `quorate check`: `POST /api/v1/check` streams one JSON event per line.
//!
//! The events can show keys of any table.
//! Closing the connection cancels the check.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ::check::{Event, Problem, ProblemKind, Reporter, Request};
use admin::api::CHECK_PATH;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use membership::table::record::Role;
use membership::transfer::comparison::{Differences, DifferingKey};
use protocol::key::FIRST_USER_TABLE;
use query_processor::Services;
use storage::EngineError;
use storage::engine::{KeyRange, Space};
use tokio::sync::{Semaphore, mpsc};
use types::{SqlError, SqlResult, sqlstate};

use crate::http::{NodeStatus, Phase};
use crate::server::lost_rows::{Evidence, give_up_unused};
use crate::server::scrub;

/// The maximum number of concurrent `quorate check` runs. Each keeps one thread busy.
const MAXIMUM_CHECKS: usize = 8;
const QUEUED_EVENTS: usize = 64;
/// How long a check waits for its client to accept the next event. Without a limit, a client that
/// stops reading would pin a snapshot for ever.
const SEND_TIMEOUT: Duration = Duration::from_mins(10);

/// Serves the requests of `quorate check`.
pub struct CheckService {
    status: Arc<NodeStatus>,
    role: Role,
    /// The SQL services, set once they have started. Never set on a node that serves no SQL.
    services: std::sync::OnceLock<Arc<Services>>,
    permits: Arc<Semaphore>,
}

impl CheckService {
    pub fn new(status: Arc<NodeStatus>, role: Role) -> Arc<CheckService> {
        let permits = Arc::new(Semaphore::new(MAXIMUM_CHECKS));
        Arc::new(CheckService { status, role, services: Default::default(), permits })
    }

    pub fn router(self: &Arc<Self>) -> Router {
        Router::new().route(CHECK_PATH, post(start)).with_state(Arc::clone(self))
    }

    pub fn enable_sql(&self, services: &Arc<Services>) {
        self.services.get_or_init(|| Arc::clone(services));
    }

    fn run(&self, mut request: Request, reporter: &mut Reporter) -> SqlResult<()> {
        let is_whole = request.database.is_none() && request.table.is_none();
        repair_known_damage(&self.status);
        if is_whole {
            verify_files(&self.status, reporter)?;
        }
        if request.replicas {
            compare_replicas(&self.status, reporter)?;
        }
        let Some(services) = self.services.get() else {
            let reason = "this node serves no SQL; check tables on a full node or a gateway";
            return match is_whole && !request.restore_missing {
                true => reporter.skipped("all tables".to_owned(), reason),
                false => Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, reason)),
            };
        };
        if self.role == Role::Gateway {
            // A gateway node stores no rows, and cannot make the nodes that serve its reads keep
            // old row versions. So limit the snapshot's age to half the maximum transaction age.
            request.snapshot_age = request.snapshot_age.min(services.config.transaction_age / 2);
        }
        ::check::run(services, &request, reporter)
    }
}

/// Afterwards the node knows what its bad blocks held, and has replaced those that nobody needs.
fn repair_known_damage(status: &NodeStatus) {
    let runtime = tokio::runtime::Handle::current();
    runtime.block_on(status.member.repair_bad_blocks());
    give_up_unused(status, Evidence::Rows);
    runtime.block_on(status.member.repair_bad_blocks());
}

fn verify_files(status: &NodeStatus, reporter: &mut Reporter) -> SqlResult<()> {
    const OBJECT: &str = "storage files";
    const WAL: &str = "write-ahead log";
    let mut progress = reporter.progress(OBJECT);
    let verified = scrub::verify(status, &mut |bytes| {
        reporter.totals().storage_bytes += bytes;
        progress = reporter.progress(OBJECT);
        progress.is_ok()
    });
    progress?;
    match verified {
        Ok(()) => {}
        Err(EngineError::Corrupt(reason)) => {
            repair_known_damage(status);
            report_bad_file(status, OBJECT, &reason, reporter);
        }
        Err(error) => return Err(SqlError::new(sqlstate::IO_ERROR, error.to_string())),
    }
    let damage = status.member.verify_wal(&mut |_| reporter.progress(WAL).is_ok());
    if let Some(damage) = damage.map_err(|why| SqlError::new(sqlstate::IO_ERROR, why))? {
        reporter.corrupt_storage(WAL, &damage);
    }
    if let Some(missing) = status.member.missing_ranges() {
        let names = status.key_names();
        for KeyRange { start, end, .. } in
            missing.ranges.iter().filter(|it| it.space == Space::Latest)
        {
            let objects = names.objects_in(start, end.as_deref()).join(", ");
            let (start, end) =
                (names.key(start), end.as_ref().map_or("the end".to_owned(), |end| names.key(end)));
            let reason = format!("missing from {start} up to {end}: {objects}");
            report_bad_file(status, OBJECT, &reason, reporter);
        }
    }
    reporter.flush()
}

fn report_bad_file(status: &NodeStatus, object: &str, reason: &str, reporter: &mut Reporter) {
    let ranges = status.member.missing_ranges().map(|it| it.ranges).unwrap_or_default();
    let expires = |range: &KeyRange| matches!(range.space, Space::Undo | Space::Outcomes);
    let is_of_user = |range: &KeyRange| {
        range.space == Space::Latest && range.start[..] >= FIRST_USER_TABLE.to_be_bytes()[..]
    };
    let is_of_system = |range: &KeyRange| range.space == Space::Latest && !is_of_user(range);
    let repair = if status.member.membership().peers().is_empty() && ranges.iter().any(is_of_system)
    {
        "restore a backup; or run quorate node salvage on a copy of the data directory, and dump that"
    } else if ranges.is_empty() || !ranges.iter().all(|it| expires(it) || is_of_user(it)) {
        return reporter.corrupt_storage(object, reason);
    } else if ranges.iter().all(expires) {
        "wait: the block has only records of recent commits, and is replaced when they expire"
    } else {
        "start a node that has an intact copy, or repair the objects that are named"
    };
    reporter.violation(object, ProblemKind::CorruptStorage, repair, reason);
}

/// Fails, after it has reported the differences, if a node could not take part.
fn compare_replicas(status: &NodeStatus, reporter: &mut Reporter) -> SqlResult<()> {
    let incomplete = |why: String| SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, why);
    let mut comparison = status.member.compare_replicas();
    let runtime = tokio::runtime::Handle::current();
    reporter.totals().replica_bytes = Some(0);
    while runtime.block_on(comparison.step()).is_some() {
        reporter.totals().replica_bytes = Some(comparison.report().bytes);
        reporter.progress("replicas")?;
    }
    let (report, names) = (runtime.block_on(comparison.finish()), status.key_names());
    for (table, Differences { count, examples }) in report.tables {
        let describe = |one: &DifferingKey| format!("{}: {}", names.key(&one.key), one.holders());
        let ((database, object), examples) =
            (names.object(table), examples.iter().map(describe).collect());
        let repair = "decide which nodes are right, and replace the others".to_owned();
        let kind = ProblemKind::ReplicasDiffer;
        reporter.send(Event::Problem(Problem {
            database,
            object,
            kind,
            count,
            examples,
            repair,
        }))?;
    }
    let absent =
        report.absent.iter().map(|(node, why)| format!("node {node} was not compared: {why}"));
    let absent: Vec<String> = absent.collect();
    if absent.is_empty() { Ok(()) } else { Err(incomplete(absent.join("; "))) }
}

async fn start(
    State(service): State<Arc<CheckService>>,
    body: String,
) -> Result<Response, (StatusCode, String)> {
    let request: Request = serde_json::from_str(&body)
        .map_err(|error| (StatusCode::BAD_REQUEST, format!("invalid request: {error}")))?;
    if service.status.phase() == Phase::Starting {
        return Err((StatusCode::SERVICE_UNAVAILABLE, "the node is starting".to_owned()));
    }
    let permit = Arc::clone(&service.permits).try_acquire_owned().map_err(|_| {
        (StatusCode::TOO_MANY_REQUESTS, format!("{MAXIMUM_CHECKS} checks are already running"))
    })?;
    let (sender, mut receiver) = mpsc::channel(QUEUED_EVENTS);
    let runtime = tokio::runtime::Handle::current();
    let mut reporter = Reporter::new(move |event| {
        let line = serde_json::to_string(&event).expect("plain data") + "\n";
        runtime.block_on(sender.send_timeout(Ok::<_, Infallible>(line), SEND_TIMEOUT)).is_ok()
    });
    runtime::spawn_blocking(move || {
        let result = service.run(request, &mut reporter);
        drop(permit);
        reporter.finish(result);
    });
    let lines = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response())
}
