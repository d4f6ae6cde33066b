//! The key ring of an encrypted archive: the secrets of its frames, wrapped with the master key.
//!
//! ```text
//! keys/N, keys/N-copy   XXH3-64 of the rest (8) │ format (1) │ a list of one or two wrappings
//! wrapping              secrets 0 to N, encrypted with a master key; the newest key is last
//! ```
//!
//! N is the ring's *generation*. Each generation adds a random secret, which encrypts new frames.
//! Generation 0 is not stored: its secret is the archive's first master key.
//!
//! # Rules
//!
//! 1. Only the highest stored generation counts. Creating its object is the atomic step of a change.
//! 2. A generation is deleted only after the next one has both of its objects.
//! 3. A writer uses a generation only after it has listed and read it. A stalled writer can create
//!    a deleted generation again, with another secret, but its listing then shows a higher one.
//! 4. A frame whose secret is unavailable is not damaged, so nothing is repaired or given up.
//!
//! # A worked example, with a crash
//!
//! Generation 2 is wrapped with keys A and B. A command retires A: it creates `keys/3` for B alone,
//! and crashes. A is refused from now on. The archiver still writes with secret 2, which the ring
//! has. Its next scrubbing round, or the repeated command, finds generation 3, copies it, and
//! deletes generation 2.
//!
//! # Alternatives
//!
//! | alternative | problem |
//! | --- | --- |
//! | wrapping one fixed secret again | in an archive of format 1 that secret is the old key, which would then open all later data too |
//! | encrypting all objects again | it moves the whole archive, changes what clones are reading, and does not recall a copy |
//! | an option for the previous key, and a rotation at startup | the first node to restart would lock out the others |

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::envelope::{FORMAT_WITH_KEY_RING, check_format};
use crate::error::{Error, Result};
use crate::key::{Key, SECRET_BYTES, Secret, random};
use crate::manifest::separate_damage;
use crate::store::Store;

const FOLDER: &str = "keys";
/// How often a read or a change is attempted while other processes change the ring.
const ATTEMPTS: usize = 10;

fn names(generation: u32) -> [String; 2] {
    ["", "-copy"].map(|suffix| format!("{FOLDER}/{generation:010}{suffix}"))
}

/// The generation in an object's name, which may be that of an interrupted upload.
fn generation_in(name: &str) -> Option<u32> {
    name.split_once('/')?.1.get(..10)?.parse().ok()
}

fn highest_stored(store: &dyn Store) -> Result<u32> {
    let complete = |(name, _): &(String, u64)| {
        generation_in(name).filter(|generation| names(*generation).contains(name))
    };
    Ok(store.list(FOLDER)?.iter().filter_map(complete).max().unwrap_or(0))
}

fn context(archive: Uuid, generation: u32) -> Vec<u8> {
    [&archive.as_bytes()[..], &generation.to_le_bytes(), FOLDER.as_bytes()].concat()
}

fn undecryptable(store: &dyn Store, cause: &str) -> Error {
    Error::Invalid(format!("the archive at {store} cannot be decrypted: {cause}"))
}

/// The contents of one object of the ring.
#[derive(Default)]
struct Stored {
    bytes: Bytes,
    wrappings: Vec<Vec<u8>>,
}

impl Stored {
    fn encode(context: &[u8], secrets: &[u8], keys: &[Secret]) -> Bytes {
        let wrap = |key: &Secret| {
            let mut wrapping = Vec::new();
            key.encrypt(context, FORMAT_WITH_KEY_RING, secrets.to_vec(), &mut wrapping);
            wrapping
        };
        let wrappings: Vec<Vec<u8>> = keys.iter().map(wrap).collect();
        let rest = postcard::to_vec(&(FORMAT_WITH_KEY_RING, wrappings)).expect("plain data");
        [&xxh3_64_with_seed(&rest, xxh3_64(context)).to_le_bytes()[..], &rest].concat().into()
    }

    fn read(store: &dyn Store, name: &str, context: &[u8]) -> Result<Stored> {
        let bytes = store.read(name, None)?;
        let Some((checksum, rest @ [format, body @ ..])) = bytes.split_first_chunk() else {
            return Err(Error::damaged(name, "truncated"));
        };
        if u64::from_le_bytes(*checksum) != xxh3_64_with_seed(rest, xxh3_64(context)) {
            return Err(Error::damaged(name, "checksum mismatch"));
        }
        check_format(*format, FORMAT_WITH_KEY_RING)?;
        let wrappings = postcard::from_bytes(body)
            .map_err(|error| Error::damaged(name, format!("{error:?}")))?;
        Ok(Stored { bytes, wrappings })
    }

