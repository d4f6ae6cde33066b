//! Transaction outcomes expire after a day, and an expired commit is never reported as aborted.

use std::time::Duration;

use tests::Server;
use tests::connect::{connect, rows};
use tests::wait::poll_async;

use crate::fake_kernel::{Daemon, FakeKernel};

const HOUR_MS: i64 = 3_600_000;

#[tokio::test]
async fn transaction_outcomes_are_kept_for_a_day_and_then_unknown() {
    let kernel = FakeKernel::new(Daemon::Timesyncd, 0);
    let mut server = Server::start(kernel.options());
    let mut xids = Vec::new();
    for hours in [3, 26] {
        xids.extend(rows(&connect(&server).await, "select txid_current()").await);
        server.kill();
        kernel.set(Daemon::Timesyncd, hours * HOUR_MS);
        server.restart();
    }
    let client = connect(&server).await;
    // Request another transaction id, because assigning an id triggers the expiry of old outcomes.
    rows(&client, "select txid_current()").await;
    let status = async |xid: &str| {
        rows(&client, &format!("select coalesce(txid_status({xid}), 'unknown')")).await.remove(0)
    };
    let expired = || async { Some(status(&xids[0]).await).filter(|status| status != "committed") };
    assert_eq!(poll_async(Duration::from_secs(60), expired).await.as_deref(), Some("unknown"));
    assert_eq!(status(&xids[1]).await, "committed");
}
