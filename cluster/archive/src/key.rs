//! An archive's master key, and where it comes from.
//!
//! A [`Key`] keeps what it has read, and reads its source again only when that no longer opens an
//! archive. So a running process does not depend on a key service, but follows a rotation.

mod command;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Prk};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::{Error, Result};
use crate::service::monotonic;

const KEY_BYTES: std::ops::RangeInclusive<usize> = 32..=4096;
pub(crate) const SECRET_BYTES: usize = 32;
/// After a key command has failed or printed a wrong key, it is not run again for this long.
const COMMAND_PAUSE: Duration = Duration::from_secs(5);

/// Where a master key comes from. In JSON, a file is just its path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum KeySource {
    File(PathBuf),
    /// A shell command that prints the key.
    Command {
        command: String,
    },
}

impl KeySource {
    pub(crate) fn read(&self) -> Result<Secret> {
        self.read_unless(|_| false)
    }

    /// Fails if `is_refused` holds for a command's output.
    fn read_unless(&self, is_refused: fn(&[u8]) -> bool) -> Result<Secret> {
        let limit = *KEY_BYTES.end() as u64 + 1;
        let (name, bytes) = match self {
            KeySource::File(path) => {
                let name = format!("key file {}", path.display());
                let bytes = read_file(path, limit);
                (name.clone(), bytes.map_err(|error| Error::Invalid(format!("{name}: {error}")))?)
            }
            // The command's text is not shown, because it may contain credentials.
            KeySource::Command { command } => {
                let failed = |reason| Error::Unavailable(format!("the key command {reason}"));
                let bytes = command::output(command, limit, command::TIMEOUT).map_err(failed)?;
                // A pipeline succeeds although its first command has failed.
                if bytes.trim_ascii().is_empty() {
                    return Err(failed("printed nothing".to_owned()));
                }
                if is_refused(&bytes) {
                    return Err(failed("printed an error message, not a key".to_owned()));
                }
                ("the key command's output".to_owned(), bytes)
            }
        };
        Secret::extract(&bytes).ok_or_else(|| {
            Error::Invalid(format!(
                "{name}: expected 32 to 4096 random bytes, as from \"openssl rand -hex 32\""
            ))
        })
    }
}

/// Whether this looks like the body of a failed HTTP request, which `curl` prints with status 0.
fn is_error_message(output: &[u8]) -> bool {
    let text = str::from_utf8(output).unwrap_or_default().trim_start().to_ascii_lowercase();
    let words = ["error", "exception", "\"message\"", "<html"];
    text.starts_with(['{', '<']) && words.iter().any(|word| text.contains(word))
}

fn read_file(path: &Path, limit: u64) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}

pub(crate) fn random<const BYTES: usize>() -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    SystemRandom::new().fill(&mut bytes).expect("the system has random numbers");
    bytes
}

/// A pseudorandom key in the sense of HKDF, from which one AES key for each context is derived.
#[derive(Clone, Copy)]
pub(crate) struct Secret(pub [u8; SECRET_BYTES]);

impl Secret {
    /// HKDF's extraction step. Trailing white space is trimmed first, but never below the minimum
    /// length.
    fn extract(key: &[u8]) -> Option<Secret> {
        let length = key.trim_ascii_end().len().max(*KEY_BYTES.start());
        KEY_BYTES.contains(&key.len()).then(|| {
            let salt = hmac::Key::new(hmac::HMAC_SHA256, b"quorate archive");
            Secret(hmac::sign(&salt, &key[..length]).as_ref().try_into().expect("one hash long"))
        })
    }

    fn cipher(&self, context: &[u8]) -> LessSafeKey {
        let key = Prk::new_less_safe(HKDF_SHA256, &self.0);
        LessSafeKey::new(key.expand(&[context], &AES_256_GCM).expect("a short key").into())
    }

