//! Which places of the code misbehave, when, and what was reached: the seed's choice.
//!
//! Each place is on in one run of four, and fires seldom where it is. After the storm none does.

use parking_lot::Mutex;
use runtime::fault_injection::{self, FaultInjector, Mark, Site};
use simulation_core::random::Random;

use crate::plan::Plan;
use crate::trace::Trace;

struct SeededInjector {
    random: Mutex<Random>,
    on: [bool; Site::ALL.len()],

    trace: Trace,
}

impl FaultInjector for SeededInjector {
    fn fires(&self, site: Site) -> bool {
        let fires = self.on[site as usize]
            && self.trace.is_storm()
            && self.random.lock().per_mille(per_mille(site));
        if fires {
            self.trace.mark(site.name());
        }
        fires
    }

    fn reached(&self, mark: Mark) {
        self.trace.mark(mark.name());
    }
}

/// How often a place fires where it is on, in thousandths of its chances.
fn per_mille(site: Site) -> u64 {
    match site {
        Site::LogBatchOfOne | Site::DeliverySplit => 300,
        Site::OutcomeLate | Site::CloseTimestampRejected | Site::DeliveryLate => 50,
        Site::LogSegmentCut | Site::LogNoSpace => 10,
        Site::LeadRetried => 300,
        Site::LinkBreaks => 1,
    }
}

/// For the rest of the process.
pub fn install(plan: &Plan, trace: Trace) {
    if !fault_injection::ENABLED {
        panic!("fault injection needs debug assertions: build with `--profile simulation`");
    }
    let mut random = Random::new(plan.seed ^ 0x6D69_7363_6869_6566);
    let may = plan.mix != "calm";
    let on = Site::ALL.map(|_| random.per_mille(250) && may);
    let injector = SeededInjector { random: Mutex::new(random), on, trace };
    // A second world in one process is a test's, which has no use for it.
    let _ = fault_injection::install(Box::new(injector));
}
