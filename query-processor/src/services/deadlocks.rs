//! Connects the [deadlock search](coordination::waits::Detector) to this process's advisory locks and
//! threads.

use std::sync::Weak;

use coordination::waits::Host;

use crate::services::Services;

pub(super) struct SearchHost(pub Weak<Services>);

impl Host for SearchHost {
    fn advisory_blockers(&self, process_id: i32) -> Vec<i32> {
        let services = self.0.upgrade();
        services.map(|services| services.shared.locks.blockers_of(process_id)).unwrap_or_default()
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        runtime::spawn_blocking(work);
    }
}
