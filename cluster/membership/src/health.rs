//! Failure detection, and recovery from the loss of a quorum.
//!
//! | module | subject |
//! | --- | --- |
//! | [`heartbeat`] | which nodes answer |
//! | [`quorum`] | whether the journals can commit |
//! | [`fault_tolerance`] | how many more failures they survive |
//! | [`disk`] | slow, full and failing disks |
//! | `stale_data_check` | a node that starts on an old copy of its directory |
//! | [`recovery`] | `quorate cluster recover` |

pub mod disk;
pub mod fault_tolerance;
pub mod heartbeat;
pub mod quorum;
pub mod recovery;
pub(crate) mod stale_data_check;
