//! All roles of one node, wired to each other and to those of other nodes: storage, crossbar, journals, adjudicators.
//!
//! The order of starting follows the flow of data backwards: storage says what it has, the crossbar merges from there,
//! the journals deliver from there, the adjudicators lead the journals. The node serves when storage has reached the
//! adjudicators' floor, so that every snapshot it gives out can commit.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use adjudicator::Cluster;
use adjudicator::ahead::{AHEAD_SERVICE, Ahead};
use adjudicator::elsewhere::Owner;
use adjudicator::wire::{Owners, SHARD_SERVICE, ShardService, WireElsewhere};
use bytes::Bytes;
use crossbar::Crossbar;
use journal::{
    Candidacy, JOURNAL_SERVICE, JournalConfig, JournalService, Node as Journals, OpenError,
    WireTransport,
};
use protocol::adjudication::{BumpError, Promise, Promises};
use protocol::delivery::{ApplyError, DeliveredTransaction, Delivery, DeliverySink};
use protocol::journal::{BoxFuture, JournalEntry, Position};
use protocol::key::{NODE_TABLE, ShardMap, table_of};
use protocol::share::Share;
use protocol::storage::ReadStorage;
use protocol::transaction::{DecidedTransaction, DecidedWrite};
use protocol::{ClusterVersion, JournalId, ShardId, Timestamp};
use runtime::Clock;
use runtime::files::Files;
use storage::scattered::Scattered;
use storage::{DiskEngine, DiskOptions, Maintenance, RowCacheOptions, Storage, StorageOptions};
use tokio::sync::watch;
use transport::{CallError, Class, Network, Refusal, Route, Transport};

use crate::book::{self, ADDRESS_SERVICE, Addresses, Book};
use crate::clocks::{CLOCK_SERVICE, ClockSync};
use crate::cluster_version::{VERSION_SERVICE, VersionService, Versions};
use crate::copies::{COPY_SERVICE, Copies};
use crate::data_directory::Identity;
use crate::exit::{Code, Exit};
use crate::join::{Door, Member};
use crate::keeper;
use crate::pulse::{PULSE_SERVICE, Pulses};
use crate::quorum::QuorumMonitor;
use crate::record::Role;
use crate::recovery::{RECOVERY_SERVICE, Survivor};
use crate::replicas::{OtherNodes, READ_SERVICE, Reads};
use crate::resync::{self, Resync};
use crate::rollback::{self, ROLLBACK_SERVICE, Reminder};
use crate::roster::Roster;
use crate::trimming::{Deliveries, Events, Failure, TRIMMING_SERVICE, Told, Trimming};

/// How long a starting node looks how far the others are.
const DISTANCE_LIMIT: Duration = Duration::from_secs(1);
const ROUND_TRIPS: usize = 4;
/// How long a node that has failed waits for deliveries that are under way.
const DRIVER_LIMIT: Duration = Duration::from_secs(1);
/// How long a node that stops waits for others to take its journals over.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(3);

/// How long opening may take to reach the floor before the node gives up.
const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// How often a starting node looks whether its adjudicators lead their journals yet.
const LEADING_POLL: Duration = Duration::from_millis(2);

/// Adjudicators that the crossbar needs before they exist.
#[derive(Default)]
struct Later(OnceLock<Cluster>);

impl Promises for Later {
    fn bump(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<Promise, BumpError>> {
        match self.0.get() {
            Some(cluster) => cluster.bump(journal, at_least),
            None => Box::pin(std::future::ready(Err(BumpError::Unavailable {
                reason: "the adjudicators are starting".to_owned(),
            }))),
        }
    }
}

impl DeliverySink for Later {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        match self.0.get() {
            Some(cluster) => cluster.apply(delivery),
            None => Ok(()),
        }
    }
}

/// Who leads which journal, as the groups here know it.
struct Leaders {
    book: Arc<Book>,
    journals: Arc<Journals>,
}

