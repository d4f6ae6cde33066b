//! Which nodes vote, lead and store rows.
//!
//! | module | subject |
//! | --- | --- |
//! | `replicas` | the voters and the leader of each journal |
//! | `handover` | the conflict history in a planned leader transfer |
//! | [`placer`] | the nodes that store each slot |

pub(crate) mod handover;
pub mod placer;
pub(crate) mod replicas;
