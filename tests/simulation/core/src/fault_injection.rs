//! Injects rare but legal events into the simulation. Each injection site (a place in the code that
//! can cause such an event) is enabled only for some seeds, and then fires seldom.
//!
//! The rates of ordinary faults are fixed for a whole simulation ([`crate::plan`]). At those rates
//! it never happens that all nodes crash at once, or that a leader dies just after its entry
//! becomes durable. The injection sites cause such events. They use their own stream of random
//! numbers.

use crate::random::Random;

/// A place in the simulator at which a rare event can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Site {
    MessageDelayed,
    DiskStalls,
    FlushLate,
    CrashAfterDurable,
    AllCrash,
    AllElect,
    IsolateNode,
}

impl Site {
    pub const ALL: [Site; 7] = [
        Site::MessageDelayed,
        Site::DiskStalls,
        Site::FlushLate,
        Site::CrashAfterDurable,
        Site::AllCrash,
        Site::AllElect,
        Site::IsolateNode,
    ];

    /// The site's name in coverage reports.
    pub fn name(self) -> &'static str {
        match self {
            Site::MessageDelayed => "buggify: a message is held for seconds",
            Site::DiskStalls => "buggify: a disk stalls",
            Site::FlushLate => "buggify: a batch waits long",
            Site::CrashAfterDurable => "buggify: a leader dies as its entry is durable",
            Site::AllCrash => "buggify: all nodes crash at once",
            Site::AllElect => "buggify: all leaders change at once",
            Site::IsolateNode => "buggify: a node is cut off",
        }
    }

    /// The probability that an enabled site fires, in thousandths.
    fn per_mille(self) -> u64 {
        match self {
            Site::MessageDelayed | Site::CrashAfterDurable => 10,
            Site::DiskStalls | Site::FlushLate => 30,
            // The simulation reaches these fault injection sites every five milliseconds, so each
            // visit has a low probability of injecting the fault.
            Site::AllCrash | Site::AllElect | Site::IsolateNode => 2,
        }
    }
}

/// Decides which fault injection sites are enabled in a simulation, and when each one injects its
/// fault.
#[derive(Clone, Debug)]
pub(crate) struct FaultInjector {
    random: Random,
    on: [bool; Site::ALL.len()],
}

impl FaultInjector {
    /// Creates an injector that enables each site with a probability of one in four.
    pub fn new(seed: u64) -> FaultInjector {
        let mut random = Random::new(seed ^ 0x6D69_7363_6869_6566);
        let on = Site::ALL.map(|_| random.per_mille(250));
        FaultInjector { random, on }
    }

    pub fn fires(&mut self, site: Site) -> bool {
        self.on[site as usize] && self.random.per_mille(site.per_mille())
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.random.below(end)
    }
}