impl Owners for Leaders {
    fn several(&self) -> bool {
        self.book.several()
    }

    fn owner(&self, shard: ShardId) -> Owner {
        if !self.book.several() {
            return Owner::Here;
        }
        match self.journals.leader(JournalId(shard.0)) {
            Some(node) if node == u64::from(self.book.own()) => Owner::Here,
            Some(node) => Owner::Node(node),
            None => Owner::Nobody,
        }
    }
}

/// The shortest of some round trips to a node: a busy machine makes single ones long.
async fn round_trip(network: &Network, node: u64) -> Option<Duration> {
    let route = Route { node, class: Class::Control, service: ADDRESS_SERVICE };
    let mut shortest = None;
    // The first also connects.
    for _ in 0..=ROUND_TRIPS {
        let begun = Instant::now();
        match network.request(route, Bytes::new(), DISTANCE_LIMIT).await {
            // It is there, and starting too.
            Err(CallError::Refused(Refusal::NoService { .. })) => {}
            Err(CallError::Refused(_)) => break,
            _ => {}
        }
        shortest = Some(shortest.unwrap_or(Duration::MAX).min(begun.elapsed()));
    }
    shortest
}

/// The round trip to the farthest node that answers: elections are as patient as that asks for.
async fn longest_round_trip(network: &Network, book: &Book) -> Duration {
    let others = book.others();
    let measured = others.iter().map(|node| round_trip(network, *node));
    let measured = futures::future::join_all(measured).await;
    measured.into_iter().flatten().max().unwrap_or_default()
}

/// Storage of a witness: the address book is all that it keeps, besides how far it has got.
struct OnlyTheBook(Arc<Storage>);

impl DeliverySink for OnlyTheBook {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        let is_of_book = |write: &DecidedWrite| table_of(&write.key) == Some(NODE_TABLE);
        let transactions = delivery.transactions.iter().filter_map(|transaction| {
            let writes = transaction.writes.iter().filter(|write| is_of_book(write));
            let writes: Vec<DecidedWrite> = writes.cloned().collect();
            let kept = DecidedTransaction { writes, additions: Vec::new(), ..**transaction };
            let is_empty = kept.writes.is_empty();
            let entry = Arc::new(JournalEntry::Transactions(vec![kept]));
            DeliveredTransaction::new(transaction.journal, entry, 0).filter(|_| !is_empty)
        });
        let transactions = transactions.collect();
        let positions = delivery.positions.clone();
        self.0.apply(&Delivery { transactions, watermark: delivery.watermark, positions })?;
        if delivery.transactions.is_empty() {
            return Ok(());
        }
        // Journals are trimmed to the stored positions. If storage has failed for good, the retry says so.
        self.0.store_positions().map_err(|error| ApplyError::Retry { reason: error.to_string() })
    }
}

/// What a node is opened with.
pub struct Opening<'a> {
    pub directory: &'a Path,
    pub identity: &'a Identity,
    pub files: Arc<dyn Files>,
    pub disk: DiskOptions,
    pub row_cache: RowCacheOptions,
    pub network: Network,
    /// What the network offers to other nodes.
    pub services: transport::Services,
    pub max_clock_offset: Option<Duration>,
    pub finalize_after: Option<Duration>,
    /// Where other nodes reach this one.
    pub node_addr: String,
    pub max_journal_retention: Option<u64>,
}

/// What a data directory turns out to hold.
pub enum Opened {
    Running(Box<LocalCluster>),
    /// Storage ends before the log begins.
    Behind(Resync),
}

