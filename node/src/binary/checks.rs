//! What a file must pass before the node runs it: only trusted users can change it, and it is a
//! complete executable.

use std::fs::{File, Metadata};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::process::{getegid, geteuid};

const GROUP_WRITES: u32 = 0o020;
const OTHERS_WRITE: u32 = 0o002;
/// In such a directory, such as `/tmp`, only a file's owner can replace it.
const STICKY: u32 = 0o1000;

fn is_protected(found: &Metadata) -> bool {
    let is_own_group = [0, getegid().as_raw()].contains(&found.gid());
    let foreign_writes = OTHERS_WRITE | if is_own_group { 0 } else { GROUP_WRITES };
    [0, geteuid().as_raw()].contains(&found.uid())
        && (found.mode() & foreign_writes == 0 || found.is_dir() && found.mode() & STICKY != 0)
}

/// Fails if anybody but root and the node's user, or their groups, can write the file or a directory
/// above one of its `paths`.
pub fn check_writers(file: &Metadata, paths: [&Path; 2]) -> Result<(), String> {
    if !is_protected(file) {
        return Err("other users can write it".to_owned());
    }
    let mut folders = paths.into_iter().flat_map(|path| path.ancestors().skip(1));
    match folders.find(|folder| !folder.metadata().is_ok_and(|found| is_protected(&found))) {
        Some(folder) => Err(format!("other users can write {}", folder.display())),
        None => Ok(()),
    }
}

/// Fails unless the file is a 64-bit ELF file with all of its segments and section headers. A
/// truncated program can start, and crash only when it reaches the missing part.
pub fn check_complete(file: &File, length: u64) -> Result<(), String> {
    let mut magic = [0; 6];
    if file.read_exact_at(&mut magic, 0).is_err() || magic != *b"\x7fELF\x02\x01" {
        return Err("it is not an executable for this system".to_owned());
    }
    elf_end(file).filter(|end| *end <= length).map(drop).ok_or("it is truncated".to_owned())
}

/// The length that the file's headers imply; `None` if they are incomplete.
fn elf_end(file: &File) -> Option<u64> {
    let number = |offset: u64, bytes: usize| {
        let mut buffer = [0; 8];
        file.read_exact_at(&mut buffer[..bytes], offset).ok()?;
        Some(u64::from_le_bytes(buffer))
    };
    let (segments, segment_bytes, count) = (number(32, 8)?, number(54, 2)?, number(56, 2)?);
    let (sections, section_bytes) = (number(40, 8)?, number(58, 2)? * number(60, 2)?);
    (0..count).try_fold(sections.checked_add(section_bytes)?, |end, segment| {
        let field = |at: u64| number(segments.checked_add(segment * segment_bytes + at)?, 8);
        let (offset, stored_bytes) = (field(8)?, field(32)?);
        Some(end.max(offset.checked_add(stored_bytes)?))
    })
}