    /// The position of the wrapping that `key` opens, and the secrets in it.
    fn unwrap_with(&self, key: Secret, context: &[u8]) -> Option<(usize, Vec<u8>)> {
        let mut wrappings = self.wrappings.iter().enumerate();
        wrappings.find_map(|(at, one)| Some((at, key.decrypt(context, FORMAT_WITH_KEY_RING, one)?)))
    }
}

/// One generation of the ring, opened.
pub struct Generation {
    pub number: u32,
    /// The concatenated secrets of the generations up to this one.
    secrets: Vec<u8>,
    /// The master key that opened it.
    key: Secret,
    /// Whether a newer master key than `key` has been added.
    is_key_old: bool,
    stored: Stored,
}

impl Generation {
    fn secret(&self, generation: u32) -> Option<Secret> {
        self.secrets.as_chunks::<SECRET_BYTES>().0.get(generation as usize).copied().map(Secret)
    }

    pub fn newest_secret(&self) -> Secret {
        self.secret(self.number).expect("a generation has its own secret")
    }

    pub fn has_two_keys(&self) -> bool {
        self.stored.wrappings.len() > 1
    }

    /// Fails if it was opened with the older of two keys.
    pub fn check_newest_key(&self) -> Result<()> {
        let refusal = "this is the archive's old key; switch to the key that was added last";
        if self.is_key_old { Err(Error::Invalid(refusal.to_owned())) } else { Ok(()) }
    }

    /// Reads the highest stored generation, if it is above `known`.
    fn read(store: &dyn Store, archive: Uuid, key: &Key, known: u32) -> Result<Option<Generation>> {
        for _ in 0..ATTEMPTS {
            let number = highest_stored(store)?;
            if number <= known {
                return Ok(None);
            }
            let ([first, copy], context) = (names(number), context(archive, number));
            let read = |name| separate_damage(Stored::read(store, name, &context));
            let found = match read(&first)? {
                Err(error) => read(&copy)?.map_err(|_| error),
                found => found,
            };
            let stored = match found {
                Err(_) if highest_stored(store)? != number => continue,
                found => found?,
            };
            let opened = key.open(|key| Some((key, stored.unwrap_with(key, &context)?)))?;
            let (key, (position, secrets)) =
                opened.ok_or_else(|| undecryptable(store, "wrong key"))?;
            if secrets.len() != (number as usize + 1) * SECRET_BYTES {
                return Err(Error::damaged(&first, "wrong number of secrets"));
            }
            let is_key_old = position + 1 < stored.wrappings.len();
            return Ok(Some(Generation { number, secrets, key, is_key_old, stored }));
        }
        Err(contended())
    }
}

fn contended() -> Error {
    Error::Unavailable("the key ring keeps changing".to_owned())
}

pub struct KeyRing {
    store: Arc<dyn Store>,
    archive: Uuid,
    key: Key,
    /// The highest generation that this process has read.
    current: Mutex<Arc<Generation>>,
}

impl KeyRing {
    /// `fingerprint` is that of the archive's first master key.
    pub fn open(
        store: Arc<dyn Store>,
        archive: Uuid,
        fingerprint: &str,
        key: Key,
    ) -> Result<KeyRing> {
        let current = match Generation::read(&*store, archive, &key, 0)? {
            Some(generation) => generation,
            None => {
                let first =
                    key.open(|key| (key.fingerprint(archive) == fingerprint).then_some(key));
                let cause = "wrong key, or it was rotated and keys/ is missing";
                let key = first?.ok_or_else(|| undecryptable(&*store, cause))?;
                let (secrets, stored) = (key.0.to_vec(), Stored::default());
                Generation { number: 0, secrets, key, is_key_old: false, stored }
            }
        };
        Ok(KeyRing { store, archive, key, current: Mutex::new(Arc::new(current)) })
    }

    /// Does not block.
    pub fn current(&self) -> Arc<Generation> {
        self.current.lock().clone()
    }

    fn refresh(&self) -> Result<Arc<Generation>> {
        let read = Generation::read(&*self.store, self.archive, &self.key, self.current().number)?;
        let mut current = self.current.lock();
        if let Some(newer) = read.filter(|read| read.number > current.number) {
            *current = Arc::new(newer);
        }
        Ok(current.clone())
    }

