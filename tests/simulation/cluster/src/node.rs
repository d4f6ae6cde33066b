//! The process of a simulated node. It joins the cluster, opens a [`Member`] and serves
//! [`crate::session`] instead of SQL.
//!
//! Traces and network addresses use the simulated machine's number. The cluster may assign the node
//! a different id.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use commit::Committer;
use journal::DiskLatency;
use membership::member::budget::CommitBudget;
use membership::member::identity::{FORMAT, JoinProgress};
use membership::member::{ClockSource, MemberConfig, Opened};
use membership::transfer::join::{self, Admission, JoinRequest};
use membership::{Divide, Locality, Member, NodeError, NodeState, Platform, Role};
use parking_lot::Mutex;
use protocol::ClusterVersion;
use protocol::storage::ReadStorage;
use runtime::files::SimulatedFiles;
use storage::StorageOptions;
use transport::{Network, Security, Services, Sockets, TransportConfig};

use crate::clock::{SimulatedClock, Skew};
use crate::coordination::Workload;
use crate::delivered::{Delivered, Positions};
use crate::net::{Net, NodeSockets};
use crate::plan::Plan;
use crate::platform::DataDirectory;
use crate::random::Random;
use crate::streams::{self, Omissions};
use crate::trace::Trace;
use crate::trap::Trap;
use crate::{committer, fibers, large, session};

pub const ZONES: u64 = 3;
pub const AWAITS_COPY: &str = "membership: waits for a copy of its rows";
const LEAVE_POLL: Duration = Duration::from_millis(100);

/// The environment of one simulated process.
#[derive(Clone)]
pub struct Setup {
    pub node: u64,
    pub incarnation: u64,
    pub plan: Arc<Plan>,
    pub net: Net,
    pub files: SimulatedFiles,
    pub directory: Arc<Mutex<DataDirectory>>,
    pub skew: Arc<Skew>,
    /// The true simulated time at which this process started, counted from the start of the
    /// simulation.
    pub begun: u64,
    /// The time of the process's runtime at `begun`. A pause may precede the first task.
    pub base: tokio::time::Instant,
    pub disk_latency: DiskLatency,
    pub delivered: Delivered,
    pub trimmed: Arc<Mutex<Positions>>,
    pub omissions: Arc<Omissions>,
    pub trap: Arc<Trap>,
    pub large: large::SharedRecord,
    pub workloads: Vec<(&'static str, Arc<dyn Workload>)>,
    pub trace: Trace,
}

impl Setup {
    /// How far the simulation has come.
    pub fn stage(&self) -> large::Stage {
        self.large.lock().stage
    }

