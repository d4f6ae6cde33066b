//! Keeps garbage collection going after the last commit.
//!
//! The horizon follows the watermark, which advances only for a commit or a read. On an idle node,
//! the versions that the last commits superseded would therefore never expire.

use std::sync::Arc;
use std::time::Duration;

use membership::Member;
use protocol::storage::ReadStorage;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The watermark cannot advance without a quorum.
const WATERMARK_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the process ends.
pub async fn run(member: Arc<Member>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if member.storage().is_collection_overdue(member.clock().now().earliest) {
            advance_watermark(&member).await;
            member.storage().request_collection();
        }
    }
}

/// Tries to bring the watermark to the present, as a read does.
pub async fn advance_watermark(member: &Member) {
    let reached = member.storage().wait_for(member.clock().now().earliest);
    // After a failure, garbage collection goes as far as the watermark allows.
    let _ = tokio::time::timeout(WATERMARK_TIMEOUT, reached).await;
}
