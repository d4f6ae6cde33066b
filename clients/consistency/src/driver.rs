//! One run: creates a schema, runs the load, reads the final state and drops the schema.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use exit::Exit;
use futures::future::try_join_all;
use shell::connection::ConnectOptions;
use tokio::sync::Notify;

use crate::clients::{Load, Phase};
use crate::options::Options;
use crate::output::{self, note};
use crate::record::{FORMAT, Fault, Record, Run, WorkloadRecord};
use crate::servers::{self, Server, Urls};
use crate::session::{Outcome, Session};
use crate::timeline::Timeline;
use crate::workload::Work;
use crate::{Isolation, Model, Signals, name, usage};

/// How long the setup, the final reads and the cleanup each wait for the cluster to recover.
const PATIENCE: Duration = Duration::from_secs(45);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The result of injecting faults.
#[derive(Default)]
pub struct Injected {
    pub faults: Vec<Fault>,
    /// Why the run cannot count as valid, such as a node that did not come back.
    pub doubt: Option<String>,
}

/// The first signal ends the load, so that the run is still checked and cleaned up. The second
/// abandons the run.
pub async fn run(
    options: &Options,
    targets: Vec<ConnectOptions>,
    inject: impl AsyncFnOnce(&Phase) -> Injected,
) -> Result<Record, Exit> {
    if usize::from(options.clients) < targets.len() {
        return Err(usage(format!("{0} servers need --clients {0} or more", targets.len())));
    }
    let servers = try_join_all(targets.iter().map(servers::survey)).await?;
    if options.concurrency.is_some() && servers.iter().any(|one| !one.version.contains("Quorate")) {
        return Err(usage("--concurrency applies only to Quorate"));
    }
    if servers.iter().all(|server| server.is_read_only) {
        return Err(usage("every server is read-only; add the --url of the primary"));
    }
    if let Some(publication) = servers.iter().find_map(|server| server.publication.as_ref()) {
        return Err(usage(format!(
            "publication {publication:?} is FOR ALL TABLES, and new tables would stop its \
             subscribers; use another --database"
        )));
    }
    output::prepare_files(options)?;
    let mut signals = Signals::listen()?;
    let schema = format!("quorate_consistency_{:012x}", rand::random::<u64>() >> 16);
    let seed = options.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let driver = Driver { options, targets, schema, seed, interrupted: Notify::new() };
    let abandoned = async {
        signals.receive().await;
        note("stopping; interrupt again to skip the check and the cleanup");
        driver.interrupted.notify_one();
        signals.receive().await;
    };
    tokio::select! {
        record = driver.run(&servers, inject) => record,
        () = abandoned => Err(Exit::failure(format!("interrupted; {}", driver.cleanup_hint()))),
    }
}

struct Driver<'a> {
    options: &'a Options,
    targets: Vec<ConnectOptions>,
    /// A random name, so that no run touches the tables of a user or of another run.
    schema: String,
    seed: u64,
    interrupted: Notify,
}

