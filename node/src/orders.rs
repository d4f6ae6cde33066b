//! Commands to the cluster as an operator types them.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::admin::{self, UpgradeCommand};
use crate::command_line::duration;
use crate::exit::Exit;
use crate::roster::Command;

/// How a command reaches the cluster.
#[derive(Debug, Args)]
pub struct Way {
    /// The data directory of any node that runs on this machine.
    #[arg(long, env = "QUORATE_DATA_DIR", default_value = "quorate-data", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// How long to wait until it is done; the cluster goes on with it in any case.
    #[arg(long, default_value = "5min", value_parser = duration, value_name = "TIME")]
    pub wait: Duration,
}

/// `quorate node`, as far as it changes something.
#[derive(Debug, Subcommand)]
pub enum NodeChange {
    /// Let a node lead nothing and serve no SQL, also after a restart. It stays a member.
    Drain {
        #[arg(value_name = "NODE")]
        node: u32,
        #[command(flatten)]
        way: Way,
    },
    /// Let a drained node serve again.
    Undrain {
        #[arg(value_name = "NODE")]
        node: u32,
        #[command(flatten)]
        way: Way,
    },
    /// Take nodes out of the cluster for good, dead ones too. Their numbers are not given again.
    Decommission {
        #[arg(value_name = "NODE", required = true)]
        nodes: Vec<u32>,
        /// Also if journals are left with fewer voters than are set.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        way: Way,
    },
}

impl NodeChange {
    pub fn order(self) -> (Command, Way) {
        match self {
            NodeChange::Drain { node, way } => (Command::Drain { node }, way),
            NodeChange::Undrain { node, way } => (Command::Undrain { node }, way),
            NodeChange::Decommission { nodes, force, way } => {
                (Command::Decommission { nodes, force }, way)
            }
        }
    }
}

/// `quorate cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterChange {
    /// Change settings; what is not given stays. `quorate status --json` shows them.
    #[command(arg_required_else_help = true)]
    Set {
        /// Voters of each journal: 3, 5 or 6; fewer while there are fewer nodes.
        #[arg(long, value_name = "N")]
        journal_replicas: Option<u32>,
        /// Regions whose nodes lead the journals, the most wanted first; "" for any.
        #[arg(long, value_name = "NAME,...")]
        leader_region: Option<String>,
        #[command(flatten)]
        way: Way,
    },
    /// Prevent automatic finalization of an upgrade, so that nodes can still roll back.
    Hold(Way),
    /// Activate this binary's cluster version. All nodes must run it, and none can roll back afterwards.
    Finalize(Way),
    /// Go on after half of the voters were lost for good, such as three of six. No acknowledged commit is lost.
    ///
    /// All other nodes must run. If the lost ones may only be cut off, never give this command on both sides: there would be
    /// two databases.
    Recover {
        /// All nodes that will not come back.
        #[arg(long, value_delimiter = ',', required = true, value_name = "NODE,...")]
        lost: Vec<u32>,
        #[command(flatten)]
        way: Way,
    },
}

impl ClusterChange {
    pub async fn run(self) -> Result<(), Exit> {
        let (command, way) = match self {
            ClusterChange::Hold(way) => {
                return admin::run_upgrade(&way, UpgradeCommand::Hold).await;
            }
            ClusterChange::Finalize(way) => {
                return admin::run_upgrade(&way, UpgradeCommand::Finalize).await;
            }
            ClusterChange::Recover { lost, way } => (Command::Recover { lost }, way),
            ClusterChange::Set { journal_replicas, leader_region, way } => {
                let leader_regions = leader_region.map(|regions| {
                    let names = regions.split(',').map(str::trim).filter(|name| !name.is_empty());
                    names.map(str::to_owned).collect()
                });
                (Command::Set { journal_replicas, leader_regions }, way)
            }
        };
        admin::run(&way.data_dir, &command, way.wait).await
    }
}
