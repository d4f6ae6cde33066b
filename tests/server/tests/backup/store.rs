//! A test's own archive: a directory, or a bucket of a SeaweedFS server on loopback. Both can be
//! made unavailable.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;
use tests::command::{Finished, run_with};
use tests::server::free_address;
use tests::wait::poll;
use tests::{Options, Server};

use crate::{LIMIT, succeeded};

pub const SECRET: &str = "secret-of-the-test";
const ENVIRONMENT: [(&str, &str); 4] = [
    ("AWS_ACCESS_KEY_ID", "key-of-the-test"),
    ("AWS_SECRET_ACCESS_KEY", SECRET),
    ("AWS_EC2_METADATA_DISABLED", "true"),
    ("NO_PROXY", "127.0.0.1"),
];

/// Runs a `quorate` subcommand on a node's data directory, with the credentials for the backup
/// store.
pub fn quorate(server: &Server, arguments: &[&str]) -> Finished {
    run_with(&server.data_directory(), arguments, &ENVIRONMENT)
}

/// Options for a node that has the store's credentials.
pub fn options() -> Options {
    let environment = ENVIRONMENT.map(|(name, value)| (name.into(), value.into())).to_vec();
    Options { environment, ..Options::default() }
}

struct Seaweed {
    command: Command,
    process: Child,
    /// Socket files to delete. SeaweedFS has no option to put them in the test's folder.
    sockets: Vec<String>,
}

impl Seaweed {
    fn kill(&mut self) {
        let _ = self.process.kill();
        self.process.wait().expect("our own child");
        self.sockets.iter().for_each(|socket| drop(std::fs::remove_file(socket)));
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Creates the bucket `backups` through SeaweedFS's filer, its file system API. A bucket is just a
/// directory there, and filer requests need no S3 signature.
fn create_bucket(filer: SocketAddr) {
    let request =
        format!("POST /buckets/backups/ HTTP/1.1\r\nHost: {filer}\r\nContent-Length: 0\r\n\r\n");
    let (mut stream, mut status) =
        (TcpStream::connect(filer).expect("the filer listens"), String::new());
    stream.write_all(request.as_bytes()).expect("sent");
    BufReader::new(stream).read_line(&mut status).expect("answered");
    assert!(status.contains(" 201 "), "{status}");
}

pub struct Store {
    pub url: String,
    server: Option<Seaweed>,
    folder: TempDir,
}

impl Store {
    pub fn directory() -> Store {
        Store::directory_in(&std::env::temp_dir())
    }

    pub fn directory_in(parent: &Path) -> Store {
        let folder = TempDir::new_in(parent).expect("a temporary directory");
        Store { url: folder.path().join("the archive").display().to_string(), server: None, folder }
    }

    pub fn s3() -> Store {
        let folder = TempDir::new().expect("a temporary directory");
        let path = folder.path().display();
        let [master, volume, filer, endpoint] = [(); 4].map(|()| free_address());
        let mut command = Command::new(tests::setup::folder_of("seaweedfs").join("weed"));
        command.args([&format!("-logdir={path}"), "server", &format!("-dir={path}"), "-s3"]);
        command.args([
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-master.telemetry=false",
            "-master.peers=none",
        ]);
        command.args([
            "-master.volumeSizeLimitMB=64",
            "-volume.max=0",
            "-volume.preStopSeconds=0",
            "-s3.port.iceberg=0",
        ]);
        command.args([
            format!("-filer.localSocket={path}/f.sock"),
            format!("-s3.localSocket={path}/s.sock"),
        ]);
        let mut sockets = Vec::new();
        for (service, address) in
            [("master", master), ("volume", volume), ("filer", filer), ("s3", endpoint)]
        {
            let (port, grpc) = (address.port(), free_address().port());
            command
                .args([format!("-{service}.port={port}"), format!("-{service}.port.grpc={grpc}")]);
            sockets.push(format!("/tmp/seaweedfs-{service}-grpc-{grpc}.sock"));
        }
        let log = folder.path().join("log");
        command.env_clear().envs(ENVIRONMENT).current_dir(folder.path());
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log).expect("a log"));
        let server = Seaweed { process: command.spawn().expect("weed starts"), command, sockets };
        let is_up = poll(LIMIT, || TcpStream::connect(endpoint).ok()).is_some();
        assert!(is_up, "{}", std::fs::read_to_string(log).unwrap_or_default());
        create_bucket(filer);
        Store {
            url: format!("s3://backups/a/prefix?endpoint=http://{endpoint}"),
            server: Some(server),
            folder,
        }
    }

    pub fn kill(&mut self) {
        match &mut self.server {
            Some(server) => server.kill(),
            None => std::fs::rename(&self.url, self.folder.path().join("away")).expect("renamed"),
        }
    }

    pub fn restart(&mut self) {
        match &mut self.server {
            Some(server) => server.process = server.command.spawn().expect("weed starts"),
            None => std::fs::rename(self.folder.path().join("away"), &self.url).expect("renamed"),
        }
    }

    /// The files in `folder` of a backup archive that is stored in a directory, largest first.
    pub fn files(&self, folder: &str) -> Vec<PathBuf> {
        let entries = Path::new(&self.url).join(folder).read_dir().expect("the folder exists");
        let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("listed").path()).collect();
        files.retain(|file| file.is_file());
        files.sort_by_cached_key(|file| {
            std::cmp::Reverse(file.metadata().map_or(0, |found| found.len()))
        });
        files
    }

    /// Options for a node that backs up to this store.
    pub fn options(&self) -> Options {
        options().with(&["--archive", &self.url])
    }

    /// Runs a `quorate` subcommand for `target`, with `--archive` set to this store.
    pub fn run(&self, target: &Server, arguments: &[&str]) -> Finished {
        quorate(target, &[arguments, &["--archive", &self.url]].concat())
    }

    /// Runs `quorate restore` or `quorate clone` from this store, as given by `arguments`, and
    /// starts a node on the resulting data directory.
    pub fn fork(&self, arguments: &[&str], options: Options) -> Server {
        let mut server = Server::prepare(options);
        succeeded(self.run(&server, arguments));
        server.restart();
        server
    }
}
