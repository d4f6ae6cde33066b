//! The simulated world: machines and their processes, the network, the clients and the faults.
//!
//! Each process is a single-threaded tokio runtime with no sockets and a paused clock. Dropping the
//! runtime kills the process, with all its pending tasks. Time advances in ticks of a few
//! milliseconds. In each tick, the network first delivers its messages. Then each process in turn
//! runs every task that is due by the end of the tick. Nothing runs concurrently.

pub mod scenarios;
mod standbys;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use journal::DiskLatency;
use membership::member::identity::ClusterConfig;
use membership::member::platform::Folder;
use membership::{Identity, NodeError};
use parking_lot::Mutex;
use protocol::delivery::{DeliveredTransaction, Delivery, DeliverySink};
use protocol::journal::JournalEntry;
use protocol::key::ShardMap;
use protocol::storage::{ReadStorage, SnapshotPin};
use protocol::transaction::{DecidedTransaction, DecidedWrite};
use protocol::{JournalId, Timestamp, TransactionId};
use runtime::files::SimulatedFiles;
use storage::engine::{KvEngine, Space, WriteBatch};
use storage::{Storage, StorageOptions};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use uuid::Uuid;

use self::scenarios::Clients;
use crate::client::work;
use crate::client::{self, Context, Record};
use crate::clock::{MICRO, MILLI, SECOND, START, Skew};
use crate::coordination::{self, Workload};
use crate::damage::{self, Rounds};
use crate::delivered::{Delivered, Positions};
use crate::disk::SimulatedEngine;
use crate::fault_injection;
use crate::faults::Action;
use crate::large::verdict::judge_so_far;
use crate::large::{SharedRecord, Stage};
use crate::net::Net;
use crate::node::{self, Exit, Node, Setup};
use crate::operator::Operator;
use crate::placement::Copies;
use crate::plan::Plan;
use crate::platform::DataDirectory;
use crate::random::Random;
use crate::trace::Trace;

/// The step by which simulated time advances before the clients start and after they finish.
const IDLE_TICK: u64 = 10 * MILLI;
const OPERATOR_POLL: u64 = 50 * MILLI;
/// An idle cluster must trim its logs within this time.
const TRIM_TIMEOUT: u64 = 10 * SECOND;
/// The interval between the simulator's checks of the journals. Each journal must have at most one
/// leader per term, and enough voters.
const LEADER_CHECK: u64 = 10 * MILLI;
/// The cluster must recover within this time after the last fault.
const RECOVERY: u64 = 60 * SECOND;

/// A running process.
struct Running {
    runtime: Runtime,
    base: tokio::time::Instant,
    begun: u64,
    node: Arc<OnceLock<Arc<Node>>>,
    failed: Arc<OnceLock<Exit>>,
}

/// Whether the simulated operator wants a machine to run. A machine that is `InService` is
/// restarted after every fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provision {
    Off,
    InService,
}

/// A machine and its process.
pub(crate) struct Machine {
    pub node: u64,
    pub files: SimulatedFiles,
    pub directory: Arc<Mutex<DataDirectory>>,
    pub provision: Provision,
    /// Whether the operator has asked to decommission the node.
    pub may_leave: bool,
    /// Whether the machine was destroyed without being decommissioned. Its node is then still a
    /// member of the cluster.
    pub is_absent: bool,
    /// The highest position to which the node has trimmed each journal.
    pub trimmed: Arc<Mutex<Positions>>,
    pub skew: Arc<Skew>,
    /// The current maximum latency of a WAL write.
    pub sync: Arc<AtomicU64>,
    incarnation: u64,
    running: Option<Running>,
    /// Whether a disk fault was injected on this machine. If so, the node's process is allowed to
    /// exit. The fault might not take effect until the process has restarted.
    pub has_disk_fault: bool,
    /// The disk is full.
    pub full: bool,
    pub paused: bool,
    /// Whether a scenario expects the process to end. It then stays down, and `exit` says why.
    may_exit: bool,
    exit: Option<Exit>,
}

impl Machine {
    pub fn opened(&self) -> Option<&Node> {
        self.running.as_ref()?.node.get().map(Arc::as_ref)
    }

