//! A `quorate` binary on disk, checked so that the node can run it.
//!
//! The file is opened once, and is checked and started through that descriptor. So it does not
//! matter what happens to its path afterwards. A file that is overwritten in place is noticed by
//! its [`Stamp`].

mod checks;
#[cfg(test)]
mod definitions;
pub mod installed;

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt;

/// The running executable, even if its file has been replaced.
pub const OWN_PROGRAM: &str = "/proc/self/exe";
/// Builds with the same identifier can be each other's query processors. See `build.rs`.
pub const PROTOCOL: &str = env!("PROCESSOR_PROTOCOL");
/// The limits on a binary's answer to `--version` or `--protocol`.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
const ANSWER_BYTES: u64 = 256;

/// Identifies a file and its contents without reading it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: (u64, u64),
    length: u64,
    modified: (i64, i64),
}

impl Stamp {
    fn of(found: &Metadata) -> Stamp {
        let (inode, modified) = ((found.dev(), found.ino()), (found.mtime(), found.mtime_nsec()));
        Stamp { inode, length: found.len(), modified }
    }
}

/// Tells builds apart, also those with the same version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Build {
    /// The same bytes as the running executable.
    Own,
    Other {
        length: u64,
        checksum: u32,
    },
}

impl Build {
    fn of(program: &Path) -> io::Result<Build> {
        let (length, own_length) =
            (program.metadata()?.len(), std::fs::metadata(OWN_PROGRAM)?.len());
        let found = checksum(program)?;
        let is_own = length == own_length && found == checksum(Path::new(OWN_PROGRAM))?;
        Ok(if is_own { Build::Own } else { Build::Other { length, checksum: found } })
    }
}

fn checksum(path: &Path) -> io::Result<u32> {
    let (mut file, mut buffer, mut sum) = (File::open(path)?, vec![0; 1 << 20], 0);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(sum),
            count => sum = crc32c::crc32c_append(sum, &buffer[..count]),
        }
    }
}

pub struct Binary {
    pub path: PathBuf,
    pub version: String,
    pub build: Build,
    /// Whether it has this node's [`PROTOCOL`].
    is_compatible: bool,
    file: File,
    stamp: Stamp,
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    runtime::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

impl Binary {
    /// Checks the file at the absolute `path`, and asks it for its version and protocol.
    pub async fn open(path: PathBuf) -> Result<Binary, String> {
        let (mut binary, is_running) = blocking(move || Binary::open_file(path)).await?;
        if is_running {
            return Ok(binary);
        }
        let answer = binary.ask(&["--version"]).await?;
        let version = answer.strip_prefix("quorate ").ok_or("it is not a quorate binary")?;
        binary.version = version.replace(char::is_control, " ");
        // A release that does not have this option has another protocol.
        let protocol = binary.ask(&["query-processor", "--protocol"]).await;
        binary.is_compatible = protocol.is_ok_and(|protocol| protocol == PROTOCOL);
        let program = binary.program();
        binary.build =
            blocking(move || Build::of(&program).map_err(|error| error.to_string())).await?;
        binary.check_unchanged().map(|()| binary)
    }

    /// Describes the file as if it were the running executable, and returns whether it is.
    fn open_file(path: PathBuf) -> Result<(Binary, bool), String> {
        let failed = |error: io::Error| error.to_string();
        // Opening a named pipe would block.
        if !path.metadata().map_err(failed)?.is_file() {
            return Err("it is not a file".to_owned());
        }
        let file = File::open(&path).map_err(failed)?;
        let found = file.metadata().map_err(failed)?;
        let (version, stamp) = (env!("CARGO_PKG_VERSION").to_owned(), Stamp::of(&found));
        let binary = Binary { path, version, build: Build::Own, is_compatible: true, file, stamp };
        let is_running = std::fs::metadata(OWN_PROGRAM).is_ok_and(|own| Stamp::of(&own) == stamp);
        if !is_running {
            let resolved = binary.program().read_link().map_err(failed)?;
            checks::check_writers(&found, [&binary.path, &resolved])?;
            checks::check_complete(&binary.file, stamp.length)?;
        }
        Ok((binary, is_running))
    }

    /// The path through which this process starts the open file.
    pub fn program(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.file.as_raw_fd()))
    }

    /// Fails if the file was written since it was checked. Linux refuses such writes while a
    /// process runs the file.
    pub fn check_unchanged(&self) -> Result<(), String> {
        let is_same = self.file.metadata().is_ok_and(|found| Stamp::of(&found) == self.stamp);
        if is_same { Ok(()) } else { Err("it was changed after it was checked".to_owned()) }
    }

    pub fn check_compatible(&self) -> Result<(), String> {
        let refusal = || format!("version {} has another internal protocol", self.version);
        self.is_compatible.then_some(()).ok_or_else(refusal)
    }

    /// Runs the binary, and returns what it prints.
    async fn ask(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = tokio::process::Command::new(self.program());
        command.arg0("quorate").args(arguments).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let asking = async {
            let (mut child, mut answer) = (command.spawn()?, Vec::new());
            let output = child.stdout.take().expect("it is piped");
            output.take(ANSWER_BYTES).read_to_end(&mut answer).await?;
            io::Result::Ok((child.wait().await?, answer))
        };
        match tokio::time::timeout(ANSWER_LIMIT, asking).await {
            Ok(Ok((status, answer))) if status.success() => {
                Ok(String::from_utf8_lossy(&answer).trim().to_owned())
            }
            Ok(Ok((status, _))) => Err(format!("it ended with {status}")),
            Ok(Err(error)) => Err(format!("it does not start: {error}")),
            Err(_) => Err(format!("it does not answer in {} s", ANSWER_LIMIT.as_secs())),
        }
    }
}
