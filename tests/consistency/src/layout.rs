//! Which nodes a cluster has, where they stand, and how far apart.

use std::time::Duration;

use clap::ValueEnum;

/// One way between regions; a round trip takes twice that.
const BETWEEN_REGIONS: Duration = Duration::from_millis(15);

/// The clusters that workloads run on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Layout {
    /// A single node.
    One,
    /// Three nodes in three zones of one region.
    Three,
    /// Two regions with a node each, and a witness in a third, 30 ms from each other.
    Regions,
    /// A gateway with two storage nodes of half the rows each in one zone, and full nodes in two others.
    Shares,
}

/// Where one node stands, and what it is there for.
#[derive(Clone, Copy, Debug)]
pub struct Seat {
    pub region: &'static str,
    pub zone: &'static str,
    /// As `--role` and `--share` take them.
    pub role: &'static str,
    pub share: Option<&'static str>,
}

const fn full(region: &'static str, zone: &'static str) -> Seat {
    Seat { region, zone, role: "full", share: None }
}

impl Layout {
    /// The first one founds the cluster.
    pub fn seats(self) -> &'static [Seat] {
        const THREE: [Seat; 3] = [full("here", "a"), full("here", "b"), full("here", "c")];
        const REGIONS: [Seat; 3] =
            [full("east", "a"), full("west", "a"), Seat { role: "witness", ..full("north", "a") }];
        const SHARES: [Seat; 5] = [
            THREE[0],
            THREE[1],
            Seat { role: "storage", share: Some("1/2"), ..THREE[2] },
            Seat { role: "storage", share: Some("2/2"), ..THREE[2] },
            Seat { role: "gateway", ..THREE[2] },
        ];
        match self {
            Layout::One => &THREE[..1],
            Layout::Three => &THREE,
            Layout::Regions => &REGIONS,
            Layout::Shares => &SHARES,
        }
    }
}

impl Seat {
    pub fn serves_sql(self) -> bool {
        matches!(self.role, "full" | "gateway")
    }

    /// How long a message takes from here to there when nothing disturbs it.
    pub fn delay(self, other: Seat) -> Duration {
        if self.region == other.region { Duration::ZERO } else { BETWEEN_REGIONS }
    }

    /// A region that consists of this zone alone. As a home region it keeps a leader in the zone.
    pub fn zone_as_region(self) -> String {
        format!("{}-{}", self.region, self.zone)
    }

    /// What a node of this seat is started with.
    pub fn options(self) -> Vec<String> {
        self.options_in(self.region)
    }

    /// The same with another name for its region.
    pub fn options_in(self, region: &str) -> Vec<String> {
        let locality = format!("region={region},zone={}", self.zone);
        let share = self.share.into_iter().flat_map(|share| ["--share", share]);
        ["--locality", &locality, "--role", self.role]
            .into_iter()
            .chain(share)
            .map(str::to_owned)
            .collect()
    }
}