/// The running roles.
pub struct LocalCluster {
    pub storage: Arc<Storage>,
    pub adjudicators: Cluster,
    pub journals: Arc<Journals>,
    pub crossbar: Arc<Crossbar>,
    pub clock: Arc<dyn Clock>,
    pub shards: ShardMap,
    pub book: Arc<Book>,
    /// Has promises come before readers need them.
    pub ahead: Arc<Ahead>,
    pub roster: Arc<Roster>,
    pub pulses: Arc<Pulses>,
    pub clock_sync: Arc<ClockSync>,
    pub versions: Arc<Versions>,
    pub quorum: Arc<QuorumMonitor>,
    network: Network,
    failure: watch::Receiver<Option<Failure>>,
    driver: Option<std::thread::JoinHandle<()>>,
    maintenance: Option<Maintenance>,
}

fn open_failed(error: &OpenError) -> Exit {
    let code = match error {
        OpenError::Foreign { .. } | OpenError::Newer { .. } => Code::DataDirectory,
        OpenError::Corrupt { .. } | OpenError::Trimmed { .. } => Code::Corrupt,
        OpenError::Full { .. } => Code::DiskFull,
        _ => Code::Failure,
    };
    Exit::new(code, error.to_string())
}

pub async fn open_storage(
    folder: PathBuf,
    disk: DiskOptions,
    options: StorageOptions,
) -> Result<Arc<Storage>, Exit> {
    let opening = tokio::task::spawn_blocking(move || {
        let engine = DiskEngine::open(&folder, &disk).map_err(|error| {
            Exit::new(
                match error {
                    storage::EngineError::Corrupt(_) => Code::Corrupt,
                    _ => Code::DataDirectory,
                },
                format!("storage in {} could not be opened: {error}", folder.display()),
            )
        })?;
        Storage::open(Arc::new(engine), options)
            .map_err(|error| Exit::new(Code::Corrupt, format!("storage: {error}")))
    });
    opening.await.map_err(|error| Exit::failure(error.to_string()))?
}

fn journal_config(
    directory: &Path,
    identity: &Identity,
    longest_round_trip: Duration,
) -> JournalConfig {
    let timing = journal::timing::for_round_trip(longest_round_trip);
    // A witness stands only where nobody else can win: what it would lead must move on at once. Much more patience, and it
    // would still refuse its vote when the others stand.
    let (election_ms, candidacy) = match identity.role {
        Role::Witness => (timing.election_ms * 3 / 2, Candidacy::Last),
        _ => (timing.election_ms, Candidacy::InTurn),
    };
    JournalConfig {
        identity: identity.cluster_id.as_u64_pair().0,
        node: u64::from(identity.node_id),
        // Who joins is added to journals that exist.
        voters: match identity.joined {
            None => vec![u64::from(identity.node_id)],
            Some(_) => Vec::new(),
        },
        heartbeat_ms: timing.heartbeat_ms,
        election_ms,
        candidacy,
        ..JournalConfig::single(directory.join("journal"))
    }
}

