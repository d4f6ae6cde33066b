//! The errors that keep an endpoint from starting.

use std::net::SocketAddr;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("at least one seed is required")]
    NoSeeds,
    #[error("invalid seed \"{0}\": expected the HTTP address of a node, as HOST:PORT")]
    InvalidSeed(String),
    #[error("invalid DNS zone \"{0}\"")]
    InvalidZone(String),
    #[error(
        "the seeds belong to different global databases: {first_seed} to {first_id}, \
         and {second_seed} to {second_id}"
    )]
    MixedSeeds { first_seed: String, first_id: String, second_seed: String, second_id: String },
    #[error("could not listen on {address}: {source}")]
    Listen { address: SocketAddr, source: std::io::Error },
}