    /// The secret of a frame. A frame of a later generation is how a process learns of a rotation.
    pub fn secret(&self, generation: u32) -> Result<Secret> {
        if let Some(secret) = self.current().secret(generation) {
            return Ok(secret);
        }
        let found = separate_damage(self.refresh())?.ok().and_then(|ring| ring.secret(generation));
        found.ok_or_else(|| {
            let ([name, _], store) = (names(generation), &self.store);
            Error::Incompatible(format!(
                "the archive at {store} cannot be decrypted: its key ring ({name} or later) is missing or damaged"
            ))
        })
    }

    /// Creates generations until `next_keys` is satisfied with the current one, and returns `None`.
    /// Otherwise it returns the master keys of the next generation.
    fn change(&self, next_keys: impl Fn(&Generation) -> Result<Option<Vec<Secret>>>) -> Result<()> {
        for _ in 0..ATTEMPTS {
            let current = self.refresh()?;
            let Some(keys) = next_keys(&current)? else { return self.repair().map(drop) };
            let number = current.number + 1;
            let secrets = [&current.secrets[..], &random::<SECRET_BYTES>()].concat();
            let bytes = Stored::encode(&context(self.archive, number), &secrets, &keys);
            self.store.create(&names(number)[0], bytes)?;
        }
        Err(contended())
    }

    /// Stores the first generation, so that the master key itself encrypts no more frames.
    pub fn start(&self) -> Result<()> {
        if self.current().number > 0 {
            return Ok(());
        }
        self.change(|current| Ok((current.number == 0).then(|| vec![current.key])))
    }

    /// Makes `new` open the archive too. It replaces another key that was added before.
    pub fn add(&self, new: Secret) -> Result<()> {
        self.change(|current| {
            let found = current.stored.unwrap_with(new, &context(self.archive, current.number));
            let refusal = match found {
                Some((1, _)) => return Ok(None),
                _ if found.is_some() || new.0 == current.key.0 => {
                    "the new key is the same as the old one"
                }
                _ if current.has_two_keys() && !current.is_key_old => {
                    "the archive has two keys already; run quorate backup retire-key first"
                }
                _ => return Ok(Some(vec![current.key, new])),
            };
            Err(Error::Invalid(refusal.to_owned()))
        })
    }

    /// Leaves only the newer of two keys, which must be the one that opened the ring.
    pub fn retire(&self) -> Result<()> {
        self.change(|current| {
            current.check_newest_key()?;
            Ok(current.has_two_keys().then(|| vec![current.key]))
        })
    }

    /// The names and errors of the generation's unreadable objects.
    fn unreadable(&self, generation: u32) -> Result<Vec<(String, Error)>> {
        let (context, mut found) = (context(self.archive, generation), Vec::new());
        for name in names(generation).into_iter().filter(|_| generation > 0) {
            let read = separate_damage(Stored::read(&*self.store, &name, &context))?;
            found.extend(read.err().map(|error| (name, error)));
        }
        Ok(found)
    }

    /// Verifies both objects of the ring.
    pub fn check(&self) -> Result<()> {
        let generation = self.refresh()?.number;
        first_damage(generation, self.unreadable(generation)?).map_or(Ok(()), Err)
    }

    /// Writes the objects of the current generation if they are missing or damaged, and deletes
    /// earlier generations. Returns the damage that was repaired, if any.
    pub fn repair(&self) -> Result<Option<Error>> {
        let current = self.refresh()?;
        let unreadable = self.unreadable(current.number)?;
        if !unreadable.is_empty() && highest_stored(&*self.store)? > current.number {
            return Ok(None);
        }
        for (name, error) in &unreadable {
            if !matches!(error, Error::Missing(_)) {
                self.store.delete(vec![name.clone()])?;
            }
            self.store.create(name, current.stored.bytes.clone())?;
        }
        let mut earlier: Vec<String> =
            self.store.list(FOLDER)?.into_iter().map(|(name, _)| name).collect();
        earlier.retain(|name| generation_in(name).is_some_and(|other| other < current.number));
        if !earlier.is_empty() {
            self.store.delete(earlier)?;
        }
        Ok(first_damage(current.number, unreadable))
    }
}

/// A missing copy is not damage, because it may not have been written yet.
fn first_damage(generation: u32, unreadable: Vec<(String, Error)>) -> Option<Error> {
    let [_, copy] = names(generation);
    let mut errors = unreadable.into_iter().map(|(_, error)| error);
    errors.find(|error| *error != Error::Missing(copy.clone()))
}
