//! Writes a layer: a set of archive files whose records are sorted by key and timestamp. Only one
//! file is in memory at a time.

use std::ops::Range;

use bytes::Bytes;
use protocol::Timestamp;

use super::bloom::{self, Bloom};
use super::{Extent, FileIndex, Layer, LayerId, LayerKind, Record};
use crate::compaction::Tuning;
use crate::envelope::Objects;
use crate::error::{Error, Result};

/// Writes one layer and uploads its files. Dropping the writer before it has finished deletes the
/// uploaded files.
pub struct LayerWriter<'a> {
    objects: &'a Objects,
    tuning: &'a Tuning,
    layer: Layer,
    file: OpenFile,
    block: Vec<u8>,
    /// The byte range in `block` that holds the most recently written key.
    last_key: Range<usize>,
}

#[derive(Default)]
struct OpenFile {
    bytes: Vec<u8>,
    blocks: Vec<Extent>,
    key_hashes: Vec<u64>,
    raw_bytes: usize,
}

fn put_varint(block: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        block.push(number as u8 | 0x80);
        number >>= 7;
    }
    block.push(number as u8);
}

impl<'a> LayerWriter<'a> {
    pub fn new(
        objects: &'a Objects,
        tuning: &'a Tuning,
        epoch: u64,
        kind: LayerKind,
        (from, to): (Timestamp, Timestamp),
    ) -> LayerWriter<'a> {
        let id = LayerId { epoch, random: uuid::Uuid::new_v4().as_u64_pair().1 };
        let layer = Layer { id, kind, from, to, raw_bytes: 0, files: Vec::new() };
        LayerWriter {
            objects,
            tuning,
            layer,
            file: OpenFile::default(),
            block: Vec::new(),
            last_key: 0..0,
        }
    }

    /// Adds a record to the layer. Records must be pushed in ascending order of key and timestamp.
    /// Returns whether this call uploaded a file.
    pub fn push(&mut self, Record { key, tau, change }: Record<'_>) -> Result<bool> {
        if self.layer.kind != LayerKind::Snapshot {
            self.file.key_hashes.push(bloom::hash(key));
        }
        put_varint(&mut self.block, key.len() as u64);
        self.last_key = self.block.len()..self.block.len() + key.len();
        self.block.extend_from_slice(key);
        put_varint(&mut self.block, tau.0);
        put_varint(&mut self.block, change.len() as u64);
        self.block.extend_from_slice(change);
        if self.block.len() >= self.tuning.block_bytes {
            self.close_block();
        }
        let is_full = self.file.raw_bytes >= self.tuning.file_bytes;
        if is_full {
            self.upload_file()?;
        }
        Ok(is_full)
    }

    fn file_name(&self) -> String {
        self.layer.id.file_name(self.layer.files.len())
    }

    fn close_block(&mut self) {
        let first: Record<'_> = postcard::from_bytes(&self.block).expect("the block has a record");
        let start = self.file.bytes.len() as u64;
        self.objects.seal(&self.file_name(), &self.block, &mut self.file.bytes);
        self.file.blocks.push(Extent {
            first_key: Bytes::copy_from_slice(first.key),
            first_tau: first.tau,
            last_key: Bytes::copy_from_slice(&self.block[self.last_key.clone()]),
            start,
            end: self.file.bytes.len() as u64,
        });
        self.file.raw_bytes += self.block.len();
        self.block.clear();
    }

    fn upload_file(&mut self) -> Result<()> {
        let OpenFile { mut bytes, blocks, mut key_hashes, raw_bytes } =
            std::mem::take(&mut self.file);
        let (Some(first), Some(last)) = (blocks.first().cloned(), blocks.last().cloned()) else {
            return Ok(());
        };
        key_hashes.dedup();
        let (name, index) =
            (self.file_name(), FileIndex { blocks, filter: Bloom::new(&key_hashes) });
        self.objects.seal(&name, &postcard::to_vec(&index).expect("plain data"), &mut bytes);
        let end = bytes.len() as u64;
        if !self.objects.store().create(&name, bytes.into())? {
            // An object with this file's name already exists. Names are unique, so an earlier
            // attempt of this upload should have created the object. Check that the object can be
            // read. If it is missing, report the store as unavailable rather than damaged, because
            // the manifest does not refer to the file yet.
            self.objects.store().read(&name, Some(end - 1..end)).map_err(|error| match error {
                Error::Missing(_) => {
                    Error::Unavailable(format!("the store refuses to create {name}"))
                }
                other => other,
            })?;
        }
        self.layer.files.push(Extent { last_key: last.last_key, start: last.end, end, ..first });
        self.layer.raw_bytes += raw_bytes as u64;
        Ok(())
    }

    pub fn finish(mut self) -> Result<Layer> {
        if !self.block.is_empty() {
            self.close_block();
        }
        self.upload_file()?;
        Ok(Layer { files: std::mem::take(&mut self.layer.files), ..self.layer })
    }
}

impl Drop for LayerWriter<'_> {
    fn drop(&mut self) {
        if !self.layer.files.is_empty() {
            // Delete the files of the unfinished layer. If that fails, the archiver's next sweep
            // for orphaned files deletes them.
            let _ = self.objects.store().delete(self.layer.file_names().collect());
        }
    }
}
