//! Marks a copy in which `quorate node salvage` has given up system records.
//!
//! Such a database may have lost the counters of its ids, so it must never be written again.

use std::path::Path;

use exit::Exit;

const FILE: &str = "salvaged.txt";
const TEXT: &str = "quorate node salvage has given up damaged records. This copy is read-only.\n";

pub fn mark(directory: &Path) -> Result<(), Exit> {
    exit::files::write_private(&directory.join(FILE), TEXT.as_bytes())
}

pub fn is_marked(directory: &Path) -> bool {
    directory.join(FILE).exists()
}