impl LocalCluster {
    /// Opens everything below the directory. [`LocalCluster::become_ready`] waits until transactions can commit.
    pub async fn open(opening: Opening<'_>) -> Result<Opened, Exit> {
        let Opening {
            directory,
            identity,
            files,
            disk,
            row_cache,
            network,
            services,
            max_clock_offset,
            finalize_after,
            node_addr,
            max_journal_retention,
        } = opening;
        let options = StorageOptions {
            row_cache,
            share: identity.role.rows(identity.share),
            ..StorageOptions::default()
        };
        resync::install_copy(directory)?;
        let storage = open_storage(directory.join("storage"), disk.clone(), options).await?;
        let applied = storage.applied();
        let shards = identity.shards();
        let positions: BTreeMap<JournalId, Position> = shards
            .shards()
            .map(|shard| {
                let journal = JournalId(shard.0);
                (journal, applied.positions.get(&journal).copied().unwrap_or_default())
            })
            .collect();
        let known = book::read(storage.as_ref(), applied.watermark)
            .map_err(|error| Exit::new(Code::Corrupt, format!("the address book: {error}")))?;
        let book = Book::open(
            identity.node_id,
            network.clone(),
            directory,
            known,
            identity.cluster_version,
        );
        let clock_sync = ClockSync::new(
            book.clone(),
            network.clone(),
            max_clock_offset,
            &node_addr,
            applied.watermark,
        );
        let clock = clock_sync.clock();
        services.register(CLOCK_SERVICE, clock_sync.clone());
        let version = book.version().clone();
        network.relay_when(move || version.allows(ClusterVersion::V2));
        let pulses = Pulses::new(book.clone(), clock_sync.clone(), storage.clone());
        services.register(PULSE_SERVICE, pulses.clone());
        let (compared, (), confirmed, distance) = tokio::join!(
            clock_sync.begin(),
            pulses.round(),
            rollback::ask(&book),
            longest_round_trip(&network, &book)
        );
        compared?;
        let later = Arc::new(Later::default());
        let rows: Arc<dyn DeliverySink> = match identity.role {
            Role::Full | Role::Storage | Role::Gateway => storage.clone(),
            Role::Witness => Arc::new(OnlyTheBook(storage.clone())),
        };
        let subscribers: Vec<Arc<dyn DeliverySink>> = vec![rows, later.clone(), book.clone()];
        let (crossbar, driver) =
            Crossbar::new(&positions, applied.watermark, later.clone(), subscribers);
        storage.connect(crossbar.clone());
        let trimming =
            Trimming::new(book.clone(), network.clone(), storage.clone(), max_journal_retention);
        let failure = trimming.failure.subscribe();
        let failed = trimming.failure.clone();
        let runtime = tokio::runtime::Handle::current();
        let driver = std::thread::Builder::new()
            .name("crossbar".to_owned())
            .spawn(move || {
                // Promises of other nodes come over sockets, with timers.
                let _entered = runtime.enter();
                if let Err(reason) = driver.run() {
                    failed.send_replace(Some((Code::Failure, format!("crossbar: {reason}"))));
                }
            })
            .map_err(|error| Exit::failure(format!("no thread for the crossbar: {error}")))?;
        let (far, is_far) = watch::channel(false);
        let config = JournalConfig {
            far_readers: Some(is_far),
            ..journal_config(directory, identity, distance)
        };
        let sink = Arc::new(Deliveries::new(crossbar.clone(), trimming.clone()));
        let opened = positions.clone().into_iter().collect();
        let wire: Arc<dyn transport::Transport> = Arc::new(network.clone());
        let transport = Arc::new(WireTransport::new(wire.clone()));
        let journals = match Journals::open(config, files, opened, sink, Some(transport)).await {
            Err(OpenError::Trimmed { journal, trimmed, .. }) if !book.others().is_empty() => {
                crossbar.stop();
                // It does not vote, so others must not count it towards their quorum, or wait for its clock.
                services.remove(PULSE_SERVICE);
                services.remove(CLOCK_SERVICE);
                let mut required = positions;
                required.insert(JournalId(journal), Position(trimmed));
                return Ok(Opened::Behind(Resync::new(book, network, disk, required)));
            }
            opened => opened.map_err(|error| open_failed(&error))?,
        };
        if let Err(exit) = rollback::check(identity.node_id, &confirmed, &journals, &positions) {
            crossbar.stop();
            journals.shutdown().await;
            return Err(exit);
        }
        let journals = Arc::new(journals);
        trimming.connect(journals.clone());
        clock_sync.connect(journals.clone());
        let led = shards
            .shards()
            .map(|shard| journals.journal(JournalId(shard.0)).expect("opened above"))
            .collect();
        let leaders = Arc::new(Leaders { book: book.clone(), journals: journals.clone() });
        let elsewhere = Arc::new(WireElsewhere::new(wire.clone(), leaders));
        let bounds = adjudicator::Config::default();
        let adjudicators = Cluster::start_with(shards, led, clock.clone(), bounds, Some(elsewhere));
        services.register(JOURNAL_SERVICE, Arc::new(JournalService::new(journals.receiver())));
        let ahead = Ahead::start(adjudicators.clone(), wire, clock.clone(), crossbar.clone(), far);
        services.register(
            SHARD_SERVICE,
            Arc::new(ShardService::new(adjudicators.clone(), ahead.clone())),
        );
        services.register(AHEAD_SERVICE, ahead.clone());
        services.register(TRIMMING_SERVICE, Arc::new(Told(trimming.clone())));
        let roster = Arc::new(Roster {
            shards,
            home_regions: identity.home_regions.clone(),
            storage: storage.clone(),
            journals: journals.clone(),
            book: book.clone(),
            clock: clock.clone(),
            commits: OnceLock::new(),
        });
        let versions =
            Versions::new(roster.clone(), directory.to_owned(), identity.clone(), finalize_after);
        services.register(VERSION_SERVICE, Arc::new(VersionService(versions.clone())));
        tokio::spawn(versions.clone().run());
        let member = Arc::new(Member {
            versions: versions.clone(),
            cluster_id: identity.cluster_id,
            secure: identity.secure,
            roster: roster.clone(),
        });
        services.register(transport::STRANGERS, Arc::new(Door(member.clone())));
        services.register(COPY_SERVICE, Arc::new(Copies(member)));
        services.register(ADDRESS_SERVICE, Arc::new(Addresses(book.clone())));
        services.register(RECOVERY_SERVICE, Arc::new(Survivor(roster.clone())));
        services.register(
            READ_SERVICE,
            Arc::new(Reads { storage: storage.clone(), ahead: ahead.clone() }),
        );
        let reminder = Reminder { shards, journals: journals.clone(), trimming: trimming.clone() };
        services.register(ROLLBACK_SERVICE, Arc::new(reminder));
        tokio::spawn(pulses.clone().run());
        let (syncing, failed) = (clock_sync.clone(), trimming.failure.clone());
        tokio::spawn(async move {
            let Exit { code, message } = syncing.run().await;
            failed.send_replace(Some((code, message)));
        });
        let told = roster.clone();
        let is_told = move || told.commits.get().is_some();
        tokio::spawn(book::tell_address(book.clone(), node_addr, is_told));
        tokio::spawn(keeper::run(roster.clone(), pulses.clone()));
        let _ = later.0.set(adjudicators.clone());
        let maintenance = Maintenance::start(storage.clone(), Events(trimming))
            .map_err(|error| Exit::failure(format!("no thread for storage: {error}")))?;
        Ok(Opened::Running(Box::new(LocalCluster {
            quorum: QuorumMonitor::new(roster.clone(), pulses.clone()),
            storage,
            adjudicators,
            journals,
            crossbar,
            clock,
            shards,
            failure,
            driver: Some(driver),
            maintenance: Some(maintenance),
            book,
            ahead,
            roster,
            pulses,
            clock_sync,
            versions,
            network,
        })))
    }

