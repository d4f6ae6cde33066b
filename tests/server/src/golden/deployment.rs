//! Several data directories and a backup archive, packed so that the nodes can start in any folder
//! and on any ports.
//!
//! Nodes store absolute paths and each other's addresses. To keep the paths valid, they begin with
//! `/proc/self/cwd`, and each node runs with the deployment's folder as its working directory. The
//! option `--reach` maps each stored address to the node's new address.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{clock, extract, path, succeed};
use crate::server::{Options, Server, free_address, http_get, program};
use crate::wait::poll;
use crate::{command, upgrades};

/// The path of the backup archive. `/proc/self/cwd` makes each node resolve it against its own
/// working directory.
pub const ARCHIVE: &str = "/proc/self/cwd/archive";
pub const ARCHIVE_KEY: &str = "/proc/self/cwd/archive.key";
/// The files with the successive keys of an archive whose key was rotated.
pub const ROTATED_KEYS: [&str; 3] = ["first.key", "second.key", "third.key"];

const MANIFEST: &str = "manifest.json";
/// The loopback address of the nodes that write golden data. It differs from 127.0.0.1, so that no
/// stored address equals the address of a node in a test.
const WRITER_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 2, 1);
/// The age of unpacked data, by the clock of its nodes. Transaction outcomes have expired by then,
/// and a continued backup has a gap, but replication slots are still valid.
const AGE: Duration = Duration::from_hours(2 * 24);
const READY_LIMIT: Duration = Duration::from_mins(2);

/// A temporary folder with the nodes' data directories. Drop the deployment's servers before the
/// deployment itself.
pub struct Deployment {
    folder: TempDir,
    /// A script that runs the program under test with `folder` as its working directory.
    launcher: PathBuf,
    /// `nodes` maps each node's name to its address and options; `times` holds named restore times,
    /// and `values` other results that differ between archives. `clock_ahead` is in seconds.
    manifest: Value,
}

/// Writes a script that runs the program under test in `folder`, with the shell's variable
/// `assignments` in its environment.
fn write_launcher(folder: &Path, assignments: &str) -> PathBuf {
    let program = std::path::absolute(program()).expect("the program has a path");
    let text = format!("cd \"${{0%/*}}\" && {assignments} exec '{}' \"$@\"", program.display());
    upgrades::script(folder.join("launcher"), &text)
}

/// Like [`write_launcher`], for a program whose clock now shows `time`.
fn write_launcher_at(folder: &Path, time: SystemTime) -> PathBuf {
    clock::compile(&folder.join("clock.so"), time);
    write_launcher(folder, "LD_PRELOAD=\"$PWD/clock.so $LD_PRELOAD\"")
}

fn read_manifest(folder: &Path) -> Value {
    let manifest = std::fs::read(folder.join(MANIFEST)).expect("there is a manifest");
    serde_json::from_slice(&manifest).expect("the manifest is JSON")
}

fn free_writer_address() -> SocketAddr {
    SocketAddr::from((WRITER_HOST, free_address().port()))
}

impl Deployment {
    pub fn empty() -> Deployment {
        let folder = TempDir::new().expect("a temporary directory");
        let launcher = write_launcher(folder.path(), "");
        Deployment { folder, launcher, manifest: json!({}) }
    }

    /// Extracts `members` from a golden archive. An empty list extracts everything.
    pub fn unpack(archive: &str, members: &[&str]) -> Deployment {
        Deployment::unpack_at_age(archive, members, AGE)
    }

    /// Like [`Deployment::unpack`], but the nodes' clock is `age` after the archive was written.
    pub fn unpack_at_age(archive: &str, members: &[&str], age: Duration) -> Deployment {
        let folder = TempDir::new().expect("a temporary directory");
        let manifest = (!members.is_empty()).then_some(MANIFEST);
        extract(archive, folder.path(), &[members, manifest.as_slice()].concat());
        let file = folder.path().join(MANIFEST);
        let manifest = read_manifest(folder.path());
        // The manifest was written last, and tar has restored its modification time.
        let packed_at = file.metadata().and_then(|file| file.modified()).expect("a file time");
        let ahead = Duration::from_secs(manifest["clock_ahead"].as_u64().unwrap_or(0));
        let launcher = write_launcher_at(folder.path(), packed_at + ahead + age);
        Deployment { folder, launcher, manifest }
    }

