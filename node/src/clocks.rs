//! Where a node's time comes from, and how far it may be wrong.
//!
//! | the node | its clock's error |
//! | --- | --- |
//! | `--max-clock-offset` is given | that, on the operator's word |
//! | others reach it on loopback only | none: all nodes have the same clock |
//! | otherwise | what the kernel says (`adjtimex`), read every second; beyond [`LIMIT`] or unknown the node does not serve |
//!
//! All of these may be mistaken, so the nodes of a cluster also compare their machines' times. A node's clock follows a jump of
//! its machine's only when most others have the new time too, and a node that most others contradict ends.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use protocol::Timestamp;
use runtime::clock::JUMP_LIMIT;
use runtime::{SystemClock, kernel_clock_error};

use crate::exit::{Code, Exit};

/// A kernel's clock that may be further off is no clock to commit by: every commit would wait for twice that.
const LIMIT: Duration = Duration::from_millis(500);
const READ_EVERY: Duration = Duration::from_secs(1);
/// Linux lets `maxerror` grow by 500 µs a second: what may be added until it is read again, and once more for a late reading.
const GROWTH: Duration = Duration::from_millis(1);

/// A node's clock and who knows its error.
pub struct NodeClock {
    pub clock: Arc<SystemClock>,
    is_kernels: bool,
}

impl NodeClock {
    /// `told` is `--max-clock-offset`, `advertised` is HOST:PORT as other nodes are told.
    pub fn open(told: Option<Duration>, advertised: &str) -> Result<NodeClock, Exit> {
        let clock = Arc::new(SystemClock::new(0));
        let is_kernels = told.is_none() && !is_loopback(advertised);
        if is_kernels {
            clock.set_error(read()?);
        } else {
            clock.set_error(told.unwrap_or_default());
        }
        Ok(NodeClock { clock, is_kernels })
    }

    /// Follows the kernel's estimate; ends when the node must not serve any longer, and says why.
    pub async fn failed(&self) -> Exit {
        if !self.is_kernels {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(READ_EVERY).await;
            match read() {
                Ok(error) => self.clock.set_error(error),
                Err(exit) => return exit,
            }
        }
    }
}

fn read() -> Result<Duration, Exit> {
    let known = kernel_clock_error()
        .map_err(|error| Exit::new(Code::Clock, format!("the kernel's clock: {error}")))?;
    judge(known)
}

fn judge(known: Option<Duration>) -> Result<Duration, Exit> {
    let found = match known {
        Some(error) if error <= LIMIT => return Ok(error + GROWTH),
        Some(error) => {
            format!("may be {} ms off, more than {}", error.as_millis(), LIMIT.as_millis())
        }
        None => "is not synchronised".to_owned(),
    };
    Err(Exit::new(
        Code::Clock,
        format!(
            "this machine's clock {found}, and other machines' nodes compare their time with it; run chrony or another keeper of \
             time, or say with --max-clock-offset how far it may be off"
        ),
    ))
}

/// Another machine's time beside this one's.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Comparison {
    /// How far the other is ahead, if both ways take equally long.
    pub offset_ms: f64,
    /// What neither the way nor the bounds of both clocks explain of it. Unless it is zero reads may be stale.
    pub unexplained: Duration,
}

impl Comparison {
    /// The other read `told` at some moment of the round trip that began at `asked_at`.
    pub fn new(
        asked_at: Timestamp,
        round_trip: Duration,
        told: Timestamp,
        errors: Duration,
    ) -> Comparison {
        let way = round_trip / 2;
        let (own, other) = (Duration::from_nanos(asked_at.0) + way, Duration::from_nanos(told.0));
        let apart = own.abs_diff(other);
        let offset_ms = apart.as_secs_f64() * if other < own { -1e3 } else { 1e3 };
        Comparison { offset_ms, unexplained: apart.saturating_sub(way + errors) }
    }
}

/// What the others say of this machine's time.
#[derive(Debug)]
pub enum Verdict {
    Right,
    /// Nobody has answered, or as many agree as not.
    Open,
    Wrong(Exit),
}

/// A node that runs counts for itself (`own_votes` is 1); one that starts yields to those that run.
pub fn verdict(others: &[(u32, Comparison)], own_votes: usize) -> Verdict {
    let against: Vec<_> =
        others.iter().filter(|(_, other)| other.unexplained > JUMP_LIMIT).collect();
    let agreeing = others.len() - against.len();
    if against.len() <= agreeing + own_votes {
        return if agreeing >= against.len().max(1) { Verdict::Right } else { Verdict::Open };
    }
    let told =
        against.iter().map(|(node, other)| format!("node {node}: {:+.1} s", other.offset_ms / 1e3));
    let message = format!(
        "this machine's clock is far from those of other nodes ({}); set it right, run chrony or another keeper of time, and \
         start the node again",
        told.collect::<Vec<_>>().join(", ")
    );
    Verdict::Wrong(Exit::new(Code::Clock, message))
}

fn is_loopback(advertised: &str) -> bool {
    let host = advertised.rsplit_once(':').map_or(advertised, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_word_is_taken_and_loopback_needs_none() {
        let told = NodeClock::open(Some(Duration::from_millis(7)), "db1.example.com:7432");
        assert_eq!(told.expect("told").clock.error(), Duration::from_millis(7));
        for address in ["127.0.0.1:7432", "127.9.8.7:1", "[::1]:7432", "localhost:7432"] {
            let clock = NodeClock::open(None, address).expect("one clock for all");
            assert!(clock.clock.error().is_zero() && !clock.is_kernels, "{address}");
        }
        assert!(!is_loopback("db1.example.com:7432") && !is_loopback("0.0.0.0:7432"));
    }

    #[test]
    fn a_slow_answer_is_no_wrong_clock() {
        let (second, at) =
            (Duration::from_secs(1), |seconds: u64| Timestamp(seconds * 1_000_000_000));
        let unexplained =
            |told| Comparison::new(at(100), second * 4, at(told), second).unexplained.as_secs();
        assert_eq!([90, 99, 100, 104, 105, 110].map(unexplained), [9, 0, 0, 0, 0, 5]);
    }

    #[test]
    fn a_node_ends_only_when_it_is_outvoted() {
        let off = Comparison { offset_ms: 2e3, unexplained: Duration::from_secs(2) };
        let cases = [
            (0, 0, 1, "Open"),
            (0, 1, 1, "Open"),
            (0, 1, 0, "Wrong"),
            (0, 2, 1, "Wrong"),
            (1, 1, 0, "Right"),
            (1, 1, 1, "Right"),
            (1, 2, 1, "Open"),
            (1, 3, 1, "Wrong"),
        ];
        for (agreeing, against, own_votes, expected) in cases {
            let others =
                [vec![(2, Comparison::default()); agreeing], vec![(3, off); against]].concat();
            let found = format!("{:?}", verdict(&others, own_votes));
            assert!(found.starts_with(expected), "{agreeing}, {against}, {own_votes}: {found}");
        }
    }

    #[test]
    fn a_clock_that_nobody_keeps_or_that_is_too_far_off_is_refused() {
        assert_eq!(judge(Some(Duration::from_millis(3))).expect("good"), Duration::from_millis(4));
        for bad in [None, Some(Duration::from_secs(16))] {
            let exit = judge(bad).expect_err("bad");
            assert_eq!(exit.code, Code::Clock);
            assert!(exit.message.contains("--max-clock-offset"), "{exit}");
        }
    }
}
