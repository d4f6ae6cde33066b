//! Cluster layouts: the nodes, their localities and roles, and the latency between them.

use std::time::Duration;

use clap::ValueEnum;

/// The one-way latency between regions.
const BETWEEN_REGIONS: Duration = Duration::from_millis(15);
/// The same for the regions of [`Layout::Distant`].
const BETWEEN_DISTANT_REGIONS: Duration = Duration::from_millis(35);
const DISTANT_REGIONS: [&str; 3] = ["europe", "america", "asia"];

/// The cluster layouts on which the workloads can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Layout {
    /// A single node.
    One,
    /// Three nodes in three zones of one region.
    Three,
    /// Two regions with a full node each, and a witness in a third. The regions are 30 ms apart.
    Regions,
    /// Three regions that are 70 ms apart, with clocks that are measured as between machines. One
    /// region has a second node, which does not vote.
    Distant,
    /// Five full nodes in three regions that are 30 ms apart. Two of them do not vote.
    Five,
    /// Five nodes in three zones. Two zones have a full node each. The third has a gateway node and
    /// two storage nodes, each of which stores half of the rows.
    Shares,
}

/// The locality and role of one node.
#[derive(Clone, Copy, Debug)]
pub struct NodeSpec {
    pub region: &'static str,
    pub zone: &'static str,
    /// The values of `--role` and `--share`.
    pub role: &'static str,
    pub share: Option<&'static str>,
}

const fn full(region: &'static str, zone: &'static str) -> NodeSpec {
    NodeSpec { region, zone, role: "full", share: None }
}

impl Layout {
    /// The nodes of the layout. The first one creates the cluster.
    pub fn specs(self) -> &'static [NodeSpec] {
        const THREE: [NodeSpec; 3] = [full("here", "a"), full("here", "b"), full("here", "c")];
        const REGIONS: [NodeSpec; 3] = [
            full("east", "a"),
            full("west", "a"),
            NodeSpec { role: "witness", ..full("north", "a") },
        ];
        const DISTANT: [NodeSpec; 4] = [
            full(DISTANT_REGIONS[0], "a"),
            full(DISTANT_REGIONS[1], "a"),
            full(DISTANT_REGIONS[2], "a"),
            full(DISTANT_REGIONS[1], "b"),
        ];
        const FIVE: [NodeSpec; 5] =
            [REGIONS[0], REGIONS[1], full("north", "a"), full("west", "b"), full("north", "b")];
        const SHARES: [NodeSpec; 5] = [
            THREE[0],
            THREE[1],
            NodeSpec { role: "storage", share: Some("1/2"), ..THREE[2] },
            NodeSpec { role: "storage", share: Some("2/2"), ..THREE[2] },
            NodeSpec { role: "gateway", ..THREE[2] },
        ];
        match self {
            Layout::One => &THREE[..1],
            Layout::Three => &THREE,
            Layout::Regions => &REGIONS,
            Layout::Distant => &DISTANT,
            Layout::Five => &FIVE,
            Layout::Shares => &SHARES,
        }
    }
}

impl NodeSpec {
    pub fn serves_sql(self) -> bool {
        matches!(self.role, "full" | "gateway")
    }

    /// The one-way latency to `other` without faults.
    pub fn delay(self, other: NodeSpec) -> Duration {
        let between = if self.is_distant() { BETWEEN_DISTANT_REGIONS } else { BETWEEN_REGIONS };
        if self.region == other.region { Duration::ZERO } else { between }
    }

    fn is_distant(self) -> bool {
        DISTANT_REGIONS.contains(&self.region)
    }

    /// Builds a region name that is unique to this node's zone. A test can use the name as a home
    /// region, to keep one journal's leader in that zone.
    pub fn zone_as_region(self) -> String {
        format!("{}-{}", self.region, self.zone)
    }

    /// The node's command-line options.
    pub fn options(self) -> Vec<String> {
        self.options_in(self.region)
    }

    /// Returns the node's command-line options, with `region` in place of the node's own region.
    pub fn options_in(self, region: &str) -> Vec<String> {
        let locality = format!("region={region},zone={}", self.zone);
        let share = self.share.into_iter().flat_map(|share| ["--share", share]);
        ["--locality", &locality, "--role", self.role]
            .into_iter()
            .chain(share)
            .chain(self.is_distant().then_some("--measure-clocks"))
            .map(str::to_owned)
            .collect()
    }
}