    /// Appends a random nonce, the encrypted `plain`, and the tag to `sealed`.
    pub fn encrypt(&self, context: &[u8], format: u8, mut plain: Vec<u8>, sealed: &mut Vec<u8>) {
        let nonce = random::<NONCE_LEN>();
        sealed.extend_from_slice(&nonce);
        self.cipher(context)
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from([format]),
                &mut plain,
            )
            .expect("a frame is far below the cipher's limit");
        sealed.extend_from_slice(&plain);
    }

    /// Returns `None` if authentication fails.
    pub fn decrypt(&self, context: &[u8], format: u8, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk()?;
        let (nonce, mut plain) = (Nonce::assume_unique_for_key(*nonce), rest.to_vec());
        let opened = self.cipher(context).open_in_place(nonce, Aad::from([format]), &mut plain);
        let length = opened.ok()?.len();
        plain.truncate(length);
        Some(plain)
    }

    /// A hash of the key, stored in the header to distinguish a wrong key from damage.
    pub fn fingerprint(&self, archive: Uuid) -> String {
        let mut derived = [0; 32];
        Prk::new_less_safe(HKDF_SHA256, &self.0)
            .expand(&[archive.as_bytes()], HKDF_SHA256)
            .and_then(|output| output.fill(&mut derived))
            .expect("one hash long");
        format!("{:016x}", xxh3_64(&derived))
    }
}

#[derive(Default)]
struct Known {
    /// The last key that opened an archive.
    secret: Option<Secret>,
    /// When the command last failed or printed a wrong key, and the error if it failed.
    failure: Option<(Duration, Option<Error>)>,
}

/// A master key. Its clones share what they have read.
#[derive(Clone)]
pub struct Key {
    source: Option<KeySource>,
    known: Arc<Mutex<Known>>,
}

impl Key {
    /// A key with these bytes. Returns `None` if their number is outside `KEY_BYTES`.
    pub fn new(bytes: &[u8]) -> Option<Key> {
        Secret::extract(bytes).map(Key::fixed)
    }

    pub(crate) fn fixed(secret: Secret) -> Key {
        let known = Known { secret: Some(secret), failure: None };
        Key { source: None, known: Arc::new(Mutex::new(known)) }
    }

    /// A key that is read when it is first needed.
    pub fn of(source: &KeySource) -> Key {
        Key { source: Some(source.clone()), known: Arc::default() }
    }

    /// Fails unless the source gives a valid key now.
    pub fn check(&self) -> Result<()> {
        self.read().map(drop)
    }

    /// The key that the source gives now. Anything new is encrypted with this one, because a key
    /// that was read earlier may no longer exist anywhere else.
    pub(crate) fn read(&self) -> Result<Secret> {
        match &self.source {
            Some(source) => source.read_unless(is_error_message),
            None => Ok(self.known.lock().secret.expect("a key without a source has its bytes")),
        }
    }

    /// Calls `open` with the known key and, if that gives `None`, with the one that the source gives
    /// now.
    pub(crate) fn open<T>(&self, open: impl Fn(Secret) -> Option<T>) -> Result<Option<T>> {
        let mut known = self.known.lock();
        let opened = known.secret.and_then(&open);
        let (None, Some(source)) = (&opened, &self.source) else { return Ok(opened) };
        if let Some((at, error)) = &known.failure
            && monotonic() < *at + COMMAND_PAUSE
        {
            return error.clone().map_or(Ok(None), Err);
        }
        let read = source.read();
        let opened = read.clone().map(open);
        if let Ok(Some(_)) = opened {
            known.secret = read.ok();
        } else if let KeySource::Command { .. } = source {
            known.failure = Some((monotonic(), read.err()));
        }
        opened
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_message_of_a_key_service_does_not_become_a_new_key() {
        for (printed, is_key) in [
            (r#"{"errors":["permission denied for this token"]}"#, false),
            ("<html><body>503 Service Unavailable</body></html>", false),
            (r#"{"key":"0123456789abcdef0123456789abcdef"}"#, true),
        ] {
            let source = KeySource::Command { command: format!("echo '{printed}'") };
            assert_eq!(Key::of(&source).read().is_ok(), is_key, "{printed}");
            assert!(source.read().is_ok(), "an existing archive may have this key");
        }
    }
}
