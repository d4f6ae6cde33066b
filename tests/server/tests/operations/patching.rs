//! A binary is installed under a running node: `--qp-binary`, and what the status says.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use serde_json::Value;
use tempfile::TempDir;
use tests::server::{processors, program, wait_for_increase};
use tests::wait::poll;
use tests::{Options, Server, forming};

use crate::LIMIT;

/// A folder with a binary that the test replaces.
struct Package {
    folder: TempDir,
    original: Vec<u8>,
}

impl Package {
    fn new() -> Package {
        let original = std::fs::read(program()).expect("readable");
        Package { folder: TempDir::new().expect("a directory"), original }
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("quorate")
    }

    /// Replaces the file as a package manager does, and returns its inode number.
    fn install(&self, parts: &[&[u8]], mode: u32) -> u64 {
        let staged = self.folder.path().join("new");
        let mut file = std::fs::File::create(&staged).expect("created");
        parts.iter().for_each(|part| std::io::Write::write_all(&mut file, part).expect("written"));
        file.set_permissions(Permissions::from_mode(mode)).expect("set");
        drop(file);
        std::fs::rename(staged, self.path()).expect("renamed");
        inode(&self.path()).expect("it exists")
    }

    /// Installs another build of the same version.
    fn install_patched(&self, mode: u32) -> u64 {
        self.install(&[&self.original, b"patched"], mode)
    }
}

fn inode(path: &Path) -> Option<u64> {
    path.metadata().ok().map(|found| found.ino())
}

/// Waits until one of the status's messages contains `text`, and returns the status.
#[track_caller]
fn status_saying(server: &Server, text: &str) -> Value {
    let says = |status: &Value| status["messages"].to_string().contains(text);
    let status = poll(LIMIT, || Some(forming::status(server)).filter(says));
    status.unwrap_or_else(|| panic!("no \"{text}\" in {:#}", forming::status(server)))
}

#[test]
fn recycled_processes_leave_no_open_files_in_the_node() {
    let server = Server::start(Options::default().with(&[
        "--qp-isolation",
        "process",
        "--qp-max-age",
        "1s",
    ]));
    let open =
        || std::fs::read_dir(format!("/proc/{}/fd", server.process_id())).expect("it runs").count();
    let before = open();
    wait_for_increase(&server, "quorate_query_processor_starts_total", 6);
    assert!(
        poll(LIMIT, || (open() <= before + 1).then_some(())).is_some(),
        "{before}, then {}",
        open()
    );
}

#[test]
fn status_asks_for_a_restart_once_another_build_of_the_same_version_is_installed() {
    let package = Package::new();
    std::os::unix::fs::symlink(std::path::absolute(program()).expect("a path"), package.path())
        .expect("linked");
    let server = Server::start(Options { program: Some(package.path()), ..Options::default() });
    let status = forming::status(&server);
    assert_eq!(status["installed"]["version"], status["version"]);
    assert_eq!(status["installed"]["restart_needed"], false);

    package.install_patched(0o757);
    let status = status_saying(&server, "other users can write it");
    assert_eq!(status["installed"]["version"], Value::Null, "such a file is never run");
    std::fs::set_permissions(package.path(), Permissions::from_mode(0o755)).expect("set");
    let status = status_saying(&server, "restart the node to run it");
    assert_eq!(status["installed"]["version"], status["version"]);
    assert_eq!(status["installed"]["restart_needed"], true);
    assert_eq!(status["processors"][0]["runs_installed"], false);
}

mod needs_setup {
    use std::process::{Child, Command, Stdio};

    use rustix::process::{Pid, Signal, kill_process};
    use tests::connect::{connect, rows};
    use tests::pgbench;
    use tests::server::wait_for_increase;

    use super::*;

    /// The inode number of the binary that the serving query processor runs.
    fn serving(server: &Server) -> Option<u64> {
        inode(Path::new(&format!("/proc/{}/exe", processors(server).first()?)))
    }

