//! `cargo xtask bench writes`: starts the servers that `python/writes.py` compares. That program describes
//! the method.
//!
//! The servers have no TLS, and each has 128 MiB of cache.

use clap::Args;
use launch::workspace::step;

use crate::scripts::python;
use crate::systems::{Paths, SMALL, Systems};

#[derive(Args)]
pub struct Options {
    /// Three nodes, against PostgreSQL with two standbys of which one confirms each commit.
    #[arg(long)]
    replicated: bool,
    /// Only these workloads, such as touch,ingest; an unknown name lists them all.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Multiplies the number of operations.
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    #[command(flatten)]
    paths: Paths,
}

pub fn run(options: &Options) -> Result<(), String> {
    let systems = Systems::start(&options.paths, &SMALL, options.replicated)?;
    let mut script = python("python/writes.py")?;
    systems.pass_to(&mut script);
    step(script.arg(format!("--scale={}", options.scale)).args(&options.only))
}
