//! Restores the index, the filter and the footer of a table file from its data blocks.
//!
//! Those parts follow from the entries, except for the time of creation, which is taken from the damaged
//! file. The result is used only if it has the checksum in the manifest, so it is the original file.

use std::fs;
use std::io::Cursor;
use std::path::Path;
use std::sync::Arc;

use lsm_tree::coding::{Decode, Encode};
use lsm_tree::file::{TABLES_FOLDER, fsync_directory};
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{Block, DataBlock};
use lsm_tree::{Cache, Checksum, CompressionType, DescriptorTable};
use xxhash_rust::xxh3::xxh3_128;

use super::folder::{ignore_missing, keyspace_of_rows};
use super::manifest::{Listed, Stored, write_synced};
use super::output::Layout;
use super::salvage::has_intact_index;
use super::{guarded, read_file, table_file, translate, translate_io};
use crate::engine::EngineError;

/// After a crash, it is deleted like an unfinished manifest.
const DRAFT: &str = "v.table";
/// The key of the time of creation in the file's metadata, and the length of its value.
const CREATED_AT: &[u8] = b"created_at\x10";
const OPEN_FILES: usize = 16;

/// Rebuilds the damaged files of the engine in `folder` where that is possible. Returns whether it has
/// rebuilt any. Nothing else may write to the folder, and the engine must be opened again afterwards.
pub fn rebuild_table_files(folder: &Path) -> bool {
    let Ok((_, tree)) = keyspace_of_rows(folder) else { return false };
    let manifests = [Stored::read(&tree), Stored::read_copy(&tree)].into_iter().flatten();
    let newest = manifests.max_by_key(|stored| stored.number);
    let runs = newest.and_then(|stored| stored.runs().ok()).unwrap_or_default();
    let (tables, draft, mut has_rebuilt) = (tree.join(TABLES_FOLDER), tree.join(DRAFT), false);
    let cache = Arc::new(Cache::with_capacity_bytes(0));
    let descriptors = Arc::new(DescriptorTable::new(OPEN_FILES));
    for listed in runs.iter().flatten() {
        let rebuilt = guarded(|| match table_file::open(&tables, listed, &cache, &descriptors) {
            Ok(file) if has_intact_index(&file) => Ok(false),
            Ok(_) | Err(_) => rebuild(&tables, listed, &draft),
        });
        match rebuilt {
            Ok(is_rebuilt) => has_rebuilt |= is_rebuilt,
            // Opening the engine reports this damage.
            Err(EngineError::Corrupt(_)) => {}
            Err(error) => {
                tracing::warn!(%error, file = listed.id, "could not rebuild a table file")
            }
        }
    }
    // If this fails, the next start removes the file.
    let _ = fs::remove_file(draft);
    has_rebuilt
}

fn rebuild(tables: &Path, listed: &Listed, draft: &Path) -> Result<bool, EngineError> {
    let path = tables.join(listed.id.to_string());
    let damaged = read_file(&path)?;
    let first = Header::decode_from(&mut &damaged[..]).map_err(translate)?;
    let is_compressed = first.data_length != first.uncompressed_length;
    let compression = if is_compressed { CompressionType::Lz4 } else { CompressionType::None };
    for is_filter_partitioned in [false, true] {
        ignore_missing(fs::remove_file(draft)).map_err(translate_io)?;
        let layout = Layout { file_bytes: u64::MAX, is_filter_partitioned, is_compressed };
        let (mut writer, mut rest) = (layout.writer(draft.to_owned(), listed.id)?, &damaged[..]);
        while begins_with_data_block(rest) {
            let block =
                DataBlock::new(Block::from_reader(&mut rest, compression).map_err(translate)?);
            for item in block.iter() {
                writer.write(item.materialize(block.as_slice())).map_err(translate)?;
            }
        }
        writer.finish().map_err(translate)?;
        let mut rebuilt = read_file(draft)?;
        if copy_creation_time(&damaged, &mut rebuilt).is_some()
            && xxh3_128(&rebuilt) == listed.checksum
        {
            write_synced(draft, &rebuilt)
                .and_then(|()| fs::rename(draft, &path))
                .and_then(|()| fsync_directory(tables))
                .map_err(translate_io)?;
            metrics::counter!("quorate_storage_repaired_files_total").increment(1);
            tracing::warn!("rebuilt {} from its data blocks; check the disk", path.display());
            return Ok(true);
        }
    }
    Ok(false)
}

fn begins_with_data_block(mut bytes: &[u8]) -> bool {
    Header::decode_from(&mut bytes).is_ok_and(|header| header.block_type == BlockType::Data)
}

fn copy_creation_time(damaged: &[u8], rebuilt: &mut [u8]) -> Option<()> {
    let reader = sfa::Reader::from_reader(&mut Cursor::new(&*rebuilt)).ok()?;
    let section = reader.toc().section(b"meta")?;
    let start = section.pos() as usize;
    let block = rebuilt.get_mut(start..)?.get_mut(..section.len() as usize)?;
    let at = block.windows(CREATED_AT.len()).position(|key| key == CREATED_AT)? + CREATED_AT.len();
    let time = at..at + size_of::<u128>();
    block.get_mut(time.clone())?.copy_from_slice(damaged.get(start..)?.get(time)?);
    let mut header = Header::decode_from(&mut &block[..]).ok()?;
    let (encoded, contents) = block.split_at_mut(Header::serialized_len());
    header.checksum = Checksum::from_raw(xxh3_128(contents));
    encoded.copy_from_slice(&header.encode_into_vec());
    Some(())
}