    /// All rows, wherever they are.
    pub fn rows(&self) -> Arc<dyn ReadStorage> {
        if self.storage.options().share == Share::ALL {
            return self.storage.clone();
        }
        let replicas = Arc::new(OtherNodes::new(self.book.clone(), self.pulses.clone()));
        Arc::new(Scattered { here: self.storage.clone(), replicas })
    }

    /// Waits until storage has everything that was ever committed, and snapshots are young enough to commit.
    pub async fn become_ready(&self) -> Result<(), Exit> {
        let ready = async {
            for shard in self.shards.shards() {
                while !self.adjudicators.standing(shard).await.is_some_and(|s| s.leading) {
                    tokio::time::sleep(LEADING_POLL).await;
                }
            }
            let floor = self.adjudicators.floor().await;
            self.clock_sync.resume_from(floor).await;
            let reached = self.storage.wait_for(floor).await;
            self.clock_sync.wait_until(floor.min(self.storage.changed_at())).await;
            reached
        };
        // One of several nodes waits for a majority, however long it takes.
        let limit = if self.book.several() { Duration::MAX } else { READY_TIMEOUT };
        let mut failure = self.failure.clone();
        tokio::select! {
            result = tokio::time::timeout(limit, ready) => match result {
                Ok(Ok(())) => Ok(()),
                Ok(Err(error)) => Err(Exit::failure(format!("storage did not catch up: {error}"))),
                Err(_) => Err(Exit::failure("storage did not catch up with the journals in time")),
            },
            failed = failure.wait_for(Option::is_some) => match failed {
                Ok(failed) => {
                    let (code, message) = failed.clone().expect("waited for");
                    Err(Exit::new(code, message))
                }
                Err(_) => Err(Exit::failure("storage has stopped")),
            },
        }
    }

