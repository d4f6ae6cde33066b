//! Opens the backup archive, the replication slots and the standby that release 0.5.0 wrote. Its data
//! directories are those of `format_8`.

use tests::golden::{Deployment, assert_answers};

use crate::backups::{assert_usable, fork};
use crate::clusters::assert_standby_continues;
use crate::release_0_3_0::assert_feed_continues;
use crate::{CRASH, OBJECTS, steps};

#[tokio::test]
async fn archive_of_0_5_0_restores_every_object_at_a_time_during_large_commits() {
    let deployment = Deployment::unpack("0.5.0-backup", &[]);
    let restored = fork(&deployment, "restore", deployment.time("large-commits"));
    assert_eq!(steps(&restored).await, ["1", "2", "3"]);
    assert_answers(&restored, &CRASH).await;
    assert_answers(&restored, &["objects-8", "indexes-7"]).await;
    assert_usable(restored, &OBJECTS).await;
}

#[tokio::test]
async fn archive_of_0_5_0_can_be_cloned_at_a_named_snapshot() {
    let deployment = Deployment::unpack("0.5.0-backup", &[]);
    let clone = fork(&deployment, "clone", "named");
    assert_eq!(steps(&clone).await, ["1"]);
    assert_answers(&clone, &["objects-8"]).await;
}

#[tokio::test]
async fn slots_and_subscription_of_release_0_5_0_continue_where_they_stopped() {
    assert_feed_continues("0.5.0-feed", &["feed-8", "feed-7", "feed", "objects-8"]).await;
}

#[tokio::test]
async fn standby_of_0_5_0_catches_up_and_switches_over() {
    assert_standby_continues("0.5.0-standby", &["objects-8", "spread"]).await;
}