    /// The id that the cluster assigned to this machine's node.
    pub fn id(&self) -> u32 {
        self.directory.lock().identity.as_ref().expect("the node has joined").node_id
    }

    /// Calls `read` inside the machine's process, so that it sees that process's time. Returns `None`
    /// if the node is down or has not finished starting.
    pub fn inspect<T>(&self, read: impl FnOnce(&Node) -> T) -> Option<T> {
        let _entered = self.running.as_ref()?.runtime.enter();
        self.opened().map(read)
    }

    /// Spawns a task in the machine's process. Returns `None` if the node is down or has not
    /// finished starting.
    pub fn spawn<F>(&self, task: impl FnOnce(Arc<Node>) -> F) -> Option<JoinHandle<F::Output>>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let running = self.running.as_ref()?;
        Some(running.spawn(task(running.node.get()?.clone())))
    }
}

/// The state of one simulation.
pub struct World {
    pub(crate) plan: Arc<Plan>,
    pub(crate) random: Random,
    pub(crate) now: u64,
    pub(crate) net: Net,
    pub(crate) machines: Vec<Machine>,
    pub(crate) trace: Trace,
    /// The scheduled actions, by time.
    pub(crate) due: BTreeMap<u64, Vec<Action>>,
    pub(crate) delivered: Delivered,
    /// The minimum number of voters that every journal must keep.
    pub(crate) least_voters: usize,
    pub(crate) zone_down: Option<u64>,
    pub(crate) damage: Rounds,
    copies: Copies,
    tick: u64,
    clients: Running,
    pub(crate) record: Arc<Mutex<Record>>,
    pub(crate) large: SharedRecord,
    pub(crate) workloads: Vec<(&'static str, Arc<dyn Workload>)>,
    endpoints: Arc<Mutex<Vec<u64>>>,
    /// These pins protect a snapshot from garbage collection. The replicas are compared at that
    /// snapshot when the simulation ends.
    pins: Vec<SnapshotPin>,
    panics: Arc<Mutex<Vec<String>>>,
}

fn start_runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without sockets needs nothing from the system")
}

impl Running {
    fn new(begun: u64) -> Running {
        let runtime = start_runtime();
        let base = runtime.block_on(async { tokio::time::Instant::now() });
        let (node, failed) = Default::default();
        Running { runtime, base, begun, node, failed }
    }

    fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let _entered = self.runtime.enter();
        runtime::spawn(task)
    }

    /// Runs all tasks that are due up to `now`.
    fn run_to(&self, now: u64) {
        let until = self.base + Duration::from_nanos(now - self.begun);
        self.runtime.block_on(async { tokio::time::sleep_until(until).await });
    }

    /// Advances the clock of a paused process to `now` in one jump. Unlike `run_to`, this does not
    /// run the process's tasks at the intermediate times.
    fn jump_to(&self, now: u64) {
        let until = self.base + Duration::from_nanos(now - self.begun);
        self.runtime.block_on(async {
            let behind = until.saturating_duration_since(tokio::time::Instant::now());
            tokio::time::advance(behind).await;
        });
    }
}

/// The rows that exist when a simulation starts, as a delivery for storage.
pub(crate) fn initial_rows() -> Delivery {
    let rows = work::opening_rows().into_iter();
    let writes = rows
        .map(|(key, value)| DecidedWrite { key: work::encode_key(key), value: Some(value) })
        .collect();
    let (before, at) = (Timestamp(START - SECOND - 1), Timestamp(START - SECOND));
    let id = TransactionId(Uuid::from_u128(u128::MAX));
    let one = DecidedTransaction {
        id,
        tau_start: before,
        tau_commit: at,
        writes,
        row_deltas: Vec::new(),
    };
    let entry = Arc::new(JournalEntry::Transactions(vec![one]));
    let one = DeliveredTransaction::new(JournalId(0), entry, 0).expect("it has one transaction");
    Delivery { transactions: vec![one], watermark: at, positions: Vec::new() }
}

/// The commit timestamp of the initial rows.
pub const INITIAL_COMMIT: Timestamp = Timestamp(START - SECOND);