    /// Sets the clock of the nodes that write an archive to a future `time`. They must be stopped.
    pub fn set_clock(&mut self, time: SystemTime) {
        let ahead = time.duration_since(SystemTime::now()).expect("the time is in the future");
        self.manifest["clock_ahead"] = ahead.as_secs().into();
        self.launcher = write_launcher_at(self.folder.path(), time);
    }

    pub fn path(&self, member: &str) -> PathBuf {
        self.folder.path().join(member)
    }

    pub fn time(&self, name: &str) -> &str {
        self.manifest["times"][name].as_str().expect("the time is recorded")
    }

    pub fn record_time(&mut self, name: &str, time: &str) {
        self.manifest["times"][name] = time.into();
    }

    pub fn value(&self, name: &str) -> &Value {
        self.manifest["values"].get(name).expect("the value is recorded")
    }

    pub fn record_value(&mut self, name: &str, value: impl Into<Value>) {
        self.manifest["values"][name] = value.into();
    }

    /// The options for a node that runs in this deployment.
    pub fn options(&self) -> Options {
        let (folder, program) = (self.folder.path().to_owned(), self.launcher.clone());
        Options { folder: Some(folder), program: Some(program), ..Options::default() }
    }

    /// Runs a subcommand in this deployment, and returns its JSON output, if any.
    #[track_caller]
    pub fn run(&self, server: &Server, arguments: &[&str]) -> Value {
        let output = self.command(server, arguments);
        assert_eq!(output.code, Some(0), "{arguments:?}: {output:?}");
        serde_json::from_str(&output.stdout).unwrap_or_default()
    }

    /// Like [`Deployment::run`], for a subcommand that may fail.
    pub fn command(&self, server: &Server, arguments: &[&str]) -> command::Finished {
        let mut command = Command::new(&self.launcher);
        command.args(arguments).arg("--data-dir").arg(server.data_directory()).env_clear();
        let output = command.output().expect("the program can be started");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
        command::Finished { code: output.status.code(), stdout, stderr }
    }

    /// Prepares a node without starting it, and records it in the manifest as `name`. After the
    /// deployment is packed and unpacked, [`Deployment::open`] starts the node with the same
    /// `arguments`, but without the directory of extensions.
    pub fn prepare(&mut self, name: &str, secure: bool, arguments: &[&str]) -> Server {
        let address = free_writer_address();
        self.manifest["nodes"][name] =
            json!({ "address": address, "secure": secure, "arguments": arguments });
        let options = Options { secure, node: Some(address), ..self.options() }.with(arguments);
        Server::prepare(options.with(&["--extension-dir", &path("extensions").to_string_lossy()]))
    }

    /// Fills an empty deployment from an earlier golden archive, and starts all its nodes, so that
    /// they can write more and be packed again.
    pub fn resume<const N: usize>(&mut self, archive: &str, names: [&str; N]) -> [Server; N] {
        extract(archive, self.folder.path(), &[]);
        self.manifest = read_manifest(self.folder.path());
        let mut servers = self.place_at(names, free_writer_address);
        servers.iter_mut().for_each(Server::spawn);
        for (name, server) in names.into_iter().zip(&servers) {
            self.manifest["nodes"][name]["address"] = json!(server.node_address());
        }
        Deployment::wait_ready(&mut servers);
        servers
    }

    /// Adds to the recorded arguments of every node.
    pub fn with(mut self, arguments: &[&str]) -> Deployment {
        for node in self.manifest["nodes"].as_object_mut().expect("there are nodes").values_mut() {
            let recorded = node["arguments"].as_array_mut().expect("there are arguments");
            recorded.extend(arguments.iter().map(|argument| Value::from(*argument)));
        }
        self
    }

