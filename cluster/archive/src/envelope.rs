//! The archive's header, and the frames that all other objects consist of.
//!
//! ```text
//! frame   XXH3-64 of the rest (8) │ format (1) │ body
//! body    length (4) │ LZ4 block
//!         or those bytes encrypted with AES-256-GCM: nonce (12) │ ciphertext │ tag (16)
//!         or in format 3: the generation of the key ring (4) │ the encrypted bytes
//! ```
//!
//! Checksum and encryption key depend on the archive's id, the object's name and the frame's
//! offset, so a frame is valid in one place only.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::error::{Error, Result};
use crate::key::{Key, Secret};
use crate::key_ring::KeyRing;
use crate::store::Store;

/// The name of the archive's header object, which is stored as plain text.
pub const HEADER: &str = "archive.json";
/// The object name of a second copy of the archive's header. The copy exists because no other
/// object of the archive can be decoded without the header.
pub const HEADER_COPY: &str = "archive-copy.json";
/// The first version of the archive format. The archive's header uses this version. So does every
/// stored frame of data, unless the frame needs a feature of a later version.
pub const FIRST_FORMAT: u8 = 1;
/// The archive format version in which a stream position also records each journal's *head*, which
/// is its last commit timestamp. Stream positions are stored in manifest edits and checkpoints.
pub const FORMAT_WITH_HEADS: u8 = 2;
/// The archive format version with a key ring. A frame of this format names the generation of the
/// secret that encrypts it, and its contents are as in [`FORMAT_WITH_HEADS`].
pub const FORMAT_WITH_KEY_RING: u8 = 3;

#[derive(Serialize, Deserialize)]
struct Header {
    format: u8,
    archive_id: Uuid,
    cluster_id: Uuid,
    key_fingerprint: Option<String>,
    checksum: String,
}

impl Header {
    fn expected_checksum(&self) -> String {
        let Header { format, archive_id, cluster_id, key_fingerprint, .. } = self;
        let key = key_fingerprint.as_deref().unwrap_or_default();
        format!("{:016x}", xxh3_64(format!("{format} {archive_id} {cluster_id} {key}").as_bytes()))
    }

    fn read(store: &dyn Store) -> Result<Header> {
        match Header::read_from(store, HEADER) {
            Err(error) if !matches!(error, Error::Unavailable(_)) => {
                Header::read_from(store, HEADER_COPY).map_err(|_| error)
            }
            read => read,
        }
    }

    fn read_from(store: &dyn Store, name: &str) -> Result<Header> {
        let header: Header = serde_json::from_slice(&store.read(name, None)?)
            .map_err(|error| Error::damaged(name, error))?;
        check_format(header.format, FIRST_FORMAT)?;
        if header.checksum != header.expected_checksum() {
            return Err(Error::damaged(name, "checksum mismatch"));
        }
        Ok(header)
    }
}

pub fn check_format(format: u8, newest: u8) -> Result<()> {
    if format > newest {
        return Err(Error::Incompatible(format!(
            "the archive has format {format}, but this binary reads up to {newest}; use a newer Quorate"
        )));
    }
    Ok(())
}

/// Reads and writes an archive's objects. It combines the object store with the archive's header
/// and key, which are needed to checksum, encrypt and decrypt the objects' contents.
pub struct Objects {
    store: Arc<dyn Store>,
    header: Header,
    key_ring: Option<KeyRing>,
}

/// A frame with a valid checksum.
struct Frame<'a> {
    format: u8,
    /// `None` if the archive is not encrypted.
    secret: Option<Secret>,
    body: &'a [u8],
}

impl Objects {
    /// Writes the archive's header, unless the store already has one.
    pub fn initialize(store: &dyn Store, key: Option<&Key>, cluster_id: Uuid) -> Result<()> {
        let archive_id = Uuid::new_v4();
        let key_fingerprint =
            key.map(Key::read).transpose()?.map(|key| key.fingerprint(archive_id));
        let mut header = Header {
            format: FIRST_FORMAT,
            archive_id,
            cluster_id,
            key_fingerprint,
            checksum: String::new(),
        };
        header.checksum = header.expected_checksum();
        let create =
            || store.create(HEADER, serde_json::to_vec_pretty(&header).expect("plain data").into());
        create()?;
        if create()? {
            store.delete(vec![HEADER.to_owned()])?;
            return Err(Error::Invalid(format!(
                "{store} does not support conditional writes (If-None-Match)"
            )));
        }
        Ok(())
    }

    /// Reads and checks the archive's header. If `owner` is given, fails unless the archive belongs
    /// to that cluster.
    pub fn open(store: Arc<dyn Store>, key: Option<Key>, owner: Option<Uuid>) -> Result<Objects> {
        let header = Header::read(&*store)?;
        if owner.is_some_and(|owner| owner != header.cluster_id) {
            return Err(Error::Incompatible(format!(
                "the archive at {store} belongs to another cluster ({}); every cluster, also a restored one or a clone, \
                 needs its own --archive",
                header.cluster_id
            )));
        }
        let refused = |problem| Err(Error::Invalid(format!("the archive at {store} {problem}")));
        let key_ring = match (&header.key_fingerprint, key) {
            (None, None) => None,
            (Some(fingerprint), Some(key)) => {
                Some(KeyRing::open(store.clone(), header.archive_id, fingerprint, key)?)
            }
            (None, Some(_)) => return refused("is not encrypted, but a key was given"),
            (Some(_), None) => {
                return refused(
                    "is encrypted; give its key with --archive-key-file or --archive-key-command",
                );
            }
        };
        Ok(Objects { store, header, key_ring })
    }

