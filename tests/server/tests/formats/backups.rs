//! Opens backup archives that release 0.2.0 wrote, and the data directories that use those
//! archives.

use tests::golden::{ARCHIVE, ARCHIVE_KEY, Deployment, assert_answers};
use tests::wait::poll;
use tests::{Server, global};

use crate::{CRASH, OBJECTS, assert_keeps_new_rows, crash, sql, steps};

/// Runs `quorate restore` or `quorate clone` (`method`) to the point `to`, and starts a node on the
/// resulting data directory.
pub fn fork(deployment: &Deployment, method: &str, to: &str) -> Server {
    let mut server = Server::prepare(deployment.options());
    let mut arguments = vec![method, "--to", to, "--archive", ARCHIVE];
    // The recorded answers include the positions of sequences.
    arguments.extend(["--skip-sequences", "0"]);
    if deployment.path("archive.key").exists() {
        arguments.extend(["--archive-key-file", ARCHIVE_KEY]);
    }
    deployment.run(&server, &arguments);
    server.restart();
    server
}

pub async fn assert_usable(server: Server, scripts: &[&str]) {
    assert_answers(&server, scripts).await;
    let mut nodes = [server];
    crash(&mut nodes);
    assert_keeps_new_rows(&nodes[0]).await;
}

#[tokio::test]
async fn archive_of_0_2_0_restores_to_latest() {
    let deployment = Deployment::unpack("0.2.0-backup", &[]);
    let restored = fork(&deployment, "restore", "latest");
    assert_eq!(steps(&restored).await, ["1", "2", "3", "4"]);
    assert_eq!(sql(&restored, "select count(*) from unpublished").await, ["1200"]);
    assert_answers(&restored, &["open-work"]).await;
    assert_usable(restored, &OBJECTS).await;
}

#[tokio::test]
async fn archive_of_0_2_0_restores_to_a_time_during_large_commits() {
    let deployment = Deployment::unpack("0.2.0-backup", &[]);
    let restored = fork(&deployment, "restore", deployment.time("large-commits"));
    assert_eq!(steps(&restored).await, ["1", "2", "3"]);
    assert_answers(&restored, &CRASH).await;
    assert_usable(restored, &["spread"]).await;
}

#[tokio::test]
async fn archive_of_0_2_0_restores_a_named_snapshot() {
    let deployment = Deployment::unpack("0.2.0-backup", &[]);
    let restored = fork(&deployment, "restore", "named");
    assert_eq!(steps(&restored).await, ["1"]);
    assert_usable(restored, &OBJECTS).await;
}

#[tokio::test]
async fn archive_of_0_2_0_can_be_cloned_at_a_point_in_time() {
    let deployment = Deployment::unpack("0.2.0-backup", &[]);
    let clone = fork(&deployment, "clone", deployment.time("step 2"));
    assert_eq!(steps(&clone).await, ["1", "2"]);
    assert_usable(clone, &OBJECTS).await;
}

#[tokio::test]
async fn encrypted_archive_of_0_2_0_restores_each_point() {
    let deployment = Deployment::unpack("0.2.0-encrypted", &["archive", "archive.key"]);
    let all = ["1", "2", "3"];
    for (to, count) in [("named", 1), (deployment.time("step 2"), 2), ("latest", 3)] {
        let restored = fork(&deployment, "restore", to);
        assert_eq!(steps(&restored).await, all[..count], "at {to}");
        assert_usable(restored, &["spread"]).await;
    }
}

#[tokio::test]
async fn key_of_an_archive_of_0_2_0_can_be_rotated() {
    let deployment = Deployment::unpack("0.2.0-encrypted", &[]);
    let [source] = deployment.open(["source"]);
    let [old, new] = ["old.key", "new.key"].map(|name| deployment.path(name).display().to_string());
    std::fs::copy(deployment.path("archive.key"), &old).expect("copied");
    std::fs::write(&new, "the-new-key-0123456789abcdef-0123456789").expect("written");
    deployment.run(&source, &["backup", "add-key", "--new-key-file", &new]);
    std::fs::rename(&new, deployment.path("archive.key")).expect("renamed");
    deployment.run(&source, &["backup", "retire-key"]);
    let with_old = ["backup", "list", "--archive", ARCHIVE, "--archive-key-file", &old];
    assert!(deployment.command(&source, &with_old).stderr.contains("wrong key"));
    assert_eq!(steps(&fork(&deployment, "restore", "named")).await, ["1"]);
    let [clone] = deployment.open(["clone"]);
    assert_eq!(steps(&clone).await, ["1", "10"]);
}

#[tokio::test]
async fn data_directories_cloned_or_restored_by_release_0_2_0_still_open() {
    let deployment = Deployment::unpack("0.2.0-encrypted", &[]);
    for node in deployment.open(["clone", "restore"]) {
        assert_eq!(steps(&node).await, ["1", "10"]);
        assert_usable(node, &["spread"]).await;
    }
}

#[tokio::test]
async fn node_upgraded_from_0_2_0_continues_its_backup() {
    let deployment = Deployment::unpack("0.2.0-encrypted", &[]);
    let [source] = deployment.open(["source"]);
    assert_answers(&source, &["spread"]).await;
    // Retry `backup create`, because a node that was stopped for more than a day must upload a new
    // snapshot before the command can succeed.
    let create = || deployment.command(&source, &["backup", "create", "continued"]);
    let created = poll(global::LIMIT, || (create().code == Some(0)).then_some(()));
    assert!(created.is_some(), "{:?}", create());
    assert_eq!(
        deployment.run(&source, &["backup", "verify", "--json"])["compared_with"],
        "cluster"
    );
    assert_keeps_new_rows(&source).await;

    let continued = fork(&deployment, "restore", "continued");
    assert_eq!(steps(&continued).await, ["1", "2", "3"]);
    assert_keeps_new_rows(&continued).await;
    assert_eq!(steps(&fork(&deployment, "restore", "named")).await, ["1"]);
    let [clone] = deployment.open(["clone"]);
    assert_eq!(steps(&clone).await, ["1", "10"]);
}
