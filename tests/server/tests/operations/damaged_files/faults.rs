//! The files of a data directory, and the kinds of damage to them.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use memchr::memmem;
use rand::RngExt;
use rand::rngs::StdRng;

const BLOCK_BYTES: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Damage {
    FlippedBit,
    ZeroedBlock,
    ZeroedEnd,
    /// A block gets the contents of another block of the file, or of another file.
    MisplacedBlock,
    Short,
    Empty,
    Missing,
    /// The file is as it was when the node last started.
    Outdated,
    /// Every read fails. The file itself is not changed.
    Unreadable,
}

impl Damage {
    pub const ALL: [Damage; 9] = [
        Damage::FlippedBit,
        Damage::ZeroedBlock,
        Damage::ZeroedEnd,
        Damage::MisplacedBlock,
        Damage::Short,
        Damage::Empty,
        Damage::Missing,
        Damage::Outdated,
        Damage::Unreadable,
    ];

    /// Damages `path`. `earlier` is its previous version, and `other` is another file. Returns false
    /// if this damage cannot change the file.
    pub fn apply(self, path: &Path, earlier: &Path, other: &Path, random: &mut StdRng) -> bool {
        let bytes = contents(path);
        let file = || File::options().write(true).open(path).expect("writable");
        let write = |at: usize, new: &[u8]| file().write_all_at(new, at as u64).expect("written");
        let at = random.random_range(0..bytes.len().max(1));
        let block = at - at % BLOCK_BYTES;
        match self {
            Damage::Missing => remove(path),
            Damage::Outdated if !earlier.exists() => return false,
            Damage::Outdated if path.is_file() && contents(earlier) == bytes => return false,
            Damage::Outdated => copy(earlier, path),
            Damage::MisplacedBlock if path.is_file() => {
                let source = if block > 0 { bytes } else { contents(other) };
                let from = random.random_range(0..(block / BLOCK_BYTES).max(1)) * BLOCK_BYTES;
                write(block, &source[from..source.len().min(from + BLOCK_BYTES)]);
            }
            Damage::MisplacedBlock => return false,
            _ if bytes.is_empty() => return false,
            Damage::FlippedBit => write(at, &[bytes[at] ^ (1_u8 << random.random_range(0..8_u8))]),
            Damage::ZeroedBlock => write(block, &vec![0; BLOCK_BYTES.min(bytes.len() - block)]),
            Damage::ZeroedEnd => {
                let length = 1 + at % BLOCK_BYTES;
                write(bytes.len() - length, &vec![0; length]);
            }
            Damage::Short => file().set_len(at as u64).expect("truncated"),
            Damage::Empty => file().set_len(0).expect("truncated"),
            Damage::Unreadable => {}
        }
        true
    }
}

/// A flipped bit in a known sequence of bytes.
pub struct Flip {
    pub path: PathBuf,
    at: u64,
    bytes: Vec<u8>,
}

impl Flip {
    /// Damages every occurrence of `bytes` in the files under `folder`.
    pub fn all(folder: &Path, bytes: &[u8]) -> Vec<Flip> {
        let mut flips = Vec::new();
        for path in files(folder).iter().map(|name| folder.join(name)) {
            let file = File::options().write(true).open(&path).expect("writable");
            for at in memmem::find_iter(&fs::read(&path).expect("readable"), bytes) {
                file.write_all_at(&[bytes[0] ^ 1], at as u64).expect("written");
                flips.push(Flip { path: path.clone(), at: at as u64, bytes: bytes.to_vec() });
            }
        }
        flips
    }

    /// Does nothing if the node has replaced or reused the file.
    pub fn undo(&self) {
        let Ok(file) = File::options().read(true).write(true).open(&self.path) else { return };
        let mut found = vec![0; self.bytes.len()];
        if file.read_exact_at(&mut found, self.at).is_ok() && found[1..] == self.bytes[1..] {
            file.write_all_at(&self.bytes[..1], self.at).expect("written");
        }
    }
}

/// A file's bytes without the zeros at its end, which are most of a WAL segment. A folder has none.
fn contents(path: &Path) -> Vec<u8> {
    let mut bytes = if path.is_dir() { Vec::new() } else { fs::read(path).expect("readable") };
    for zeros in [&[0; BLOCK_BYTES][..], &[0]] {
        while bytes.ends_with(zeros) {
            bytes.truncate(bytes.len() - zeros.len());
        }
    }
    bytes
}

/// The regular files of a data directory, relative to it. Of two numbered files, the newer one comes later.
pub fn files(directory: &Path) -> Vec<String> {
    let (mut found, mut rest) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(path) = rest.pop() {
        match path.read_dir() {
            Ok(entries) => rest.extend(entries.map(|entry| entry.expect("listed").path())),
            Err(_) => {
                found.push(path.strip_prefix(directory).expect("inside").display().to_string())
            }
        }
    }
    found.retain(|name| directory.join(name).is_file());
    found.sort_by_key(|name| (name.len(), name.clone()));
    found
}

/// A file's path, with `N` for the number in its name.
pub fn kind(file: &str) -> String {
    let (folder, name) = file.split_at(file.rfind('/').unwrap_or(0));
    match name.split_once(|one: char| one.is_ascii_digit()) {
        Some((before, rest)) => {
            format!(
                "{folder}{before}N{}",
                rest.trim_start_matches(|one: char| one.is_ascii_hexdigit())
            )
        }
        None => file.to_owned(),
    }
}

pub fn remove(path: &Path) {
    if path.is_dir() {
        fs::remove_dir_all(path).expect("removed");
    } else if path.exists() {
        fs::remove_file(path).expect("removed");
    }
}

/// Replaces `to` with a copy of a file or a folder.
pub fn copy(from: &Path, to: &Path) {
    remove(to);
    let copied = Command::new("cp").args(["-a", "--sparse=always"]).arg(from).arg(to).status();
    assert!(copied.expect("cp runs").success());
}

/// Replaces the contents of a data directory. The directory itself stays, or the node would record a move.
pub fn restore(from: &Path, to: &Path) {
    let entries = |folder: &Path| folder.read_dir().expect("a folder").flatten();
    entries(to).for_each(|entry| remove(&entry.path()));
    entries(from).for_each(|entry| copy(&entry.path(), &to.join(entry.file_name())));
}

/// Compiles the library for [`Damage::Unreadable`] into `folder`, unless it is there.
pub fn failed_reads_library(folder: &Path) -> PathBuf {
    let (source, library) = (folder.join("failed_reads.c"), folder.join("failed_reads.so"));
    if !library.exists() {
        fs::write(&source, include_str!("failed_reads.c")).expect("written");
        let mut compiler = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()));
        compiler.args(["-shared", "-fPIC", "-Wall", "-Werror", "-o"]).arg(&library).arg(source);
        assert!(compiler.status().expect("the compiler runs").success());
    }
    library
}
