//! Several data directories and a backup archive, packed so that the nodes can start in any folder
//! and on any ports.
//!
//! Nodes store absolute paths and each other's addresses. To keep the paths valid, they begin with
//! `/proc/self/cwd`, and each node runs with the deployment's folder as its working directory. The
//! option `--reach` maps each stored address to the node's new address.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{extract, path, succeed};
use crate::server::{Options, Server, free_address, http_get, program};
use crate::wait::poll;
use crate::{command, upgrades};

/// The path of the backup archive. `/proc/self/cwd` makes each node resolve it against its own
/// working directory.
pub const ARCHIVE: &str = "/proc/self/cwd/archive";
pub const ARCHIVE_KEY: &str = "/proc/self/cwd/archive.key";

const MANIFEST: &str = "manifest.json";
/// The loopback address of the nodes that write golden data. It differs from 127.0.0.1, so that no
/// stored address equals the address of a node in a test.
const WRITER_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 2, 1);
/// The replication slots in golden data are as old as that data. This is the highest allowed age, so
/// those of `0.3.0-feed` expire on 2027-12-29.
const KEEP_SLOTS: &str = "--max-slot-age=365d";
const READY_LIMIT: Duration = Duration::from_secs(120);

/// A temporary folder with the nodes' data directories. Drop the deployment's servers before the
/// deployment itself.
pub struct Deployment {
    folder: TempDir,
    /// A script that runs the program under test with `folder` as its working directory.
    launcher: PathBuf,
    /// `nodes` maps each node's name to its address and options; `times` holds named restore times.
    manifest: Value,
}

impl Deployment {
    pub fn empty() -> Deployment {
        let folder = TempDir::new().expect("a temporary directory");
        let program = std::path::absolute(program()).expect("the program has a path");
        let text = format!("cd \"${{0%/*}}\" && exec '{}' \"$@\"", program.display());
        let launcher = upgrades::script(folder.path().join("launcher"), &text);
        Deployment { folder, launcher, manifest: json!({}) }
    }

    /// Extracts `members` from a golden archive. An empty list extracts everything.
    pub fn unpack(archive: &str, members: &[&str]) -> Deployment {
        let mut deployment = Deployment::empty();
        let manifest = (!members.is_empty()).then_some(MANIFEST);
        extract(archive, deployment.folder.path(), &[members, manifest.as_slice()].concat());
        let manifest = std::fs::read(deployment.path(MANIFEST)).expect("there is a manifest");
        deployment.manifest = serde_json::from_slice(&manifest).expect("the manifest is JSON");
        deployment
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
    /// `arguments`.
    pub fn prepare(&mut self, name: &str, secure: bool, arguments: &[&str]) -> Server {
        let address = SocketAddr::from((WRITER_HOST, free_address().port()));
        self.manifest["nodes"][name] =
            json!({ "address": address, "secure": secure, "arguments": arguments });
        Server::prepare(Options { secure, node: Some(address), ..self.options() }.with(arguments))
    }

    /// Starts the named nodes together, and waits until all are ready.
    pub fn open<const N: usize>(&self, names: [&str; N]) -> [Server; N] {
        let mut servers = self.spawn(names);
        Deployment::wait_ready(&mut servers);
        servers
    }

    /// Like [`Deployment::open`], but does not wait until the nodes are ready.
    pub fn spawn<const N: usize>(&self, names: [&str; N]) -> [Server; N] {
        let nodes = self.manifest["nodes"].as_object().expect("there are nodes");
        // Give every node of the archived cluster a new address, including the nodes that are not
        // in `names`. Those nodes are not started, so nothing listens at their addresses.
        let addresses: Vec<_> = nodes.keys().map(|name| (name, free_address())).collect();
        let reach = addresses.iter().map(|(name, new)| {
            format!("{}={new}", nodes[*name]["address"].as_str().expect("an address"))
        });
        let reach = reach.collect::<Vec<_>>().join(",");
        let mut servers = names.map(|name| {
            let (_, address) = addresses.iter().find(|one| one.0 == name).expect("a packed node");
            let options = Options {
                secure: nodes[name]["secure"] == true,
                node: Some(*address),
                more: serde_json::from_value(nodes[name]["arguments"].clone()).expect("strings"),
                ..self.options()
            };
            let server = Server::prepare(options.with(&["--reach", &reach, KEEP_SLOTS]));
            std::fs::rename(self.path(name), server.data_directory()).expect("it is unpacked");
            server
        });
        servers.iter_mut().for_each(Server::spawn);
        servers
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
        let files = [MANIFEST, "archive", "archive.key"].into_iter();
        let files = files.filter(|name| self.path(name).exists());
        let mut members: Vec<_> = files.map(|name| copy(&self.path(name), name)).collect();
        members.extend(servers.iter().map(|(name, server)| copy(&server.data_directory(), name)));
        let mut tar = Command::new("tar");
        // Leave out the files that describe the node's last start. With them, the node would detect
        // that its unpacked directory is a copy.
        tar.args(["--exclude=running.json", "--exclude=last-start.json"]);
        tar.args(["--sparse", "-I", "gzip -9", "-cf"]).arg(file);
        succeed(tar.arg("-C").arg(staging.path()).args(members));
    }
}
