//! Opens the table files that a manifest lists, and checks that they are the listed ones.
//!
//! A block that fails its checksum does not prevent this, because a read notices it. A read does not
//! notice an intact block or file that belongs elsewhere.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Buf;
use lsm_tree::coding::Decode;
use lsm_tree::table::block::Header;
use lsm_tree::{Cache, Checksum, DescriptorTable, Table, TreeId};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use super::manifest::Listed;
use super::tree::file_bytes;
use super::{damaged, misplaced, unreadable};
use crate::engine::EngineError;

/// Each engine has its own caches, so all can use one id.
pub(super) const TREE: TreeId = 0;
/// A file ends with a magic number and versions (6), and the checksum (16), the offset (8) and the
/// size (8) of its list of sections.
const TRAILER_BYTES: usize = 38;
const SECTION_LIST_BYTES_MAX: u64 = 4 << 10;
/// The only section that does not consist of blocks.
const VERSION_SECTION: &[u8] = b"table_version";
const VERSION: u8 = 3;
/// How much of the smallest files is read at each start.
const CHECKED_BYTES: u64 = 16 << 20;
const READ_BYTES: usize = 256 << 10;

pub(super) fn open(
    folder: &Path,
    listed: &Listed,
    cache: &Arc<Cache>,
    descriptors: &Arc<DescriptorTable>,
) -> Result<Table, EngineError> {
    let path = folder.join(listed.id.to_string());
    check_section_list(&path).map_err(|error| unreadable(&path, &error))?;
    let (cache, descriptors) = (Arc::clone(cache), Some(Arc::clone(descriptors)));
    let (checksum, seqno) = (Checksum::from_raw(listed.checksum), listed.global_seqno);
    match Table::recover(path.clone(), checksum, seqno, TREE, cache, descriptors, false, false) {
        Ok(file) if file.id() == listed.id => Ok(file),
        Ok(file) => Err(damaged(&path, &format!("has the contents of file {}", file.id()))),
        Err(lsm_tree::Error::Io(error)) => Err(unreadable(&path, &error)),
        Err(error) => Err(damaged(&path, &format!("is damaged: {error}"))),
    }
}

/// The library allocates memory for the stored number of sections before it verifies that number.
fn check_section_list(path: &Path) -> io::Result<()> {
    let invalid = || io::Error::new(ErrorKind::InvalidData, "its end is missing or damaged");
    let (file, mut trailer) = (File::open(path)?, [0; TRAILER_BYTES]);
    let end = file.metadata()?.len().checked_sub(TRAILER_BYTES as u64).ok_or_else(invalid)?;
    file.read_exact_at(&mut trailer, end)?;
    let mut fields = &trailer[6..];
    let (checksum, start) = (fields.get_u128_le(), fields.get_u64_le());
    let bytes = end.checked_sub(start).filter(|bytes| *bytes <= SECTION_LIST_BYTES_MAX);
    let mut list = vec![0; bytes.ok_or_else(invalid)? as usize];
    file.read_exact_at(&mut list, start)?;
    if xxh3_128(&list) == checksum { Ok(()) } else { Err(invalid()) }
}

/// Fails if one of the smallest files differs from the listed one although all its blocks are intact.
/// Small files are most at risk: one sector can hold a whole block, and many have the same layout.
pub(super) fn check_smallest<'a>(
    files: impl Iterator<Item = &'a Table>,
) -> Result<(), EngineError> {
    let (mut files, mut total) = (Vec::from_iter(files), 0);
    files.sort_by_key(|file| file_bytes(file));
    for file in files {
        total += file_bytes(file);
        if total > CHECKED_BYTES {
            break;
        }
        check_identity(file)?;
    }
    Ok(())
}

/// Fails if `file` differs from the listed one although all its blocks are intact.
pub(super) fn check_identity(file: &Table) -> Result<(), EngineError> {
    // A read of the affected block meets the same error, and reports it.
    let Ok(checksum) = checksum_of(&file.path) else { return Ok(()) };
    if checksum != file.checksum().into_u128()
        && check_section_list(&file.path).is_ok()
        && verify_blocks(&file.path).is_some()
    {
        return Err(EngineError::Corrupt(misplaced::describe(file)));
    }
    Ok(())
}

pub(super) fn checksum_of(path: &Path) -> io::Result<u128> {
    checksum_of_rest(&mut BufReader::with_capacity(READ_BYTES, File::open(path)?))
}

fn checksum_of_rest(bytes: &mut impl BufRead) -> io::Result<u128> {
    let mut hasher = Xxh3Default::new();
    while let chunk @ [_, ..] = bytes.fill_buf()? {
        hasher.update(chunk);
        let length = chunk.len();
        bytes.consume(length);
    }
    Ok(hasher.digest128())
}

/// Returns `None` if a block fails its own checksum, or if a field that no read uses has changed.
fn verify_blocks(path: &Path) -> Option<()> {
    let (file, mut fields, mut version) = (File::open(path).ok()?, [0; 16], [0]);
    let (length, mut bytes) = (file.metadata().ok()?.len(), BufReader::new(&file));
    let reader = sfa::Reader::from_reader(&mut bytes).ok()?;
    file.read_exact_at(&mut fields, length.checked_sub(16)?).ok()?;
    file.read_exact_at(&mut version, reader.toc().section(VERSION_SECTION)?.pos()).ok()?;
    let mut fields = &fields[..];
    let list_end = fields.get_u64_le().checked_add(fields.get_u64_le())?;
    if version != [VERSION] || list_end.checked_add(TRAILER_BYTES as u64)? != length {
        return None;
    }
    for section in reader.toc().iter().filter(|section| section.name() != VERSION_SECTION) {
        bytes.seek(SeekFrom::Start(section.pos())).ok()?;
        let mut rest = bytes.by_ref().take(section.len());
        while rest.limit() > 0 {
            let header = Header::decode_from(&mut rest).ok()?;
            let mut block = rest.by_ref().take(header.data_length.into());
            (checksum_of_rest(&mut block).ok()? == header.checksum.into_u128()).then_some(())?;
        }
    }
    Some(())
}
