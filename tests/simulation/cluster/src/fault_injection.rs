//! Decides from the seed which fault injection sites (hooks in the production code) fire, and when.
//! Also records the notable events (coverage points) that occur.
//!
//! Each site is enabled in a quarter of the simulations, and then fires at a low rate. No site
//! fires once fault injection has ended.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use runtime::fault_injection::{self, FaultInjector, Mark, Site};

use crate::plan::Plan;
use crate::random::Random;
use crate::trace::Trace;

/// The environment variable that says how often each task yields before it starts. It gives every
/// seed another order of tasks, on which no test may depend.
pub const YIELDS_VARIABLE: &str = "SIMULATION_YIELDS";

/// The value of [`YIELDS_VARIABLE`], which is zero by default.
pub fn start_yields() -> u32 {
    std::env::var(YIELDS_VARIABLE).map_or(0, |text| text.parse().expect("a number of yields"))
}

/// Whether the machine that is running must lose power at the end of this tick.
static POWER_FAILS: AtomicBool = AtomicBool::new(false);

/// Whether a site has asked for a power loss since the last call.
pub fn take_power_loss() -> bool {
    POWER_FAILS.swap(false, Ordering::Relaxed)
}

struct SeededInjector {
    random: Mutex<Random>,
    on: [bool; Site::ALL.len()],
    start_yields: u32,
    trace: Trace,
}

impl FaultInjector for SeededInjector {
    fn fires(&self, site: Site) -> bool {
        let fires = self.on[site as usize]
            && self.trace.is_fault_phase()
            && self.random.lock().per_mille(per_mille(site));
        if fires {
            self.trace.mark(site.name());
            POWER_FAILS.fetch_or(site == Site::CrashInMove, Ordering::Relaxed);
        }
        fires
    }

    fn reached(&self, mark: Mark) {
        self.trace.mark(mark.name());
    }

    fn start_yields(&self) -> u32 {
        self.start_yields
    }
}

/// The probability, in thousandths, that an enabled fault injection site fires when it is reached.
fn per_mille(site: Site) -> u64 {
    match site {
        Site::LogBatchOfOne | Site::DeliverySplit => 300,
        Site::OutcomeLate | Site::CloseTimestampRejected | Site::DeliveryLate => 50,
        Site::CrashInMove => 120,
        Site::LogSegmentCut | Site::LogNoSpace => 10,
        Site::LeadRetried => 300,
        Site::LinkBreaks => 1,
        Site::ShardBusy => 500,
    }
}

/// Installs the injector for the rest of the process.
pub fn install(plan: &Plan, trace: Trace) {
    if !fault_injection::ENABLED {
        panic!("fault injection needs debug assertions: build with `--profile simulation`");
    }
    let mut random = Random::new(plan.seed ^ 0x6D69_7363_6869_6566);
    let may = !["calm", "transit"].contains(&plan.mix.as_str());
    let on = Site::ALL.map(|site| match plan.only_site {
        Some(only) => site == only,
        None => random.per_mille(250) && may,
    });
    let injector =
        SeededInjector { random: Mutex::new(random), on, start_yields: start_yields(), trace };
    // Ignore the error if an injector is already installed. That happens only in tests that create
    // a second `World` in one process, and they need no injector.
    let _ = fault_injection::install(Box::new(injector));
}
