//! The kinds of faults, and the node options that each needs.

use std::time::Duration;

use clap::ValueEnum;
use tests::Options;

use crate::layout::Layout;
use crate::scenarios;

/// The `--max-clock-offset` of the nodes in a run with clock faults. It is much longer than the
/// latency between nodes, so that a missing commit wait would cause a visible anomaly.
pub const CLOCK_BOUND: Duration = Duration::from_millis(20);

/// The `--max-clock-offset` of each of the first three nodes, in milliseconds. Only the faults that
/// need unequal clock bounds use these values.
const UNEQUAL_BOUNDS_MS: [u64; 3] = [25, 1, 25];

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Nemesis {
    /// No faults.
    None,
    /// A node is killed with `kill -9` and restarted.
    Kill,
    /// A node crashes after a partial write to disk.
    Torn,
    /// A node is stopped with SIGTERM and restarted.
    Terminate,
    /// A node is paused with SIGSTOP for up to two seconds.
    Pause,
    /// Query processors are replaced every second.
    Recycle,
    /// Query processor processes are replaced every second, and some are killed.
    Storm,
    /// Query processors are upgraded to another binary.
    Upgrade,
    /// Each node in turn is drained, restarted and undrained.
    Rolling,
    /// Live and dead nodes are decommissioned and replaced.
    Members,
    /// Client connections are reset, half of them after their responses were delayed.
    Cut,
    /// Requests or responses on client connections are delayed.
    Stall,
    /// Statements are cancelled at random.
    Cancel,
    /// One node is partitioned from the others for a few seconds.
    Part,
    /// One node is partitioned in one direction.
    OneWay,
    /// Two nodes are partitioned from each other, but not from the rest.
    Bridge,
    /// Each link gets up to 150 ms of extra latency.
    Slow,
    /// Up to 20% of the traffic between nodes is lost and retransmitted.
    Loss,
    /// Each link gets a bandwidth of 1 to 20 Mbit/s, and up to 40 ms of jitter.
    Narrow,
    /// One node's connections are silently forgotten, or its large packets are dropped.
    Silent,
    /// Clocks jump within `--max-clock-offset`.
    Clock,
    /// fsync takes up to two seconds.
    SlowDisk,
    /// fsync fails, and the node must exit.
    FailingDisk,
    /// A disk has little space left, or none.
    FullDisk,
    /// Many kinds of faults in turn.
    Mixed,
    /// Nodes have unequal `--max-clock-offset` bounds, and each node's clock jumps within its own.
    ClockBounds,
    /// The network link between two nodes that each lead a journal is cut until writes have
    /// resumed.
    Link,
    /// The network link between two nodes that each lead a journal is cut in one direction.
    OneWayLink,
    /// Applies these faults in turn: cut network links, clock jumps, killed nodes and long pauses.
    /// The nodes have unequal `--max-clock-offset` bounds.
    MixedLinks,
    /// A primary and its standby swap roles, behind `quorate endpoint`.
    Switchover,
    /// The cluster grows and shrinks under a backup and a standby, without and with kills.
    Scale,
    /// A node restarts with an older copy of its data directory.
    OldData,
    /// A node lags, and one of the others restarts with a damaged WAL.
    DamagedWal,
    /// A node of another cluster takes a member's address and tries to join.
    Stranger,
    /// A node restarts with an empty data directory, and is replaced.
    WipedDisk,
    /// A node's certificate expires.
    Expired,
    /// A node is paused with SIGSTOP for six seconds or more.
    LongPause,
    /// Nine of ten packets from and to one node are lost.
    HeavyLoss,
    /// fsync hangs on one node for six seconds or more.
    StalledDisk,
    /// Clocks drift within `--max-clock-offset`.
    ClockDrift,
    /// A node's clock jumps by an hour.
    ClockJump,
    /// Nodes join until the cluster has more nodes than a journal has voters, and then leave again.
    Surplus,
    /// All nodes but one are killed, and come back.
    NoQuorum,
}

impl Nemesis {
    /// All kinds of faults, except those that are injected only by the failure [`scenarios`].
    pub const ALL: [Nemesis; 31] = [
        Nemesis::None,
        Nemesis::Kill,
        Nemesis::Torn,
        Nemesis::Terminate,
        Nemesis::Pause,
        Nemesis::Recycle,
        Nemesis::Storm,
        Nemesis::Upgrade,
        Nemesis::Rolling,
        Nemesis::Members,
        Nemesis::Cut,
        Nemesis::Stall,
        Nemesis::Cancel,
        Nemesis::Part,
        Nemesis::OneWay,
        Nemesis::Bridge,
        Nemesis::Slow,
        Nemesis::Loss,
        Nemesis::Narrow,
        Nemesis::Silent,
        Nemesis::Clock,
        Nemesis::SlowDisk,
        Nemesis::FailingDisk,
        Nemesis::FullDisk,
        Nemesis::Mixed,
        Nemesis::ClockBounds,
        Nemesis::Link,
        Nemesis::OneWayLink,
        Nemesis::MixedLinks,
        Nemesis::Switchover,
        Nemesis::Scale,
    ];

