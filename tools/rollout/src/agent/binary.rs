//! Identifies binaries by their hash, asks them what they support, and keeps a copy for a rollback.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{Request, Response, SUBCOMMAND};
use crate::files::failed;
use crate::observation::{Binary, Release};
use crate::{command, files};

const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
const COPY_PREFIX: &str = "binary-";

/// A cache of SHA-256 hashes, keyed by file fingerprint.
#[derive(Default)]
pub struct Hashes(std::cell::RefCell<HashMap<String, String>>);

fn fingerprint(file: &Metadata) -> String {
    format!("{}:{}:{}:{}.{}", file.dev(), file.ino(), file.len(), file.mtime(), file.mtime_nsec())
}

impl Hashes {
    pub fn learn(&self, binary: Binary) {
        self.0.borrow_mut().insert(binary.fingerprint, binary.sha256);
    }

    /// Returns the binary at `path` with its hash. `path` may be `/proc/PID/exe`, which stays
    /// readable after the file has been replaced.
    pub fn identify(&self, path: &Path) -> Result<Binary, String> {
        let identify = || -> std::io::Result<Binary> {
            if !path.metadata()?.is_file() {
                return Err(std::io::Error::other("not a regular file"));
            }
            let file = File::open(path)?;
            let fingerprint = fingerprint(&file.metadata()?);
            let known = self.0.borrow().get(&fingerprint).cloned();
            let sha256 = known.map_or_else(|| sha256(file), Ok)?;
            let path = path.canonicalize().or_else(|_| path.read_link())?;
            Ok(Binary { path, sha256, fingerprint })
        };
        let binary = identify().map_err(|error| failed("read", path, &error))?;
        self.learn(binary.clone());
        Ok(binary)
    }

    /// Finds a file with the binary's hash. Tries the binary's own path first, and then the saved
    /// copy in `folder`.
    pub fn locate(&self, binary: &Binary, folder: &Path) -> Result<Binary, String> {
        [binary.path.clone(), copy_path(folder, binary)]
            .iter()
            .filter_map(|path| self.identify(path).ok())
            .find(|found| found.sha256 == binary.sha256)
            .ok_or_else(|| format!("{binary} has been changed or removed"))
    }
}

fn sha256(mut file: File) -> std::io::Result<String> {
    let (mut context, mut buffer) =
        (ring::digest::Context::new(&ring::digest::SHA256), vec![0; 1 << 20]);
    loop {
        match file.read(&mut buffer)? {
            0 => break,
            length => context.update(&buffer[..length]),
        }
    }
    Ok(context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}

fn copy_path(folder: &Path, binary: &Binary) -> PathBuf {
    folder.join(format!("{COPY_PREFIX}{:.16}", binary.sha256))
}

/// Saves a copy of the binary of process `pid` in `folder`, and deletes earlier copies.
pub fn keep(binary: &Binary, pid: u32, folder: &Path) -> Result<(), String> {
    let copy = copy_path(folder, binary);
    let is_in_place =
        binary.path.metadata().is_ok_and(|file| fingerprint(&file) == binary.fingerprint);
    let keep = || -> std::io::Result<Vec<PathBuf>> {
        std::fs::create_dir_all(folder)?;
        let link = || is_in_place && std::fs::hard_link(&binary.path, &copy).is_ok();
        if !copy.exists() && !link() {
            let source =
                if is_in_place { binary.path.clone() } else { format!("/proc/{pid}/exe").into() };
            let draft = folder.join(format!("{COPY_PREFIX}draft"));
            std::fs::copy(source, &draft)?;
            File::open(&draft)?.sync_all()?;
            std::fs::rename(draft, &copy)?;
        }
        let entries = std::fs::read_dir(folder)?.flatten();
        let copies =
            entries.filter(|one| one.file_name().to_string_lossy().starts_with(COPY_PREFIX));
        Ok(copies.map(|one| one.path()).filter(|path| *path != copy).collect())
    };
    let outdated = keep().map_err(|error| failed("write", &copy, &error))?;
    outdated.iter().try_for_each(|path| files::remove(path))
}

/// Runs the binary to learn which cluster versions it supports.
pub async fn describe(path: &Path) -> Result<Release, String> {
    let unusable = |reason| format!("{} is not a usable quorate binary: {reason}", path.display());
    let program = path.to_str().ok_or_else(|| unusable("its path is not UTF-8".to_owned()))?;
    let arguments = |argument: &str| [program.to_owned(), argument.to_owned()];
    let banner = command::succeed(&arguments("--version"), b"", PROBE_TIMEOUT).await;
    let banner = String::from_utf8_lossy(&banner.map_err(unusable)?).into_owned();
    if !banner.trim().starts_with("quorate ") {
        return Err(unusable(format!(
            "--version printed \"{:.60}\"",
            banner.trim().escape_debug().to_string()
        )));
    }
    let request = serde_json::to_vec(&Request::Describe).expect("plain data");
    let output =
        command::run(&arguments(SUBCOMMAND), &request, PROBE_TIMEOUT).await.map_err(unusable)?;
    match serde_json::from_slice::<Result<Response, String>>(&output.stdout) {
        Ok(Ok(Response::Release(release))) => Ok(release),
        _ => Err(unusable(format!("it does not describe itself ({})", output.summary))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_saved_for_rollback_is_found_after_the_original_file_is_replaced() {
        let folder = tempfile::tempdir().expect("a directory");
        let (path, copies) = (folder.path().join("quorate"), folder.path().join("copies"));
        let hashes = Hashes::default();
        std::fs::write(&path, "abc").expect("writable");
        let old = hashes.identify(&path).expect("readable");
        assert!(old.sha256.starts_with("ba7816bf8f01cfea"), "{old}");
        keep(&old, 0, &copies).expect("kept");
        std::fs::remove_file(&path)
            .and_then(|()| std::fs::write(&path, "other"))
            .expect("replaced");
        assert_eq!(
            hashes.locate(&old, &copies).expect("the copy").path.file_name(),
            copy_path(&copies, &old).file_name()
        );
        keep(&hashes.identify(&path).expect("readable"), 0, &copies).expect("kept");
        assert!(hashes.locate(&old, &copies).is_err(), "only the last one is kept");
    }
}