/// Builds the data directory of the first node, with the initial rows. All other nodes get these
/// rows when they join.
fn first_directory(plan: &Plan) -> DataDirectory {
    let engine = SimulatedEngine::default();
    let storage = Storage::open(Arc::new(engine.clone()), StorageOptions::default());
    let storage = storage.expect("a new engine opens");
    storage.apply(&initial_rows()).expect("a new engine takes it");
    storage.persist().expect("a new engine persists");
    // As in a restored cluster, no journal has these rows, so storage must record no journal's head.
    let mut batch = WriteBatch::new();
    batch.remove(Space::Meta, b"heads");
    engine.write(&batch).and_then(|()| engine.persist()).expect("a new engine persists");
    let config = ClusterConfig { adjudicators: Some(plan.shards), ..ClusterConfig::default() };
    let cluster_id = Uuid::from_bytes(*b"simulated quorum");
    DataDirectory {
        identity: Some(Identity { cluster_id, ..Identity::new_cluster(&config) }),
        engines: BTreeMap::from([(Folder::Storage, engine)]),
        ..DataDirectory::default()
    }
}

fn machine(node: u64, plan: &Plan, random: &mut Random) -> Machine {
    let directory = if node == 1 { first_directory(plan) } else { DataDirectory::default() };
    let bound = plan.clock_bound;
    let furthest = if plan.clocks_beyond { bound * 20 } else { bound / 2 };
    let offset = match plan.regions {
        Some(_) => crate::regions::edge_of(bound, random),
        None => random.below(2 * furthest + 1) as i64 - furthest as i64,
    };
    let skew = Skew { offset: AtomicI64::new(offset), drift: AtomicI64::new(0), bound };
    Machine {
        node,
        files: SimulatedFiles::new(),
        directory: Arc::new(Mutex::new(directory)),
        provision: Provision::Off,
        may_leave: false,
        is_absent: false,
        trimmed: Arc::default(),
        skew: Arc::new(skew),
        sync: Arc::new(AtomicU64::new(plan.sync)),
        incarnation: 0,
        running: None,
        has_disk_fault: false,
        full: false,
        paused: false,
        may_exit: false,
        exit: None,
    }
}

impl World {
    pub fn new(plan: Plan, print: bool) -> World {
        let workloads = coordination::workloads(&plan);
        let trace = Trace::new(print);
        let panics: Arc<Mutex<Vec<String>>> = Arc::default();
        let recorded = panics.clone();
        // Record panics in a hook, because tokio would otherwise swallow a panic in a task.
        std::panic::set_hook(Box::new(move |panic| {
            eprintln!("{panic}");
            recorded.lock().push(panic.to_string());
        }));
        let mut random = Random::new(plan.seed ^ 0x776F_726C_6400);
        let net = Net::new(plan.seed, plan.delay, plan.loss, trace.clone());
        if let Some(regions) = &plan.regions {
            for from in plan.nodes() {
                plan.nodes().for_each(|to| regions.connect(&net, from, to));
            }
        }
        let plan = Arc::new(plan);
        let machines = plan.nodes().map(|node| machine(node, &plan, &mut random)).collect();
        let record = Arc::new(Mutex::new(Record::default()));
        fault_injection::install(&plan, trace.clone());
        let clients = Running::new(0);
        World {
            random,
            now: 0,
            net,
            machines,
            delivered: Delivered::new(trace.clone()),
            least_voters: 0,
            zone_down: None,
            damage: Rounds::default(),
            copies: Copies::default(),
            tick: IDLE_TICK,
            trace,
            due: BTreeMap::new(),
            clients,
            record,
            large: SharedRecord::default(),
            workloads,
            endpoints: Arc::default(),
            pins: Vec::new(),
            panics,
            plan,
        }
    }