    /// The reason why the nemesis cannot run on `layout`, if there is one. A `layout` of `None`
    /// stands for an existing cluster that this process did not start.
    pub fn missing(self, layout: Option<Layout>) -> Option<&'static str> {
        use Nemesis::{Bridge, Cancel, Cut, FullDisk, Loss, Members, OneWay, Part, Rolling};
        use Nemesis::{Narrow, Silent, Slow, Stall};
        match (self, layout) {
            // Faults on client connections also work with an existing cluster.
            (Nemesis::None | Cut | Stall | Cancel, _) => None,
            (_, None) => Some("needs nodes of our own"),
            (
                Part | OneWay | Bridge | Slow | Loss | Narrow | Silent | Members | Rolling,
                Some(Layout::One),
            ) => Some("needs several nodes"),
            (_, Some(Layout::One))
                if self.is_scenario_only() || self.cuts_links() || self == Nemesis::ClockBounds =>
            {
                Some("needs several nodes")
            }
            (Nemesis::Scale, Some(layout)) if layout != Layout::Three => Some("needs three zones"),
            (FullDisk, _) if !tests::disk::can_mount() => Some("needs the right to mount"),
            _ => None,
        }
    }

    /// Whether this kind of fault is used only in the failure scenarios, and not in ordinary runs.
    /// The scenarios run on a cluster made by [`crate::Cluster::for_scenarios`].
    pub fn is_scenario_only(self) -> bool {
        scenarios::reaction(self).is_some() && !Nemesis::ALL.contains(&self)
    }

    /// How many nodes the nemesis temporarily adds to the layout.
    pub fn spare_places(self) -> usize {
        match self {
            Nemesis::Members | Nemesis::WipedDisk => 1,
            Nemesis::Surplus => scenarios::SURPLUS,
            _ => 0,
        }
    }

    /// Whether nodes are started with [`CLOCK_BOUND`] as their `--max-clock-offset`.
    pub fn moves_clocks(self) -> bool {
        matches!(self, Nemesis::Clock | Nemesis::ClockDrift | Nemesis::ClockJump | Nemesis::Mixed)
    }

    /// The `--max-clock-offset` of the node with network index `place`, if the nemesis needs one.
    pub fn clock_bound(self, place: usize) -> Option<Duration> {
        match self {
            Nemesis::ClockBounds | Nemesis::MixedLinks => {
                Some(Duration::from_millis(UNEQUAL_BOUNDS_MS[place % UNEQUAL_BOUNDS_MS.len()]))
            }
            _ => self.moves_clocks().then_some(CLOCK_BOUND),
        }
    }

    /// Whether the nemesis cuts links between leaders, and so needs leaders on several nodes.
    pub fn cuts_links(self) -> bool {
        matches!(self, Nemesis::Link | Nemesis::OneWayLink | Nemesis::MixedLinks)
    }

    /// Whether the faults must be invisible to clients. If so, the only errors that clients may see
    /// are transaction conflicts.
    pub fn is_transparent(self) -> bool {
        use Nemesis::{Clock, ClockBounds, ClockDrift, Recycle, Surplus, Upgrade};
        matches!(
            self,
            Nemesis::None | Recycle | Upgrade | Clock | ClockBounds | ClockDrift | Surplus
        )
    }

    /// How long a client pauses after each step. Many nodes on one machine need a light load.
    pub fn think_time(self) -> Option<Duration> {
        (self == Nemesis::Scale).then_some(Duration::from_millis(150))
    }

    pub fn cancels(self) -> bool {
        matches!(self, Nemesis::Cancel | Nemesis::Mixed)
    }

    pub fn fills_disks(self) -> bool {
        self == Nemesis::FullDisk
    }

    /// The start options that a node needs for this kind of fault. `place` is the node's index in
    /// the test network.
    pub fn options(self, place: usize) -> Options {
        let mut options = Options::adjudicators(4);
        if matches!(self, Nemesis::Recycle | Nemesis::Storm | Nemesis::Mixed | Nemesis::Upgrade) {
            options = options.with(&["--qp-max-age", "1s"]);
        }
        if matches!(self, Nemesis::Storm | Nemesis::Upgrade) {
            options = options.with(&["--qp-isolation", "process"]);
        }
        if let Some(bound) = self.clock_bound(place) {
            let bound = format!("{}ms", bound.as_millis());
            options = options.with(&["--max-clock-offset", &bound]);
        }
        if self == Nemesis::Scale {
            // With so little memory, each bulk update is a large transaction.
            let small = ["--cache=128MiB", "--transaction-memory=48KiB"];
            options = options.with(&small).with(&["--min-election-timeout=2s"]);
        }
        if self.fills_disks() {
            options = options.with(&["--disk-reserve", "128MiB"]);
        }
        options
    }
}
