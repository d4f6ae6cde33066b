//! Damages the WAL of a node.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::Server;

const HEADER_BYTES: usize = 4096;

/// The node's WAL segments, oldest first.
pub fn segments(server: &Server) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(server.data_directory().join("journal")).expect("readable");
    let mut segments: Vec<PathBuf> = entries.map(|entry| entry.expect("listed").path()).collect();
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    segments.sort();
    segments
}

/// Overwrites up to `count` of the last written bytes with zeros.
pub fn zero_end(server: &Server, count: usize) {
    let path = segments(server).pop().expect("the WAL has a segment");
    let bytes = std::fs::read(&path).expect("readable");
    let end = bytes.iter().rposition(|byte| *byte != 0).expect("it has a header") + 1;
    let start = end.saturating_sub(count).max(HEADER_BYTES);
    let file = std::fs::OpenOptions::new().write(true).open(path).expect("writable");
    file.write_all_at(&vec![0; end.saturating_sub(start)], start as u64).expect("written");
}

/// Flips a bit of the first occurrence of `text`. Returns `false` if there is none.
pub fn flip(server: &Server, text: &str) -> bool {
    segments(server).into_iter().any(|path| {
        let bytes = std::fs::read(&path).unwrap_or_default();
        let Some(at) = bytes.windows(text.len()).position(|it| it == text.as_bytes()) else {
            return false;
        };
        let file = std::fs::OpenOptions::new().write(true).open(path).expect("writable");
        file.write_all_at(&[bytes[at] ^ 1], at as u64).expect("written");
        true
    })
}

pub fn remove(server: &Server) {
    std::fs::remove_dir_all(server.data_directory().join("journal")).expect("removed");
}