    /// Forms the cluster, and runs the clients and the operator's script while faults are injected.
    /// Then stops the faults, and checks that the cluster recovers.
    pub fn run(&mut self) {
        let plan = self.plan.clone();
        self.complete(Operator::forming(&plan));
        if plan.relies_on_repair() {
            self.least_voters = crate::operator::voter_count(self);
        }
        // So far the first node leads every journal. Move the leaders, so that commits involve
        // several nodes.
        (0..plan.shards).for_each(|journal| self.transfer_leader(JournalId(journal)));
        let clients = plan.scenario.map(|scenario| scenario.clients);
        let early_clients = (clients == Some(Clients::During)).then(|| self.start_clients());
        self.run_scenario();
        if clients == Some(Clients::Never) {
            return;
        }
        let is_finishing = early_clients.unwrap_or_else(|| self.start_clients());
        self.large.lock().stage = Stage::Running;
        self.tick = plan.tick;
        self.trace.set_fault_phase(true);
        let mut operator = Operator::scripted(&plan, &mut self.random);
        if plan.script.is_empty() {
            self.tick_while(plan.storm, |_| true);
        } else {
            self.operate(&mut operator, plan.storm);
        }
        self.calm();
        self.large.lock().stage = Stage::Ending;
        self.complete(operator);
        self.complete(Operator::settling(&plan));
        self.large.lock().stage = Stage::Auditing;
        self.require(RECOVERY, "Liveness: a large transaction is never finished", |world| {
            let audited = &world.large.lock().audited;
            !plan.has_large || world.endpoints.lock().iter().all(|node| audited.contains(node))
        });
        for (name, workload) in self.workloads.clone() {
            let fault = format!("Liveness: the workload `{name}` never finishes");
            self.require(RECOVERY, &fault, |world| workload.is_finished(&world.endpoints.lock()));
        }
        is_finishing.store(true, Ordering::SeqCst);
        let committed = self.delivered.last_transactions();
        self.require(RECOVERY, "Liveness: clients are not served after the last fault", |world| {
            world.record.lock().finished == plan.clients
        });
        self.tick = IDLE_TICK;
        self.require(RECOVERY, "Damage: a log is never repaired", |world| {
            !plan.damages_wal || damage::is_repaired(world)
        });
        self.check_replicas(&committed);
    }

    /// Starts the simulated clients. Returns the flag that tells them to finish.
    fn start_clients(&self) -> Arc<AtomicBool> {
        let context = Context {
            plan: self.plan.clone(),
            net: self.net.clone(),
            trace: self.trace.clone(),
            record: self.record.clone(),
            endpoints: self.endpoints.clone(),
            is_finishing: Arc::default(),
        };
        for index in 0..self.plan.clients {
            self.clients.spawn(client::run(context.clone(), index));
        }
        context.is_finishing
    }

    /// Advances the simulation until the simulated operator has finished its script. Returns
    /// `false` if it has not finished after `nanos`.
    fn operate(&mut self, operator: &mut Operator, nanos: u64) -> bool {
        let end = self.now + nanos;
        while self.trace.faults().is_empty() && !operator.poll(self) {
            if self.now >= end {
                return false;
            }
            self.tick_while(OPERATOR_POLL, |_| true);
        }
        true
    }

    fn complete(&mut self, mut operator: Operator) {
        let mut was_waiting = false;
        while !self.operate(&mut operator, RECOVERY) {
            let is_waiting = crate::placement::waits_for_retention(self);
            if !(std::mem::replace(&mut was_waiting, is_waiting) || is_waiting) {
                return operator.report_stuck(self);
            }
        }
    }

    /// Runs until `condition` holds, and reports `violation` if that takes longer than `nanos`.
    fn require(&mut self, nanos: u64, violation: &str, condition: impl Fn(&World) -> bool) {
        self.tick_while(nanos, |world| !condition(world));
        if self.trace.faults().is_empty() && !condition(self) {
            self.trace.fault(violation.to_owned());
        }
    }

