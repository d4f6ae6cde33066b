//! Runs generated workloads, called *shapes*, on real nodes with little memory and a small disk, and
//! checks the resources that they use. `README.md` lists the dimensions and the checks.
//!
//! | module | contents |
//! | --- | --- |
//! | [`bounds`] | the nodes' options, and the bounds on memory, space, growth and waits |
//! | [`shape`], [`draw`] | the dimensions of a shape; the seeded order of shapes |
//! | `run` | the steps of one shape, at sizes N and 10 N |
//! | `nodes` | the processes, their limits and their counters |
//! | `writes`, `table` | loads and changes; their SQL, and a model of the rows |
//! | `operations` | online DDL, sorts, triggers, a cascade and a standby's catch-up |
//! | `readers`, `crowd`, `bystanders` | idle transactions; one careless role; the sessions that must not suffer |
//! | [`costs`], `space` | the checks of growth and of disk space |
//! | [`finding`] | what a run reports |

pub mod bounds;
mod bystanders;
pub mod costs;
mod crowd;
pub mod draw;
pub mod finding;
mod nodes;
mod operations;
mod readers;
mod run;
pub mod shape;
mod space;
mod table;
mod writes;

pub use run::{Observed, Report, run};

/// Where shapes run, and how large they are.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub nodes: usize,
    /// Size N, in percent of the full size.
    pub percent: u64,
    /// Whether each node gets a small file system of its own, which needs root.
    pub mounts: bool,
}