impl Driver<'_> {
    async fn run(
        &self,
        servers: &[Server],
        inject: impl AsyncFnOnce(&Phase) -> Injected,
    ) -> Result<Record, Exit> {
        let Driver { options, schema, .. } = self;
        let mut run = self.describe(servers);
        let work = |workload: &_| Work::new(*workload, schema, options.isolation);
        let works: Vec<Work> = options.workloads.iter().map(work).collect();
        let new_session = |targets, needs_primary| {
            let urls = Box::new(Urls { targets, needs_primary, sets_mode: false });
            let log = Rc::new(RefCell::new(Timeline::new(Instant::now())));
            Session::new(run.clients, run.sessions(), urls, log, Instant::now())
        };
        let mut session = new_session(self.targets.clone(), true);
        let tables: Vec<String> = works.iter().map(Work::schema).collect();
        let create = format!("create schema if not exists {schema}; {}", tables.join("; "));
        if let Err(error) = execute(&mut session, &create).await {
            return Err(Exit::failure(format!("could not create schema {schema}: {error}")));
        }
        session.disconnect();
        if !options.quiet {
            note(&format!("{} clients in schema {schema}, seed {}", run.clients, self.seed));
        }
        for (target, server) in self.targets.iter().zip(servers).filter(|one| one.1.is_read_only) {
            let mut standby = new_session(vec![target.clone()], false);
            let sql = format!("select '{schema}'::regnamespace");
            if let Err(error) = execute(&mut standby, &sql).await {
                note(&format!("warning: {} lacks the tables: {error}", server.label));
            }
        }

        let load = Load::new(options, &run, &works, self.seed);
        let stopping = async {
            load.phase.within(self.interrupted.notified()).await;
            load.phase.end();
            load.phase.elapsed()
        };
        let ((), injected, took) =
            tokio::join!(load.run(&self.targets), inject(&load.phase), stopping);
        let doubts = load.doubts();
        let Load { log, starts, outages, .. } = load;
        run.faults = if injected.faults.is_empty() { outages.take() } else { injected.faults };
        run.doubts.extend(injected.doubt.into_iter().chain(doubts));
        run.facts.push(("duration".to_owned(), format!("{:.1} s", took.as_secs_f64())));

        if !options.quiet {
            note("reading the final state");
        }
        for work in &works {
            if let Err(error) =
                retry(&mut session, async |one| work.finish(one).await.is_ok()).await
            {
                run.doubts.push(format!("the final reads failed: {error}"));
                break;
            }
        }
        self.clean_up(&mut session).await;

        let Timeline { samples, codes, .. } = log.replace(Timeline::new(Instant::now()));
        run.errors = codes;
        let recorded = options.workloads.iter().zip(works).zip(starts);
        let workloads = recorded.map(|((workload, work), starts)| WorkloadRecord {
            workload: *workload,
            observed: work.observed(),
            starts: starts.take(),
        });
        Ok(Record { run, workloads: workloads.collect(), samples })
    }

    fn describe(&self, servers: &[Server]) -> Run {
        let options = self.options;
        let versions: BTreeSet<&String> = servers.iter().map(|server| &server.version).collect();
        let mut facts: Vec<_> = versions.into_iter().map(|one| ("server", one.clone())).collect();
        facts.push(("isolation", name(options.isolation)));
        facts.extend(options.concurrency.map(|mode| ("concurrency", name(mode))));
        facts.push(("clients per workload", options.clients.to_string()));
        facts.push(("rate limit", format!("{}/s", options.rate)));
        facts.push(("seed", self.seed.to_string()));
        // A standby lags, and its reads are not serialized with the primary's transactions.
        let has_standby = servers.iter().any(|server| server.is_read_only);
        let promised = match options.isolation {
            Isolation::RepeatableRead | Isolation::Serializable if has_standby => Model::Snapshot,
            isolation => isolation.model(),
        };
        Run {
            format: FORMAT,
            model: options.model.unwrap_or(promised),
            facts: facts.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            servers: servers.iter().map(|server| server.label.clone()).collect(),
            clients: usize::from(options.clients) * options.workloads.len(),
            faults: Vec::new(),
            errors: Default::default(),
            doubts: Vec::new(),
        }
    }

    async fn clean_up(&self, session: &mut Session) {
        let sql = format!("drop schema if exists {} cascade", self.schema);
        if self.options.keep {
            note(&format!("the tables are kept; {}", self.cleanup_hint()));
        } else if let Err(error) = execute(session, &sql).await {
            note(&format!("warning: could not drop the tables: {error}; {}", self.cleanup_hint()));
        }
    }

    fn cleanup_hint(&self) -> String {
        format!("to clean up, run: DROP SCHEMA {} CASCADE", self.schema)
    }
}

/// Runs idempotent statements in one transaction.
async fn execute(session: &mut Session, sql: &str) -> Result<(), String> {
    retry(session, async |session| {
        let body = async |client: &tokio_postgres::Client| Ok(client.batch_execute(sql).await?);
        session.transact("begin", body).await.0 == Outcome::Committed
    })
    .await
}

/// Repeats `attempt` on one server after another until it succeeds, fails for a reason that is no
/// fault, or [`PATIENCE`] has passed without a commit.
async fn retry(
    session: &mut Session,
    attempt: impl AsyncFn(&mut Session) -> bool,
) -> Result<(), String> {
    session.until = Instant::now() + PATIENCE;
    while session.ready().await {
        let committed = session.committed;
        if attempt(session).await {
            return Ok(());
        }
        session.disconnect();
        if session.committed > committed {
            session.until = Instant::now() + PATIENCE;
        }
        if matches!(session.last_sqlstate(), Some("42501" | "42601" | "0A000")) {
            break;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Err(session.last_error.clone())
}