    /// Fails if the archive was removed or replaced since it was opened.
    pub fn check_identity(&self) -> Result<()> {
        match Header::read(self.store()) {
            Ok(header) if header.archive_id == self.header.archive_id => Ok(()),
            Ok(_) | Err(Error::Missing(_)) => Err(Error::NoArchive(self.store.to_string())),
            Err(error) => Err(error),
        }
    }

    /// Verifies the header, and its copy if there is one.
    pub fn check_header(&self) -> Result<()> {
        Header::read_from(self.store(), HEADER)?;
        match Header::read_from(self.store(), HEADER_COPY) {
            Err(Error::Missing(_)) => Ok(()),
            read => read.map(drop),
        }
    }

    /// Rewrites the header or its copy if one is damaged or missing and the other is intact.
    /// Returns the damage that was repaired, if any.
    pub fn repair_header(&self) -> Result<Option<Error>> {
        let mut repaired = None;
        for name in [HEADER, HEADER_COPY] {
            let error = match Header::read_from(self.store(), name) {
                Ok(_) => continue,
                Err(error) if error.is_damage() => error,
                Err(error) => return Err(error),
            };
            self.check_identity()?;
            let is_missing = matches!(error, Error::Missing(_));
            if !is_missing {
                self.store.delete(vec![name.to_owned()])?;
            }
            let text = serde_json::to_vec_pretty(&self.header).expect("plain data");
            self.store.create(name, text.into())?;
            // Do not report a missing `HEADER_COPY` as damage. It may never have existed, because
            // this function is also the one that creates it.
            if name == HEADER || !is_missing {
                repaired = Some(error);
            }
        }
        Ok(repaired)
    }

    pub fn store(&self) -> &dyn Store {
        &*self.store
    }

    pub fn cluster_id(&self) -> Uuid {
        self.header.cluster_id
    }

    /// `None` if the archive is not encrypted.
    pub fn key_ring(&self) -> Option<&KeyRing> {
        self.key_ring.as_ref()
    }

    fn context(&self, name: &str, offset: u64) -> Vec<u8> {
        [&self.header.archive_id.as_bytes()[..], &offset.to_le_bytes(), name.as_bytes()].concat()
    }

    /// Encodes `plain` as a frame (compressed, encrypted if there is a key, and checksummed), and
    /// appends it to `object`, the contents of the archive object `name`.
    pub fn seal(&self, name: &str, plain: &[u8], object: &mut Vec<u8>) {
        self.seal_as(FIRST_FORMAT, name, plain, object);
    }

    fn seal_as(&self, format: u8, name: &str, plain: &[u8], object: &mut Vec<u8>) {
        let context = self.context(name, object.len() as u64);
        let body = lz4_flex::block::compress_prepend_size(plain);
        let mut rest = vec![format];
        match self.key_ring.as_ref().map(KeyRing::current) {
            None => rest.extend_from_slice(&body),
            Some(generation) => {
                if generation.number > 0 {
                    rest[0] = FORMAT_WITH_KEY_RING;
                    rest.extend_from_slice(&generation.number.to_le_bytes());
                }
                generation.newest_secret().encrypt(&context, rest[0], body, &mut rest);
            }
        }
        object.extend_from_slice(&xxh3_64_with_seed(&rest, xxh3_64(&context)).to_le_bytes());
        object.extend_from_slice(&rest);
    }

    /// Verifies the checksum of a frame (one checksummed unit of an archive object), and that the
    /// key ring has its secret.
    pub fn check(&self, name: &str, offset: u64, frame: &[u8]) -> Result<()> {
        self.parse(name, offset, frame).map(drop)
    }

    fn parse<'a>(&self, name: &str, offset: u64, frame: &'a [u8]) -> Result<Frame<'a>> {
        let Some((checksum, rest @ [format, body @ ..])) = frame.split_first_chunk() else {
            return Err(Error::damaged(name, "truncated"));
        };
        if u64::from_le_bytes(*checksum)
            != xxh3_64_with_seed(rest, xxh3_64(&self.context(name, offset)))
        {
            return Err(Error::damaged(name, format!("checksum mismatch at byte {offset}")));
        }
        check_format(*format, FORMAT_WITH_KEY_RING)?;
        let (generation, body) = match body.split_first_chunk() {
            Some((number, body)) if *format == FORMAT_WITH_KEY_RING => {
                (u32::from_le_bytes(*number), body)
            }
            _ => (0, body),
        };
        let secret = self.key_ring.as_ref().map(|ring| ring.secret(generation)).transpose()?;
        Ok(Frame { format: *format, secret, body })
    }

    pub fn unseal(&self, name: &str, offset: u64, frame: &[u8]) -> Result<Vec<u8>> {
        let Frame { format, secret, body } = self.parse(name, offset, frame)?;
        let decrypt = |secret: Secret| {
            let plain = secret.decrypt(&self.context(name, offset), format, body);
            plain.ok_or_else(|| Error::damaged(name, "authentication failed"))
        };
        let plain = secret.map(decrypt).transpose()?;
        lz4_flex::block::decompress_size_prepended(plain.as_deref().unwrap_or(body))
            .map_err(|error| Error::damaged(name, error))
    }

    /// Stores `value` as an object that consists of one frame. Returns `false` if the name is
    /// taken.
    pub fn create(&self, name: &str, format: u8, value: &impl Serialize) -> Result<bool> {
        let mut object = Vec::new();
        self.seal_as(format, name, &postcard::to_vec(value).expect("plain data"), &mut object);
        self.store.create(name, object.into())
    }

    /// Reads an object that consists of one frame, and returns the frame's contents.
    pub fn read(&self, name: &str) -> Result<Vec<u8>> {
        self.unseal(name, 0, &self.store.read(name, None)?)
    }
}
