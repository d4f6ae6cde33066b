//! Staged upgrades of clusters (`quorate rollout`).
//!
//! ```text
//!  policy ──▶ preflight ──▶ machine ──actions──▶ runner ──▶ agent ──▶ node
//!                            ▲   │                  │      (on the node's host)
//!                            │   └─▶ state file     │
//!                            └── time, observations ┘
//! ```
//!
//! | module | contents |
//! | --- | --- |
//! | [`policy`] | the policy file and its maintenance windows |
//! | [`observation`], [`health`] | what is known of a node, and the health gates |
//! | [`preflight`] | the checks that can refuse a rollout before it changes anything |
//! | [`machine`], [`progress`] | the decisions, without I/O, and their durable state |
//! | [`runner`] | the loop that observes, saves and acts |
//! | [`agent`] | observes, stops and starts one node |
//! | [`options`] | in a blue/green upgrade, which start options the new cluster takes from the old one, and which must agree |
//!
//! The state is saved before each action, and every action can be repeated. If the command is
//! killed after it has stopped node 2, the next run finds the stage `restart` in the state file and
//! no process on the data directory. It starts the node from the command line that the agent
//! recorded before the stop.
//!
//! # Decisions
//!
//! - An agent restarts a node from outside. If the node called `exec`, nothing would be left to
//!   roll back a binary that dies at start. With an HTTP route that starts a file, the command
//!   token would allow remote code execution.
//! - A binary is identified by its hash, because builds share version strings and files are
//!   replaced in place. So hosts of different architectures need separate rollouts.
//! - The state is a local file, because a rollout spans clusters and must work while one has no
//!   quorum. Two rollouts with different files do not exclude each other, but each sees the other's
//!   drained node as a failed gate.
//! - A cluster's tag comes from the policy or its nodes, because a stored one would need a cluster
//!   version that old clusters lack.

pub mod agent;
mod command;
mod files;
pub mod health;
pub mod machine;
pub mod observation;
pub mod options;
pub mod policy;
pub mod preflight;
pub mod progress;
pub mod runner;
pub mod time;
