//! Fault injection for rare but legal events. Each site is enabled in some runs only, and fires
//! seldom.
//!
//! The rates of ordinary faults are fixed for a whole run ([`crate::plan`]). At those rates, all
//! nodes never crash at once, and a leader never dies just after its entry becomes durable. These
//! sites cause such events. They use their own random stream.

use crate::random::Random;

/// A fault injection site.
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
            // These sites are reached every five milliseconds.
            Site::AllCrash | Site::AllElect | Site::IsolateNode => 2,
        }
    }
}

/// Decides which sites are enabled, and when they fire.
#[derive(Clone, Debug)]
pub(crate) struct FaultInjector {
    random: Random,
    on: [bool; Site::ALL.len()],
}

impl FaultInjector {
    /// Each site is enabled in one run of four.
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