    /// Checks that every node trims its logs up to the positions in `committed`, and that every
    /// node's storage catches up.
    fn check_replicas(&mut self, committed: &Positions) {
        // Closed timestamps are sent only to nodes that are reading, and catching up counts as a
        // read. Catch up now, so that every node keeps receiving them during the wait below.
        self.catch_up_replicas();
        self.tick_while(3 * SECOND, |world| world.plan.script.is_empty());
        self.require(
            TRIM_TIMEOUT,
            "Trimming: a log keeps entries that every node has applied",
            |world| {
                // Trimming is not required while a destroyed node is still a member, because the
                // logs are kept for it.
                world.machines.iter().any(|machine| machine.is_absent)
                    || world.in_service().all(|machine| {
                        let trimmed = machine.trimmed.lock();
                        committed
                            .iter()
                            .all(|(journal, position)| trimmed.get(journal) >= Some(position))
                    })
            },
        );
        // Let the replicas catch up again, and immediately pin the snapshot at `present`. Without
        // the pin, garbage collection could remove that snapshot while a replica with a slow disk
        // is still catching up.
        let present = self.catch_up_replicas();
        self.pins =
            self.storages().iter().map(|(_, storage)| storage.pin_snapshot(present)).collect();
        self.require(RECOVERY, "Liveness: a replica does not catch up", |world| {
            world.storages().iter().all(|(_, storage)| storage.watermark() >= present)
        });
    }

    /// Runs for up to `nanos`, while the condition holds and no violation is found.
    fn tick_while(&mut self, nanos: u64, holds: impl Fn(&World) -> bool) {
        let end = self.now + nanos;
        while self.now < end && self.trace.faults().is_empty() && holds(self) {
            self.tick();
        }
    }

    /// Makes the storage of every running node catch up to one timestamp, and returns that
    /// timestamp. It is the current time or the highest watermark, whichever is later.
    fn catch_up_replicas(&self) -> Timestamp {
        let running = self.machines.iter().filter_map(|machine| {
            let running = machine.running.as_ref()?;
            Some((running, running.node.get()?.member.storage().clone()))
        });
        let running: Vec<_> = running.collect();
        // Make every replica wait for `furthest`, even the replica with the highest watermark. If
        // that replica did not wait, its watermark could stand still while the others moved far
        // ahead.
        let now = Timestamp(START + self.now);
        let furthest =
            running.iter().map(|(_, storage)| storage.watermark()).fold(now, Timestamp::max);
        for (process, storage) in running {
            process.spawn(async move {
                // The result is ignored, because the caller checks the watermarks itself.
                let _ = storage.wait_for(furthest).await;
            });
        }
        furthest
    }

    pub fn simulated(&self) -> u64 {
        self.now
    }