    /// Starts the named nodes together, and waits until all are ready.
    pub fn open<const N: usize>(&self, names: [&str; N]) -> [Server; N] {
        let mut servers = self.spawn(names);
        Deployment::wait_ready(&mut servers);
        servers
    }

    /// Like [`Deployment::open`], but does not wait until the nodes are ready.
    pub fn spawn<const N: usize>(&self, names: [&str; N]) -> [Server; N] {
        let mut servers = self.place(names);
        servers.iter_mut().for_each(Server::spawn);
        servers
    }

    /// Gives the named nodes their directories and addresses, but does not start them.
    pub fn place<const N: usize>(&self, names: [&str; N]) -> [Server; N] {
        self.place_at(names, free_address)
    }

    fn place_at<const N: usize>(
        &self,
        names: [&str; N],
        new_address: fn() -> SocketAddr,
    ) -> [Server; N] {
        let nodes = self.manifest["nodes"].as_object().expect("there are nodes");
        // Give every node of the archived cluster a new address, including the nodes that are not
        // in `names`. Those nodes are not started, so nothing listens at their addresses.
        let addresses: Vec<_> = nodes.keys().map(|name| (name, new_address())).collect();
        let reach = addresses.iter().map(|(name, new)| {
            format!("{}={new}", nodes[*name]["address"].as_str().expect("an address"))
        });
        let reach = reach.collect::<Vec<_>>().join(",");
        names.map(|name| {
            let (_, address) = addresses.iter().find(|one| one.0 == name).expect("a packed node");
            let options = Options {
                secure: nodes[name]["secure"] == true,
                node: Some(*address),
                more: serde_json::from_value(nodes[name]["arguments"].clone()).expect("strings"),
                ..self.options()
            };
            let server = Server::prepare(options.with(&["--reach", &reach]));
            std::fs::rename(self.path(name), server.data_directory()).expect("it is unpacked");
            server
        })
    }

    /// Waits until all nodes are ready. They must be spawned first, because none has a quorum
    /// alone.
    pub fn wait_ready(servers: &mut [Server]) {
        for server in servers {
            let is_ready = poll(READY_LIMIT, || match http_get(server.http_address(), "/readyz") {
                Ok((200, _)) => Some(true),
                _ => (!server.is_running()).then_some(false),
            });
            assert_eq!(is_ready, Some(true), "the node is not ready; its log:\n{}", server.log());
        }
    }

    /// Packs the data directories of the stopped `servers`, and the backup archive if there is one,
    /// into a golden file. The file's name is `archive` followed by `.tar.gz`.
    pub fn pack(&self, archive: &str, servers: &[(&str, &Server)]) {
        let file = path(&format!("{archive}.tar.gz"));
        assert!(!file.exists(), "{} exists, and an archive is never rewritten", file.display());
        let staging = TempDir::new().expect("a temporary directory");
        // Copy as sparse files: WAL segments are mostly preallocated zeros, which unpack much
        // faster as holes.
        let copy = |from: &Path, name: &str| {
            let to = staging.path().join(name);
            succeed(Command::new("cp").args(["-a", "--sparse=always"]).arg(from).arg(to));
            name.to_owned()
        };
        let manifest = format!("{:#}\n", self.manifest);
        std::fs::write(self.path(MANIFEST), manifest).expect("the folder is writable");
        let files = [MANIFEST, "archive", "archive.key"].into_iter().chain(ROTATED_KEYS);
        let files = files.filter(|name| self.path(name).exists());
        let mut members: Vec<_> = files.map(|name| copy(&self.path(name), name)).collect();
        members.extend(servers.iter().map(|(name, server)| copy(&server.data_directory(), name)));
        let mut tar = Command::new("tar");
        // Leave out the files that describe the node's last start. With them, the node would detect
        // that its unpacked directory is a copy.
        tar.args(["--exclude=running.json", "--exclude=last-start.json*"]);
        tar.args(["--sparse", "-I", "gzip -9", "-cf"]).arg(file);
        succeed(tar.arg("-C").arg(staging.path()).args(members));
    }
}
