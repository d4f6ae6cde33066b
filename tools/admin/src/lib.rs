//! The operator commands: their options, their requests to a running node, and their output.
//!
//! | module | command |
//! | --- | --- |
//! | [`status`], [`safe_to_stop`] | `quorate status`, `url`, `node ls`, `node status`, `node safe-to-stop` |
//! | [`cluster`] | `quorate node` and `quorate cluster`, with `copies`, `recover`, `reset_wal`, `salvage` and [`replication`] |
//! | [`backup`], [`restore`] | `quorate backup`, `restore`, `restore --table`, `clone` |
//! | [`check`] | `quorate check` |
//! | [`compact`] | `quorate node compact` |
//! | [`support_bundle`] | `quorate support-bundle` |
//! | [`cert`], [`token`] | `quorate cert`, `token` |
//! | [`rollout`] | `quorate rollout` |
//!
//! A command finds its node by [`node_options`]: through a data directory ([`local_node`]), or by its
//! address. Either way it sends the same requests of [`api`] through [`http_client`], with other
//! credentials. The node's side of each route is in `node/src/http`.

pub mod api;
pub mod backup;
pub mod cert;
pub mod check;
pub mod cluster;
pub mod compact;
mod copies;
pub mod http_client;
pub mod local_node;
pub mod node_options;
mod recover;
pub mod replication;
mod reset_wal;
pub mod restore;
pub mod rollout;
pub mod safe_to_stop;
mod salvage;
mod scratch;
pub mod status;
pub mod support_bundle;
pub mod token;
