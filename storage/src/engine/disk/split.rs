//! Splits a file at a key, so that a [merge](super::merge) of one key range has only whole files.

use lsm_tree::{CompressionType, Slice, Table};

use super::output::{Layout, Output};
use super::salvage::in_file;
use super::store::{MARGIN_BYTES, Store};
use super::tree::{Run, file_bytes, first_key, last_key};
use super::{identity, translate};
use crate::engine::EngineError;

/// Splits one file of the runs `ids` that has keys on both sides of one of `bounds`. Returns `false` if
/// there is none. The parts take the file's place in its run.
pub(super) fn split_one(
    store: &Store,
    ids: &[u64],
    bounds: &[&Slice],
) -> Result<bool, EngineError> {
    let tree = store.tree();
    let mut files =
        tree.runs.iter().filter(|run| ids.contains(&run.id)).flat_map(|run| &run.files[..]);
    let is_cut = |file: &&Table| {
        bounds.iter().any(|bound| first_key(file) < &bound[..] && &bound[..] <= last_key(file))
    };
    let Some(file) = files.find(is_cut) else { return Ok(false) };
    store.check_room(file_bytes(file) + MARGIN_BYTES)?;
    let parts = parts_of(store, file, bounds)?;
    let replace =
        |runs: &mut Vec<Run>| runs.iter_mut().for_each(|run| run.replace(file.id(), &parts));
    store.install(false, replace).map(|()| true)
}

fn parts_of(store: &Store, file: &Table, bounds: &[&Slice]) -> Result<Vec<Table>, EngineError> {
    let failed = |error| translate(in_file(file, error));
    identity::verify(file).map_err(translate)?;
    let is_compressed = file.metadata.data_block_compression != CompressionType::None;
    let layout = Layout::new(store, file.metadata.item_count, file_bytes(file));
    let mut output = Output::new(store, Layout { is_compressed, ..layout });
    let mut previous: Option<Slice> = None;
    for entry in file.scan().map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let key = &entry.key.user_key;
        match previous.replace(key.clone()) {
            // A file that fjall wrote may have older entries after a key's newest.
            Some(previous) if previous == *key => continue,
            Some(previous) if bounds.iter().any(|bound| previous < **bound && *bound <= key) => {
                output.end_file()?;
            }
            Some(_) | None => {}
        }
        output.copy(entry)?;
    }
    output.finish()
}