    /// Asserts that query processors which start from now on run the file with this inode number.
    fn assert_recycles_to(server: &Server, expected: u64) {
        wait_for_increase(server, "quorate_query_processor_starts_total", 2);
        assert_eq!(poll(LIMIT, || serving(server)), Some(expected));
    }

    /// Installs the binary with another protocol identifier in place of its own.
    fn install_incompatible(package: &Package) {
        let output = Command::new(program()).args(["query-processor", "--protocol"]).output();
        let protocol = output.expect("it runs").stdout.trim_ascii().to_vec();
        let (other, mut parts, mut start) = (vec![b'x'; protocol.len()], Vec::new(), 0);
        for at in memchr::memmem::find_iter(&package.original, &protocol) {
            parts.extend([&package.original[start..at], &other]);
            start = at + protocol.len();
        }
        parts.push(&package.original[start..]);
        package.install(&parts, 0o755);
    }

    /// A pgbench that is killed if the test fails.
    struct Load(Child);

    impl Drop for Load {
        fn drop(&mut self) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }

    impl Load {
        fn start(server: &Server) -> Load {
            let mut command = pgbench::command(server.sql_address());
            command.args("-n -M prepared -c 2 -R 20 -T 600 --max-tries=100".split(' '));
            Load(command.stdout(Stdio::piped()).spawn().expect("pgbench starts"))
        }

        /// Ends the run as its timer would. Returns the number of transactions, if none failed.
        fn finish(mut self) -> String {
            kill_process(Pid::from_child(&self.0), Signal::ALARM).expect("it runs");
            let report = std::io::read_to_string(self.0.stdout.take().expect("piped"));
            let (report, status) = (report.expect("text"), self.0.wait().expect("it ends"));
            assert!(status.success() && report.contains("failed transactions: 0 "), "{report}");
            let count = report.lines().find_map(|line| line.split_once("actually processed: "));
            count.expect("a count").1.to_owned()
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn recycle_takes_a_good_binary_and_refuses_broken_ones_under_pgbench() {
        let package = Package::new();
        let binary = format!("--qp-binary={}", package.path().display());
        let options = ["--qp-isolation=process", "--qp-max-age=1s", &binary];
        let server = Server::start(Options::default().with(&options));
        pgbench::create_tables(&server);
        let (idle, open) = (connect(&server).await, connect(&server).await);
        rows(&idle, pgbench::ROWS).await;
        rows(&idle, "create table t (n int); prepare own as select count(*) from t").await;
        rows(&open, "begin; insert into t values (1)").await;
        let load = Load::start(&server);

        let good = package.install_patched(0o755);
        status_saying(&server, "run it, and 1 sessions move when their transactions end");
        assert_eq!(poll(LIMIT, || serving(&server)), Some(good));
        rows(&open, "commit").await;
        let status = status_saying(&server, "query processors run it. The rest of the node needs");
        assert_eq!(status["installed"]["restart_needed"], true);

        package.install(&[&package.original[..package.original.len() - 1]], 0o755);
        status_saying(&server, "it is truncated");
        assert_recycles_to(&server, good);
        install_incompatible(&package);
        status_saying(&server, "another internal protocol");
        assert_recycles_to(&server, good);

        let count = load.finish();
        assert_ne!(count, "0");
        assert_eq!(rows(&idle, "select count(*) from pgbench_history").await, [count]);
        assert_eq!(rows(&open, "table t").await, ["1"]);
        // The restart after a crash does not take the refused file either.
        let crashed = i32::try_from(processors(&server)[0]).ok().and_then(Pid::from_raw);
        let _ = kill_process(crashed.expect("a process"), Signal::KILL);
        assert_recycles_to(&server, good);
        assert_eq!(rows(&idle, "execute own").await, ["1"]);
        let log = server.log();
        let warns =
            |cause| log.lines().any(|line| line.contains("refusing") && line.contains(cause));
        assert!(warns("truncated") && warns("internal protocol"), "{log}");
    }
}