    /// One of this process's independent sources of random numbers.
    pub fn random(&self, stream: u64) -> Random {
        Random::new(self.plan.seed << 32 ^ self.node << 24 ^ self.incarnation << 8 ^ stream)
    }
}

/// A simulated node whose components (journals, adjudicators, storage) have started.
pub struct Node {
    pub number: u64,
    pub member: Arc<Member>,
    /// All rows, as SQL would see them. Only a fiber may read them, or use the committer.
    pub rows: Arc<dyn ReadStorage>,
    pub committer: Arc<Committer>,
    pub plan: Arc<Plan>,
    pub trace: Trace,
    pub services: Services,
    pub setup: Arc<Setup>,
    /// Set by [`crate::coordination::lock_service::connect`].
    pub locks: OnceLock<(Arc<dyn locks::Router>, Arc<locks::Client>)>,
    is_ready: AtomicBool,
}

/// Why a process ended by itself.
#[derive(Clone, Debug)]
pub enum Exit {
    /// The node gave up joining, because injected faults interrupted all its attempts to fetch a
    /// copy of the data.
    JoinInterrupted,
    Error(NodeError),
}

impl From<NodeError> for Exit {
    fn from(error: NodeError) -> Exit {
        Exit::Error(error)
    }
}

/// Runs a simulated node's process until it exits. Stores the node in `opened` once its components
/// have started.
pub async fn run(setup: Setup, opened: Arc<OnceLock<Arc<Node>>>) -> Exit {
    let setup = Arc::new(setup);
    let services = Services::default();
    let member = match open(&setup, services.clone()).await {
        Ok(Opened::Running(member)) => member,
        Ok(Opened::Behind(resync)) => {
            setup.trace.mark(AWAITS_COPY);
            return resync.run().await.into();
        }
        Err(exit) => return exit,
    };
    setup.omissions.storage.get_or_init(|| member.storage().clone());
    let (rows, committer) = committer::connect(&member, &setup);
    let node = Node {
        number: setup.node,
        rows,
        committer,
        member,
        plan: setup.plan.clone(),
        trace: setup.trace.clone(),
        services,
        setup: setup.clone(),
        locks: OnceLock::new(),
        is_ready: AtomicBool::new(false),
    };
    let node = opened.get_or_init(|| Arc::new(node));
    tokio::select! {
        biased;
        error = node.member.failed() => error.into(),
        served = node.serve(&setup) => served.err().unwrap_or(NodeError::Removed).into(),
    }
}

fn describe(setup: &Setup) -> JoinRequest {
    let (role, share) = setup.plan.roles[setup.node as usize - 1];
    let certified = setup.plan.has_own_ids.then_some(setup.node as u32);
    let assigned = setup.directory.lock().identity.as_ref().map(|identity| identity.node_id);
    let region = setup.plan.regions.as_ref().map(|regions| regions.of(setup.node).to_string());
    JoinRequest {
        format: FORMAT,
        version: "simulated".to_owned(),
        secure: false,
        node: assigned.or(certified),
        node_addr: setup.node.to_string(),
        // Advertise an SQL address only when simulating standbys, because other clusters contact
        // only nodes that have one.
        sql_addr: if setup.plan.has_standbys { setup.node.to_string() } else { String::new() },
        http_addr: String::new(),
        locality: Locality {
            region: region.unwrap_or_default(),
            zone: (setup.node % ZONES).to_string(),
        },
        role,
        tags: Vec::new(),
        share,
        supported: ClusterVersion::LATEST,
    }
}

/// Asks the cluster to admit this node. Returns `None` if the node has already joined.
async fn request_admission(
    setup: &Setup,
    sockets: &Arc<dyn Sockets>,
) -> Result<Option<Admission>, NodeError> {
    let known = setup.directory.lock().identity.clone();
    if known.is_some_and(|identity| identity.joined != Some(JoinProgress::Admitted)) {
        return Ok(None);
    }
    let peers: Vec<String> = (1..setup.node).rev().map(|peer| peer.to_string()).collect();
    join::request_admission(&peers, &describe(setup), &Security::Insecure, Some(sockets), || false)
        .await
}

async fn open(setup: &Arc<Setup>, services: Services) -> Result<Opened, Exit> {
    let clock = Arc::new(SimulatedClock::new(setup.skew.clone(), setup.begun, setup.base));
    let sockets: Arc<dyn Sockets> =
        Arc::new(NodeSockets { net: setup.net.clone(), node: setup.node });
    let admission = request_admission(setup, &sockets).await?;
    let admitted = || admission.as_ref().expect("a new node was admitted").identity().clone();
    let mut identity = setup.directory.lock().identity.get_or_insert_with(admitted).clone();
    setup.trace.line(format_args!("node {} has id {}", setup.node, identity.node_id));
    let config = TransportConfig::new(
        *identity.cluster_id.as_bytes(),
        identity.node_id.into(),
        Security::Insecure,
    );
    let network = Network::start_over(config, sockets, services.clone());
    if !setup.plan.relays {
        network.set_relaying(false);
    }
    let platform: Arc<dyn Platform> = setup.clone();
    if let Some(admission) = admission {
        identity = admission
            .fetch_snapshot(&network, &platform, &**setup)
            .await
            .map_err(|_| Exit::JoinInterrupted)?;
    }
    // No thread merges the write buffer here: a full buffer and each checkpoint do, and in some plans a task.
    let buffer_bytes = [2 << 10, 16 << 10, 1 << 20][(setup.plan.seed % 3) as usize];
    let retention_nanos = setup.plan.retention;
    let storage = StorageOptions { retention_nanos, buffer_bytes, ..StorageOptions::default() };
    let waits_for_voters = setup.directory.lock().waits_for_voters;
    // In a quarter of the seeds, some entries are large and followers wait for their WAL.
    let ample = CommitBudget::new(identity.role, u64::MAX, 0);
    let budget = match setup.plan.seed % 4 {
        // The last node is the smallest.
        _ if setup.plan.scenario.is_some() => {
            CommitBudget { commit_bytes: Some((1 << 30) >> setup.node), ..ample }
        }
        3 => CommitBudget {
            unwritten_bytes: 256,
            large_bytes: 256,
            commit_bytes: Some(1 << 20),
            ..ample
        },
        _ => ample,
    };
    let config = MemberConfig {
        identity,
        platform,
        network,
        services,
        node_addr: setup.node.to_string(),
        clock: ClockSource::External(clock),
        storage,
        budget,
        min_election_timeout: Duration::ZERO,
        repair_after: Duration::from_nanos(setup.plan.repair_after),
        copy_after: Duration::from_nanos(setup.plan.repair_after * 4 / 3),
        divide: match &setup.plan.regions {
            Some(regions) if !regions.divides_rows => Divide::Auto,
            Some(_) | None => Divide::Always,
        },
        is_ephemeral: false,
        waits_for_voters,
        finalize_after: None,
        max_journal_retention: setup.plan.journal_retention_bytes,
        hooks: setup.clone(),
    };
    Ok(Member::open(config).await?)
}

impl Node {
    /// Whether this process has caught up and registered itself.
    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::SeqCst)
    }

    pub fn id(&self) -> u64 {
        self.member.membership().node_id().into()
    }

    /// Serves until the node has left the cluster.
    async fn serve(self: &Arc<Self>, setup: &Setup) -> Result<(), NodeError> {
        let description = describe(setup);
        let reads_commits = streams::prepare_reader(self);
        self.member.become_ready().await?;
        let is_joining = self.member.membership().own_state() == NodeState::Joining;
        self.member.register(&description).await?;
        if is_joining {
            self.trace.mark_under_faults(match description.role {
                Role::Full => "membership: joined: full node",
                Role::Witness => "membership: joined: witness",
                Role::Storage => "membership: joined: storage node",
                Role::Gateway => "membership: joined: gateway",
                Role::Reader => "membership: joined: reader",
            });
        }
        self.is_ready.store(true, Ordering::SeqCst);
        if reads_commits {
            let reading = streams::read_commits(self.clone(), setup.clone());
            fibers::spawn(&tokio::runtime::Handle::current(), || fibers::block_on(reading));
        }
        if description.role.serves_sql() {
            runtime::spawn(session::listen(self.clone(), setup.net.clone()));
            if self.plan.has_large {
                large::start(self, setup);
            }
            if self.plan.has_short_lead() {
                self.member.permit_short_lead();
            }
            if self.plan.mix.contains("clocks") || self.plan.has_short_lead() {
                crate::uncertain_reads::start(self, setup);
            }
            if self.plan.mix == "transit" {
                crate::transit::start(self, setup);
            }
            if self.plan.changes_placement {
                crate::tenants::start(self, setup);
            }
        }
        for (_, workload) in setup.workloads.iter().cloned() {
            match description.role.serves_sql() {
                true => workload.start(self, setup),
                false => workload.start_without_sessions(self, setup),
            }
        }
        while !self.member.try_leave().await {
            tokio::time::sleep(LEAVE_POLL).await;
        }
        Ok(())
    }
}
