//! `quorate start`: opens the data directory, runs a cluster [`Member`], serves HTTP and SQL, and
//! shuts down.

pub mod access;
mod announcement;
mod audit;
mod backup;
mod client_writes;
mod ephemeral;
mod identity;
pub mod idle_collection;
mod listeners;
mod lost_commits;
mod lost_ids;
pub mod lost_rows;
pub mod memory;
mod open_files;
pub mod restart;
pub mod scrub;
mod serving;
mod sql;
mod standby;
mod startup;
mod thresholds;

use std::sync::Arc;

use data_directory::copies::Provenance;
use data_directory::lost_ids::LostIds;
use data_directory::recovery::{self, Recovery};
use data_directory::rejoin::{Monitor, RejoinOptions};
use data_directory::{DataDirectory, Running};
use exit::{Code, Exit};
use membership::transfer::join::{self, JoinRequest};
use membership::{Member, NodeError, NodeState};
use tokio::net::TcpListener;
use tokio::signal::unix::SignalKind;
use transport::TransportConfig;

use self::announcement::announce;
use self::identity::certificate_folder;
use self::open_files::{FileBudget, LimitedListener};
use self::serving::{Ended, SqlAddress, SqlListener, StopSignals, signals};
use crate::cli::StartOptions;
use crate::http::check::CheckService;
use crate::http::commands::CommandCheck;
use crate::http::{self, NodeStatus, Phase};
use crate::logging;
use crate::support::Reporter;

/// A running node, with its storage, journals and other components opened.
struct Server {
    options: StartOptions,
    description: JoinRequest,
    directory: DataDirectory,
    files: FileBudget,
    transport: TransportConfig,
    rpc: transport::Services,
    locks: Arc<dyn locks::Router>,
    member: Arc<Member>,
    status: Arc<NodeStatus>,
    checks: Arc<CheckService>,
    recovery: Arc<Recovery>,
    client_writes: Arc<client_writes::ClientWrites>,
    /// Set once the node serves SQL.
    sql_services: Arc<std::sync::OnceLock<Arc<query_processor::Services>>>,
    audit: audit::OpenAuditLog,
}

type SqlListeners = Vec<(SqlAddress, TcpListener)>;

/// Runs a node until it is stopped, fails or leaves the cluster.
pub async fn run(mut options: StartOptions) -> Result<(), Exit> {
    // Install the SIGHUP handler first, so that an early SIGHUP does not kill the process. The
    // handler stays installed although its stream is dropped.
    drop(signals(SignalKind::hangup())?);
    restart::restore_process_name();
    let budget = memory::budget(&options);
    budget.install();
    logging::start(&options.log_level);
    memory::fit(&mut options, budget.node_bytes as u64);
    if let Some(seed) = options.tiny_thresholds {
        protocol::threshold::make_tiny(seed);
        tracing::warn!(seed = seed.get(), "--tiny-thresholds is for tests; this node will be slow");
    }
    if let Some(divisor) = options.shorten_timers {
        protocol::long_timers::shorten(divisor);
        tracing::warn!("--shorten-timers is for tests; outcomes and backups will expire early");
    }
    if options.verify_plans {
        query_processor::verify_plans();
        tracing::warn!("--verify-plans is for tests; this node will be slow");
    }
    if let Some(shortcuts) = options.disable_shortcuts {
        shortcuts.disable();
        tracing::warn!(%shortcuts, "--disable-shortcuts is for tests; this node will be slow");
    }
    if options.end_with_parent {
        let signal = Some(rustix::process::Signal::TERM);
        rustix::process::set_parent_process_death_signal(signal)
            .map_err(|error| Exit::failure(format!("--end-with-parent: {error}")))?;
    }
    let mut stops = StopSignals::listen()?;
    let Some((server, sql)) = Server::open(options, &mut stops).await? else { return Ok(()) };
    let monitor = server.rejoin_monitor();
    let ended = tokio::select! {
        biased;
        error = server.member.failed() => Err(error.into()),
        error = server.detect_wrong_join() => Err(error.into()),
        exit = standby::detect_wrong_primary(&server) => Err(exit),
        order = server.recovery.ordered() => Err(recovery::stop(&server.directory, &server.member, order).await),
        restart = monitor.watch() => Err(restart),
        ended = server.serve(sql, &mut stops) => ended,
    };
    let ended = match ended {
        Err(exit) => {
            let exit = scrub::restart_after_repair(&server.member, exit).await;
            Err(monitor.after_failure(exit, stops.wait()).await)
        }
        Ok(ended) => Ok(ended),
    };
    drop(monitor);
    server.finish(ended).await
}

