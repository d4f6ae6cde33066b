//! The session key packet, and the string-to-key (S2K) functions that derive a key from a password
//! (RFC 4880, sections 3.7 and 5.3).

use md5::Md5;
use sha1::Sha1;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use types::{SqlError, SqlResult, sqlstate};

use super::options::Options;
use super::{corrupt, failure, random_bytes};
use crate::bodies::binary::pieces;
use crate::bodies::block_cipher::{Algorithm, BlockCipher, Direction, cfb};

const VERSION: u8 = 4;
const SALT_BYTES: usize = 8;
/// The S2K modes.
pub(super) const SIMPLE: u8 = 0;
pub(super) const SALTED: u8 = 1;
pub(super) const ITERATED: u8 = 3;
/// The salt and the password are repeated to about this length, so that few calls hash them.
const HASHED_PIECE_BYTES: usize = 8_192;

pub(super) fn unsupported_cipher() -> SqlError {
    failure("Unsupported cipher algorithm")
}

pub(super) fn unsupported_digest() -> SqlError {
    failure("Unsupported digest algorithm")
}

/// The algorithm and the key length of a cipher's number.
fn cipher_of(number: u8) -> Option<(Algorithm, usize)> {
    match number {
        2 => Some((Algorithm::TripleDes, 24)),
        3 => Some((Algorithm::Cast5, 16)),
        4 => Some((Algorithm::Blowfish, 16)),
        7 => Some((Algorithm::Aes, 16)),
        8 => Some((Algorithm::Aes, 24)),
        9 => Some((Algorithm::Aes, 32)),
        _ => None,
    }
}

/// The number of bytes that an iterated S2K hashes.
pub(super) fn decode_count(code: u8) -> usize {
    (16 + usize::from(code & 15)) << ((code >> 4) + 6)
}

/// Hashes `seed`, repeated to `count` bytes but at least once. A key that is longer than one hash
/// continues with hashes that start with one more zero byte each.
fn stretch<D: Digest>(seed: &[u8], count: usize, key_bytes: usize) -> Vec<u8> {
    let repeated = seed.repeat(count.min(HASHED_PIECE_BYTES).div_ceil(seed.len()).max(1));
    let (mut key, mut zeros) = (Vec::new(), Vec::<u8>::new());
    while key.len() < key_bytes {
        let mut hash = D::new_with_prefix(&zeros);
        let mut left = count.max(seed.len());
        while left > 0 {
            let length = left.min(repeated.len());
            pieces(&repeated[..length]).for_each(|piece| Digest::update(&mut hash, piece));
            left -= length;
        }
        key.extend_from_slice(&hash.finalize());
        zeros.push(0);
    }
    key.truncate(key_bytes);
    key
}

pub(super) struct SessionKey {
    algorithm: Algorithm,
    key: Vec<u8>,
}

impl SessionKey {
    /// Returns a new key, and the body of its packet.
    pub(super) fn create(password: &[u8], options: &Options) -> SqlResult<(SessionKey, Vec<u8>)> {
        let key_cipher = options.key_cipher.filter(|_| options.has_session_key);
        let mut packet =
            vec![VERSION, key_cipher.unwrap_or(options.cipher), options.s2k_mode, options.digest];
        if options.s2k_mode != SIMPLE {
            packet.extend(random_bytes(SALT_BYTES));
        }
        if options.s2k_mode == ITERATED {
            // PostgreSQL's default is from 65,536 to 253,952 bytes.
            packet.push(options.s2k_count.unwrap_or_else(|| 96 + (random_bytes(1)[0] & 31)));
        }
        let derived = SessionKey::read(&packet, password)?;
        if !options.has_session_key {
            return Ok((derived, packet));
        }
        let (algorithm, length) = cipher_of(options.cipher).ok_or_else(unsupported_cipher)?;
        let (key, start) = (random_bytes(length), packet.len());
        packet.push(options.cipher);
        packet.extend_from_slice(&key);
        cfb(&*derived.cipher()?, Direction::Encrypt, &[], &mut packet[start..]);
        Ok((SessionKey { algorithm, key }, packet))
    }

    /// Reads the body of a session key packet. The password must not be empty.
    pub(super) fn read(packet: &[u8], password: &[u8]) -> SqlResult<SessionKey> {
        let &[VERSION, cipher, mode, digest, ref rest @ ..] = packet else { return Err(corrupt()) };
        let mut rest = rest;
        let salt = match mode {
            SIMPLE => &[][..],
            SALTED | ITERATED => rest.split_off(..SALT_BYTES).ok_or_else(corrupt)?,
            _ => return Err(failure("Bad S2K mode")),
        };
        let count = match mode {
            ITERATED => decode_count(*rest.split_off_first().ok_or_else(corrupt)?),
            _ => 0,
        };
        let stretch: fn(&[u8], usize, usize) -> Vec<u8> = match digest {
            1 => stretch::<Md5>,
            2 => stretch::<Sha1>,
            3 => {
                let message = "digest \"ripemd160\" is not supported";
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
            }
            8 => stretch::<Sha256>,
            9 => stretch::<Sha384>,
            10 => stretch::<Sha512>,
            11 => stretch::<Sha224>,
            _ => return Err(unsupported_digest()),
        };
        let (algorithm, length) = cipher_of(cipher).ok_or_else(unsupported_cipher)?;
        let derived =
            SessionKey { algorithm, key: stretch(&[salt, password].concat(), count, length) };
        if rest.is_empty() {
            return Ok(derived);
        }
        let mut key = rest.to_vec();
        cfb(&*derived.cipher()?, Direction::Decrypt, &[], &mut key);
        match cipher_of(key.remove(0)) {
            Some((algorithm, length)) if length == key.len() => Ok(SessionKey { algorithm, key }),
            _ => Err(corrupt()),
        }
    }

    pub(super) fn cipher(&self) -> SqlResult<Box<dyn BlockCipher>> {
        self.algorithm.with_key(&self.key).ok_or_else(unsupported_cipher)
    }
}
