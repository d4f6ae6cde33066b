//! Computes the identifier of the protocol between a node and its query processor processes.

#[path = "src/binary/definitions.rs"]
mod definitions;

use std::io;
use std::path::{Path, PathBuf};

/// The folders of the crates, apart from `query-processor`, whose types can be in a message.
const GROUPS: [&str; 2] = ["../libs", "../sql"];
/// All code of these counts. The first also decides which type answers which request.
const WHOLE: [&str; 2] = ["../query-processor/src/process", "../libs/protocol/src/feature.rs"];

fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    folder.read_dir()?.map(|entry| Ok(entry?.path())).collect()
}

fn main() -> io::Result<()> {
    let mut pending = vec![PathBuf::from("../query-processor/src")];
    for group in GROUPS {
        let sources = entries(Path::new(group))?.into_iter().map(|folder| folder.join("src"));
        pending.extend(sources.filter(|folder| folder.is_dir()));
    }
    for folder in &pending {
        println!("cargo::rerun-if-changed={}", folder.display());
    }
    let mut checksum = 0_u64;
    while let Some(path) = pending.pop() {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.contains("tests") {
            continue;
        }
        if path.is_dir() {
            pending.extend(entries(&path)?);
        } else if name.ends_with(".rs") {
            let is_whole = WHOLE.iter().any(|prefix| path.starts_with(prefix));
            let text = std::fs::read_to_string(&path)?;
            checksum = checksum.wrapping_add(definitions::checksum(&text, is_whole));
        }
    }
    println!("cargo::rustc-env=PROCESSOR_PROTOCOL={checksum:016x}");
    Ok(())
}
