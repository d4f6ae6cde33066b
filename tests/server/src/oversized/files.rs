//! Files that a node must refuse to read, and a publisher that makes it open them.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::fs::{CWD, FileType, Mode, mknodat};
use tempfile::TempDir;

/// The size of the large file. It is a hole, so it takes no disk space.
const LARGE_BYTES: u64 = 1 << 30;
const READ_LIMIT: Duration = Duration::from_secs(5);

pub struct Files {
    folder: TempDir,
    address: SocketAddr,
    is_dropped: Arc<AtomicBool>,
}

impl Files {
    /// Creates the files, and starts a server on a loopback port that agrees to TLS and then closes
    /// the connection.
    pub fn new() -> Files {
        let folder = TempDir::new().expect("a temporary directory can be made");
        let path = |name| folder.path().join(name);
        mknodat(CWD, path("pipe"), FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).expect("a pipe");
        File::create(path("large")).and_then(|file| file.set_len(LARGE_BYTES)).expect("a file");
        std::os::unix::fs::symlink("pipe", path("link")).expect("a link");
        std::fs::create_dir(path("folder")).expect("a folder");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("the port is bound");
        let is_dropped = Arc::new(AtomicBool::new(false));
        let is_over = Arc::clone(&is_dropped);
        std::thread::spawn(move || {
            let streams = listener.incoming().flatten();
            for mut stream in streams.take_while(|_| !is_over.load(Ordering::Relaxed)) {
                // The node may close the connection at any time.
                let _ = stream.set_read_timeout(Some(READ_LIMIT));
                let _ = stream.read_exact(&mut [0; 8]).and_then(|()| stream.write_all(b"S"));
            }
        });
        Files { folder, address, is_dropped }
    }

    /// The paths of a named pipe, a link to it, a very large file and a folder.
    pub fn paths(&self) -> [String; 4] {
        let path = |name| self.folder.path().join(name).display().to_string();
        ["pipe", "link", "large", "folder"].map(path)
    }

    /// A connection string for the publisher.
    pub fn connection(&self) -> String {
        let (host, port) = (self.address.ip(), self.address.port());
        format!("host={host} port={port} user=a password=a sslmode=verify-ca")
    }
}

impl Default for Files {
    fn default() -> Files {
        Files::new()
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Relaxed);
        // Wake the server's thread, so that it ends.
        let _ = TcpStream::connect(self.address);
    }
}
