//! Failure detection, and recovery from the loss of a quorum.
//!
//! | module | subject |
//! | --- | --- |
//! | [`heartbeat`] | which nodes answer |
//! | [`working`] | which nodes the cluster can count on |
//! | [`stop_check`] | whether this node may stop |
//! | [`quorum`] | whether the journals can commit |
//! | [`outages`] | when they could not |
//! | [`lag`] | whether this node is too far behind to serve |
//! | [`fault_tolerance`] | how many more failures they survive |
//! | [`disk`] | slow, full and failing disks |
//! | `slowness` | nodes that answer their peers slowly |
//! | `stale_data_check` | a node that starts on an old copy of its directory |
//! | `log_reports` | an old copy that is already running |
//! | `lost_commits` | a node that has commits which the cluster has lost |
//! | [`recovery`] | `quorate cluster recover` |

pub mod disk;
pub mod fault_tolerance;
pub mod heartbeat;
pub mod lag;
pub(crate) mod log_reports;
pub(crate) mod lost_commits;
pub mod outages;
pub mod quorum;
pub mod recovery;
pub(crate) mod slowness;
pub(crate) mod stale_data_check;
pub mod stop_check;
pub mod working;