    pub(crate) fn in_service(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|machine| machine.provision == Provision::InService)
    }

    /// The nodes that have finished starting.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.machines.iter().filter_map(Machine::opened)
    }

    /// The number and the storage of each node that has finished starting.
    pub fn storages(&self) -> Vec<(u64, Arc<Storage>)> {
        self.nodes().map(|node| (node.number, node.member.storage().clone())).collect()
    }

    pub(crate) fn provision(&mut self, index: usize, provision: Provision) {
        self.machines[index].provision = provision;
        match provision {
            Provision::InService => self.start(index),
            Provision::Off => {
                self.lose_power(index);
                // Reset the clients' connections to this node. Otherwise the clients would wait for
                // their timeouts, which would only make the simulation longer.
                for client in 0..self.plan.clients as u64 {
                    self.net.reset(self.machines[index].node, client::CLIENTS + client);
                }
            }
        }
        let machines = self.in_service().map(|machine| machine.node);
        *self.endpoints.lock() =
            machines.filter(|node| self.plan.roles[*node as usize - 1].0.serves_sql()).collect();
    }

    fn tick(&mut self) {
        self.now += self.tick - self.now % self.tick;
        self.trace.set_now(self.now);
        if self.trace.is_fault_phase() {
            self.inject_faults();
        }
        while let Some(first) = self.due.first_entry().filter(|first| *first.key() <= self.now) {
            for action in first.remove() {
                self.act(action);
            }
        }
        self.net.advance(self.now);
        self.clients.run_to(self.now);
        for index in 0..self.machines.len() {
            self.run_machine(index);
        }
        for panic in self.panics.lock().drain(..) {
            self.trace.fault(format!("Panic: {panic}"));
        }
        if self.plan.has_large && self.now.is_multiple_of(2 * SECOND) {
            judge_so_far(&self.large.lock(), &self.delivered.transactions(), &self.trace);
        }
        if self.plan.has_one_history() {
            let is_due = self.now.is_multiple_of(LEADER_CHECK);
            let mut copies = std::mem::take(&mut self.copies);
            copies.observe(self, is_due);
            self.copies = copies;
            if is_due {
                self.check_leaders();
            }
        }
    }

    fn run_machine(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let Some(running) = machine.running.as_ref().filter(|_| !machine.paused) else { return };
        running.run_to(self.now);
        if fault_injection::take_power_loss() {
            self.lose_power(index);
            return self.schedule_restart(index);
        }
        let Some(exit) = running.failed.get().cloned() else { return };
        let node = machine.node;
        self.trace.line(format_args!("node {node} ends: {exit:?}"));
        if machine.may_exit {
            machine.exit = Some(exit);
            return self.kill(index);
        }
        if damage::is_refused(self, index, &exit) {
            return self.trace.mark("old copy: refused");
        }
        if matches!(exit, Exit::Error(NodeError::Corrupt(_))) && damage::undo(self) {
            return self.trace.mark("damage: start refused");
        }
        let machine = &self.machines[index];
        match exit {
            Exit::Error(NodeError::Corrupt(reason) | NodeError::Mismatch(reason)) => {
                self.trace.fault(format!("Damage: node {node} cannot repair itself: {reason}"))
            }
            Exit::Error(NodeError::Removed) if machine.may_leave => {
                self.kill(index);
                return self.provision(index, Provision::Off);
            }
            Exit::Error(NodeError::Restart(_))
                if self.plan.journal_retention_bytes.is_some()
                    || damage::may_restart(self, index) =>
            {
                self.kill(index);
                return self.start(index);
            }
            Exit::Error(NodeError::Restart(reason)) => {
                self.trace.fault(format!("Trimming: node {node} was left behind: {reason}"))
            }
            Exit::Error(error) if !machine.has_disk_fault => {
                self.trace.fault(format!("Process: node {node} ended without a fault: {error}"))
            }
            Exit::Error(_) | Exit::JoinInterrupted => {}
        }
        self.trace.mark("process ended by itself");
        self.lose_power(index);
        let after = self.random.between(200, 3_000) * MILLI;
        self.schedule(after, Action::Start(index));
    }

    /// Records which node reports itself as the leader of each journal. Checks that each term has
    /// at most one leader, that no node forgets its term, and that the journal has enough voters.
    fn check_leaders(&self) {
        for machine in self.machines.iter().filter(|machine| !machine.paused) {
            let node = machine.running.as_ref().and_then(|running| running.node.get());
            let Some(node) = node else { continue };
            for shard in ShardMap::new(self.plan.shards).shards() {
                let journal = JournalId(shard.0);
                let term = node.member.journals().local_term(journal);
                self.delivered.store_term(machine.node, machine.incarnation, journal, term);
                if node.member.journals().leader(journal) == Some(node.id())
                    && let Ok(status) = node.member.journals().status(journal)
                    && status.leader == Some(node.id())
                {
                    self.delivered.lead(machine.node, journal, status.term);
                    crate::repair::check_voters(self, journal, &status);
                }
            }
        }
    }

    pub(crate) fn schedule(&mut self, after: u64, action: Action) {
        self.due.entry(self.now + after).or_default().push(action);
    }

    pub(crate) fn is_up(&self, index: usize) -> bool {
        self.machines[index].running.is_some()
    }

    /// Starts the machine's process, unless it is already running or the operator has turned the
    /// machine off.
    pub(crate) fn start(&mut self, index: usize) {
        if self.is_up(index) || self.machines[index].provision == Provision::Off {
            return;
        }
        let machine = &mut self.machines[index];
        machine.incarnation += 1;
        machine.paused = false;
        let (node, incarnation) = (machine.node, machine.incarnation);
        self.trace.line(format_args!("node {node} starts, life {incarnation}"));
        self.net.begin(node);
        let sync = machine.sync.clone();
        let seed = self.random.word();
        let random = Mutex::new(Random::new(seed));
        let disk_latency = DiskLatency(Arc::new(move || {
            let longest = sync.load(Ordering::SeqCst);
            Duration::from_nanos(random.lock().between(100 * MICRO, longest.max(200 * MICRO)))
        }));
        let running = Running::new(self.now);
        let setup = Setup {
            node,
            incarnation,
            plan: self.plan.clone(),
            net: self.net.clone(),
            files: machine.files.clone(),
            directory: machine.directory.clone(),
            skew: machine.skew.clone(),
            begun: self.now,
            base: running.base,
            disk_latency,
            delivered: match self.plan.has_one_history() {
                true => self.delivered.clone(),
                false => Delivered::new(self.trace.clone()),
            },
            trimmed: machine.trimmed.clone(),
            omissions: Arc::default(),
            trap: Arc::default(),
            large: self.large.clone(),
            workloads: self.workloads.clone(),
            trace: self.trace.clone(),
        };
        let (opened, failed) = (running.node.clone(), running.failed.clone());
        running.spawn(async move {
            let exit = node::run(setup, opened).await;
            failed.get_or_init(|| exit);
        });
        self.machines[index].running = Some(running);
    }

    /// Kills the process. The machine keeps running, so unsynced writes survive.
    pub(crate) fn kill(&mut self, index: usize) {
        let node = self.machines[index].node;
        self.trace.line(format_args!("node {node} is killed"));
        self.net.end(node);
        self.machines[index].running = None;
        self.machines[index].paused = false;
    }

    /// Simulates a power loss on the machine with this index.
    pub(crate) fn lose_power(&mut self, index: usize) {
        let node = self.machines[index].node;
        self.trace.line(format_args!("node {node} loses power"));
        self.net.silence(node);
        self.net.end(node);
        let seed = self.random.word();
        let machine = &mut self.machines[index];
        machine.running = None;
        machine.paused = false;
        // A power loss clears injected disk faults, except a full disk.
        machine.has_disk_fault = machine.full;
        machine.files.crash(seed);
        for engine in machine.directory.lock().engines.values_mut() {
            *engine = engine.after_crash(self.random.index(engine.unsaved() + 1));
        }
    }

    pub(crate) fn resume(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        if !std::mem::replace(&mut machine.paused, false) {
            return;
        }
        self.trace.line(format_args!("node {} goes on", machine.node));
        if let Some(running) = &machine.running {
            running.jump_to((self.now - self.tick).max(running.begun));
        }
    }

    /// Picks a random journal and transfers its leadership to a random voter. Does nothing if that
    /// voter already leads it.
    pub(crate) fn move_leader(&mut self) {
        let journal = JournalId(self.random.below(u64::from(self.plan.shards)) as u32);
        self.transfer_leader(journal);
    }

    fn transfer_leader(&mut self, journal: JournalId) {
        for machine in &self.machines {
            let Some(node) = machine.opened() else { continue };
            let Ok(mut status) = node.member.journals().status(journal) else { continue };
            if status.leader != Some(node.id()) {
                continue;
            }
            status.members.retain(|member| member.is_voter);
            let to = status.members[self.random.index(status.members.len())].node;
            if to != node.id() {
                self.trace
                    .line(format_args!("{journal} is to move from id {} to id {to}", node.id()));
                self.trace.mark("leadership handed over");
                machine.spawn(|node| async move {
                    node.member.journals().transfer_leader(journal, to).await
                });
            }
        }
    }

    /// Ends the fault phase and restarts every process that is down.
    fn calm(&mut self) {
        self.trace.line(format_args!("the storm is over"));
        self.trace.set_fault_phase(false);
        damage::undo(self);
        self.due.clear();
        self.net.calm();
        for index in 0..self.machines.len() {
            self.free_disk_space(index);
            let machine = &self.machines[index];
            machine.sync.store(self.plan.sync, Ordering::SeqCst);
            machine.directory.lock().skips_checkpoints = false;
            if machine.has_disk_fault {
                // Cut the power to clear any injected disk fault that has not taken effect yet.
                self.lose_power(index);
            }
            self.resume(index);
            self.start(index);
        }
    }
}
