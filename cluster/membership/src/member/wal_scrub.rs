//! Verifies the WAL of a running node, and reports damage until it is repaired or trimmed.
//!
//! The journals fetch the damaged entries from other nodes meanwhile.

use std::time::Duration;

use journal::OpenError;
use tokio::time::{Instant, sleep};

use super::{Context, Member};
use crate::member::platform::blocking;

/// The pause before each further pass over a damaged WAL doubles between these limits.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The pause also lasts this many times as long as the last pass.
const PAUSE_PER_PASS: u32 = 20;

/// Blocks on the disk. The inner value describes the damage.
fn verify(
    context: &Context,
    proceed: &mut dyn FnMut(u64) -> bool,
) -> Result<Option<String>, String> {
    context.platform.evict_wal();
    let mut is_complete = true;
    let verified = context.journals.verify_wal(&mut |bytes| {
        is_complete = proceed(bytes);
        is_complete
    });
    let damage = match verified {
        Ok(()) => None,
        Err(damage @ OpenError::Corrupt { .. }) => Some(damage.to_string()),
        Err(error) => return Err(error.to_string()),
    };
    if is_complete
        && context.wal_damage.send_replace(damage.clone()).is_none()
        && let Some(damage) = &damage
    {
        tracing::error!(%damage, "found damage in the WAL; check the disk");
    }
    Ok(damage)
}

impl Member {
    /// Reads the whole WAL, and describes its damage. `proceed` gets the size of each read, and can end
    /// the pass. Blocks on the disk.
    pub fn verify_wal(
        &self,
        proceed: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<String>, String> {
        verify(&self.context, proceed)
    }

    /// What the last complete pass over the WAL has found.
    pub fn wal_damage(&self) -> Option<String> {
        self.context.wal_damage.borrow().clone()
    }

    /// Verifies a damaged WAL again until it is repaired.
    pub async fn recheck_damaged_wal(&self) {
        let (mut found, mut pause) = (self.context.wal_damage.subscribe(), PAUSE_MIN);
        while found.wait_for(Option::is_some).await.is_ok() {
            sleep(pause).await;
            let (context, begun) = (self.context.clone(), Instant::now());
            // After a failed pass, the damage stays reported.
            let _ =
                blocking(&*self.context.platform, move || verify(&context, &mut |_| true)).await;
            pause = PAUSE_MAX.min(pause * 2).max(begun.elapsed() * PAUSE_PER_PASS);
        }
    }
}