    /// Resolves when a part has failed for good: the process must end, and starts again from its log.
    pub async fn failed(&self) -> Exit {
        let mut storage = self.failure.clone();
        let mut journals = self.journals.failure();
        let mut dismissed = self.network.dismissed();
        tokio::select! {
            _ = dismissed.wait_for(|dismissed| *dismissed) => {
                Exit::new(Code::DataDirectory, "this node was taken out of the cluster")
            }
            failed = storage.wait_for(Option::is_some) => match failed {
                Ok(failed) => {
                    let (code, message) = failed.clone().expect("waited for");
                    Exit::new(code, message)
                }
                Err(_) => Exit::failure("storage has stopped"),
            },
            failed = journals.wait_for(Option::is_some) => match failed {
                Ok(failed) => Exit::failure(format!("the journal failed: {:?}", failed.as_ref())),
                Err(_) => Exit::failure("the journal has stopped"),
            },
        }
    }

    /// Whether others say that this node is no member any more.
    pub fn is_dismissed(&self) -> bool {
        *self.network.dismissed().borrow()
    }

    /// Hands the journals that this node leads to others that vote, if there are any.
    async fn hand_over(&self) {
        let own = u64::from(self.book.own());
        let handing = async {
            for shard in self.shards.shards() {
                let journal = JournalId(shard.0);
                let Ok(status) = self.journals.status(journal) else { continue };
                let is_near = |member: &&journal::Member| {
                    member.votes && member.lacks.is_some_and(|l| l < 100)
                };
                let next = status.members.iter().filter(|member| member.node != own).find(is_near);
                let Some(next) = next.filter(|_| status.leader == Some(own)) else { continue };
                if self.journals.transfer_leader(journal, next.node).await.is_ok() {
                    while self.journals.leader(journal) == Some(own) {
                        tokio::time::sleep(LEADING_POLL).await;
                    }
                }
            }
        };
        // Without it another is elected after a while.
        let _ = tokio::time::timeout(HAND_OVER_LIMIT, handing).await;
    }

    /// Stops everything in order; what is applied is made durable.
    pub async fn shutdown(mut self) {
        if self.book.several() {
            self.hand_over().await;
        }
        self.journals.shutdown().await;
        self.network.close();
        self.crossbar.stop();
        let (driver, maintenance) = (self.driver.take(), self.maintenance.take());
        let joined = tokio::task::spawn_blocking(move || {
            if let Some(driver) = driver {
                // A panic there was reported when it happened.
                let _ = driver.join();
            }
            drop(maintenance);
        });
        let _ = joined.await;
    }
}

impl Drop for LocalCluster {
    /// What ends without [`LocalCluster::shutdown`] has failed. The thread of the deliveries uses the runtime, which ends next.
    fn drop(&mut self) {
        self.crossbar.stop();
        let Some(driver) = self.driver.take() else { return };
        // It may hang in the very disk that has failed, so nobody waits for it for long.
        let (ended, wait) = std::sync::mpsc::channel::<()>();
        let waiting = std::thread::Builder::new().spawn(move || {
            let _ = driver.join();
            drop(ended);
        });
        if waiting.is_ok() {
            let _ = wait.recv_timeout(DRIVER_LIMIT);
        }
    }
}