fn rejoin_options<'a>(options: &StartOptions, description: &'a JoinRequest) -> RejoinOptions<'a> {
    let has_fixed_certificate = !options.insecure && options.ca_dir.is_none();
    RejoinOptions { node_addr: &description.node_addr, has_fixed_certificate }
}

impl Server {
    fn rejoin_monitor(&self) -> Monitor<'_> {
        Monitor {
            options: rejoin_options(&self.options, &self.description),
            directory: &self.directory,
            member: &self.member,
            rpc: &self.rpc,
            transport: &self.transport,
            is_standby: Box::new(|| self.status.replication.is_read_only()),
            forbid_client_writes: Box::new(|| self.client_writes.forbid()),
        }
    }

    /// Returns an error if `--join` names a node of another cluster.
    ///
    /// If this node already serves in a multi-node cluster, it only logs a warning, and the future
    /// never completes. The node that `--join` names has then probably been wiped and has created a
    /// new cluster. This node keeps running, because its own cluster may still need its vote.
    async fn detect_wrong_join(&self) -> NodeError {
        let is_copy = self.directory.provenance != Provenance::Original;
        let peers = if self.directory.is_new || is_copy { &[] } else { &self.options.join[..] };
        let own = &self.description.node_addr;
        let error = join::detect_foreign_cluster(&self.transport, peers, own).await;
        if self.status.phase() == Phase::Starting || !self.member.membership().is_multi_node() {
            return error;
        }
        tracing::warn!(?peers, "a node in the --join list belongs to another cluster");
        std::future::pending().await
    }

    /// Starts the HTTP routes. This happens before the node is ready, so that a node without a
    /// quorum can be inspected and recovered.
    fn serve_http(&self, listener: LimitedListener) -> Result<(), Exit> {
        let (status, command_token) = (&self.status, http::token::generate());
        let options = self.options.redacted.clone();
        let support = Arc::new(Reporter { status: status.clone(), options });
        let (console, demo_route) =
            http::console::start(support.clone(), &self.rpc, &self.options, command_token.clone());
        let router = http::router(status.clone())
            .merge(self.checks.router())
            .merge(http::compaction::router(status.clone()))
            .merge(http::options::router(self.options.carried.clone()))
            .merge(http::transactions::router(self.sql_services.clone()))
            .merge(http::backup::router(status.clone()))
            .merge(http::replication::router(status.replication.clone()))
            .merge(http::recovery::router(self.member.clone(), self.recovery.clone()))
            .merge(http::support::router(support))
            .merge(http::cluster::router(self.member.clone()));
        let (token, audit) = (command_token.clone(), self.audit.log.clone());
        let router = CommandCheck { token, console: console.clone(), audit }.protect(router);
        let router = http::host_check::protect(http::endpoints::track(router), console.clone());
        runtime::spawn(console.serve(listener, router.merge(demo_route)));
        let ca_file = self.options.certs_dir.as_ref().map(|folder| folder.join("ca.crt"));
        self.directory.publish(&Running {
            pid: std::process::id(),
            sql_addr: self.status.sql_addr.clone(),
            sql_host: Some(self.options.sql_addr.local_host()),
            http_addr: self.status.http_addr.clone(),
            secure: self.status.secure,
            authority: ca_file.and_then(|file| std::fs::canonicalize(file).ok()),
            hba_file: self
                .options
                .hba_file
                .as_ref()
                .and_then(|file| std::path::absolute(file).ok()),
            command_token,
        })
    }

    async fn serve(&self, listeners: SqlListeners, stops: &mut StopSignals) -> Result<Ended, Exit> {
        let Server { options, directory, member, status, .. } = self;
        tokio::select! {
            biased;
            () = until_own_removal(member) => return Err(NodeError::Removed.into()),
            ready = member.become_ready() => ready?,
            () = stops.wait() => return Ok(Ended::Stopped),
        }
        let completed = stops.interrupt(self.recovery.complete(directory, member)).await;
        let Some(()) = completed.transpose()? else { return Ok(Ended::Stopped) };
        let Some(seeding_run) = stops.interrupt(standby::prepare(self)).await.transpose()? else {
            return Ok(Ended::Stopped);
        };
        let Some(lost) = stops.interrupt(lost_ids::request(self)).await.transpose()? else {
            return Ok(Ended::Stopped);
        };
        crate::sql::flow_control::answer_probes(member, &self.rpc);
        let (replication, role) = (status.replication.clone(), self.description.role);
        let rules =
            access::follow_cluster(status.access.clone(), member.clone(), replication, role);
        let Some(()) = stops.interrupt(rules).await else { return Ok(Ended::Stopped) };
        let (mut sql, mut password) = (None, None);
        if !listeners.is_empty() {
            let (open, generated) = sql::start(self, lost).await?;
            let (addresses, bound) = listeners.into_iter().unzip();
            (sql, password) = (Some(SqlListener { addresses, bound, open }), generated);
        }
        LostIds::remove(&directory.path)?;
        let launcher = status.processors.get().and_then(|all| all.launcher.clone());
        runtime::spawn(status.installed.clone().watch(launcher));
        crate::protections::watch(status.clone()).await;
        tokio::select! {
            registered = member.register(&self.description) => registered?,
            () = stops.wait() => return Ok(Ended::Stopped),
        }
        tokio::select! {
            activated = backup::activate(self) => activated?,
            () = stops.wait() => return Ok(Ended::Stopped),
        }
        runtime::spawn(idle_collection::run(member.clone()));
        scrub::start(status.clone(), options.scrub_interval)?;
        let replication = status.replication.clone();
        let gaps = status.quorum_gaps.clone();
        runtime::spawn(crate::events::record(member.clone(), replication, gaps, role));
        let mut is_announced = false;
        let ready = || {
            if !std::mem::replace(&mut is_announced, true) {
                announce(options, directory, status, password.as_deref(), status.started.elapsed());
            }
        };
        tokio::select! {
            biased;
            exit = standby::until_reseeded(self, seeding_run) => Err(exit),
            ended = serving::serve(member, status, sql, stops, ready) => ended,
        }
    }

    async fn finish(mut self, ended: Result<Ended, Exit>) -> Result<(), Exit> {
        // Note whether this node was already leaving the cluster. The peers of a leaving node may
        // reject it as removed before it learns that its removal has committed. If the node has
        // finished starting, that error counts as a normal decommissioning.
        let state = self.member.membership().own_state();
        let is_leaving = matches!(state, NodeState::Leaving | NodeState::Gone);
        let has_served = self.status.phase() != Phase::Starting;
        let is_removed = self.member.is_removed() || state == NodeState::Gone;
        match ended {
            Ok(Ended::Forced) if is_removed => self.directory.mark_removed()?,
            Ok(Ended::Forced) => {}
            Ok(Ended::Stopped) => {
                self.status.backup.finish().await;
                if is_removed || self.options.ephemeral && ephemeral::leave(&self.member).await {
                    self.directory.mark_removed()?;
                    announcement::announce_removal(&self.directory);
                }
                self.member.shutdown().await;
            }
            Err(exit) if !is_removed => return Err(exit),
            Err(_) if !(is_leaving && has_served) => {
                return Err(removed(&mut self.directory, &self.options));
            }
            Ok(Ended::Decommissioned) | Err(_) => {
                self.directory.mark_removed()?;
                self.member.shutdown().await;
                announcement::announce_removal(&self.directory);
            }
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.member.abort();
    }
}

/// Resolves once the node has applied its own removal. It would never become ready then.
async fn until_own_removal(member: &Member) {
    let membership = member.membership();
    // The wait cannot fail, because `membership` owns the channel's sender.
    let _ = membership.subscribe().wait_for(|_| membership.own_state() == NodeState::Gone).await;
}

/// Marks the data directory as removed after the node's peers have decommissioned it, so that the
/// node never starts again under this id. Returns the error with which the process exits or
/// restarts.
fn removed(directory: &mut DataDirectory, options: &StartOptions) -> Exit {
    directory.mark_removed().err().unwrap_or_else(|| {
        if options.ephemeral && !options.join.is_empty() {
            return Exit::new(Code::Restart, "this node was removed; it joins again as a new node");
        }
        let message = data_directory::removed_message(&directory.path, directory.identity.node_id);
        Exit::new(Code::DataDirectory, message)
    })
}
