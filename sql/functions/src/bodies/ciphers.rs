//! The raw encryption functions of pgcrypto: `encrypt`, `decrypt` and their forms with an
//! initialization vector.

use aes::cipher::generic_array::GenericArray;
use aes::cipher::{BlockDecrypt, BlockEncrypt, KeyInit};
use aes::{Aes128, Aes192, Aes256};
use blowfish::Blowfish;
use limits::Checked;
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::bodies::arguments::{bytes, invalid_parameter, reserve_length, text};
use crate::context::EvalContext;

const EXTERNAL_ROUTINE_INVOCATION_EXCEPTION: &str = "39000";
const BLOWFISH_KEY_BYTES: usize = 56;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Algorithm {
    Aes,
    Blowfish,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Encrypt,
    Decrypt,
}

/// A cipher as the last argument names it: `algorithm[-mode][/pad:padding]`.
struct Scheme {
    algorithm: Algorithm,
    /// Whether the mode is CBC. The other mode is ECB.
    is_chained: bool,
    is_padded: bool,
}

impl Scheme {
    fn parse(name: &str) -> SqlResult<Scheme> {
        let invalid = |reason: &str| invalid_parameter(format!("Cannot use \"{name}\": {reason}"));
        let lower = name.to_ascii_lowercase();
        let mut parts = lower.split('/');
        let cipher = parts.next().unwrap_or_default();
        let mut padding = "pkcs";
        for option in parts.filter(|option| !option.is_empty()) {
            padding = match option.split_once(':') {
                Some(("pad", value)) => value,
                Some(_) => return Err(invalid("Unknown option")),
                None => return Err(invalid("Badly formatted type")),
            };
        }
        let unknown = || invalid("No such cipher algorithm");
        let (algorithm, mode) = cipher.split_once('-').unwrap_or((cipher, "cbc"));
        let algorithm = match (algorithm, mode) {
            ("aes" | "rijndael", "cbc" | "ecb") => Algorithm::Aes,
            ("bf" | "blowfish", "cbc" | "ecb") => Algorithm::Blowfish,
            ("des" | "3des" | "des3" | "cast5", "cbc" | "ecb") | ("bf" | "blowfish", "cfb") => {
                let message = format!("cipher \"{cipher}\" is not supported");
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                    .hint("Use \"aes\" or \"bf\", in the mode \"cbc\" or \"ecb\"."));
            }
            _ => return Err(unknown()),
        };
        if !matches!(padding, "pkcs" | "none") {
            return Err(unknown());
        }
        Ok(Scheme { algorithm, is_chained: mode == "cbc", is_padded: padding == "pkcs" })
    }

    /// Encrypts or decrypts `data`. Returns `None` if the key, length or padding is invalid.
    /// As in PostgreSQL, a long key is truncated, and an AES key is extended with zeros.
    fn apply(&self, direction: Direction, data: &[u8], key: &[u8], iv: &[u8]) -> Option<Vec<u8>> {
        let input = (direction, data, iv);
        match (self.algorithm, key.len()) {
            (Algorithm::Aes, ..=16) => self.run::<Aes128>(&resized(key, 16), input),
            (Algorithm::Aes, 17..=24) => self.run::<Aes192>(&resized(key, 24), input),
            (Algorithm::Aes, 25..) => self.run::<Aes256>(&resized(key, 32), input),
            // The library needs 4 bytes. Blowfish repeats its key, so a repeated key is equivalent.
            (Algorithm::Blowfish, ..=3) => self.run::<Blowfish>(&key.repeat(4), input),
            (Algorithm::Blowfish, length @ 4..) => {
                self.run::<Blowfish>(&key[..length.min(BLOWFISH_KEY_BYTES)], input)
            }
        }
    }

    fn run<C: KeyInit + BlockEncrypt + BlockDecrypt>(
        &self,
        key: &[u8],
        (direction, data, iv): (Direction, &[u8], &[u8]),
    ) -> Option<Vec<u8>> {
        let (cipher, size) = (C::new_from_slice(key).ok()?, C::block_size());
        let mut result = data.to_vec();
        if self.is_padded && direction == Direction::Encrypt {
            let padding = size - data.len() % size;
            result.resize(data.len() + padding, padding as u8);
        }
        if !result.len().is_multiple_of(size) {
            return None;
        }
        // CBC combines each block with the previous encrypted block.
        let mut previous = resized(iv, size);
        let chain = |block: &mut [u8], previous: &[u8]| {
            if self.is_chained {
                block.iter_mut().zip(previous).for_each(|(byte, mask)| *byte ^= mask);
            }
        };
        for (number, block) in result.chunks_mut(size).enumerate().checked() {
            if direction == Direction::Encrypt {
                chain(block, &previous);
                cipher.encrypt_block(GenericArray::from_mut_slice(block));
                previous.copy_from_slice(block);
            } else {
                cipher.decrypt_block(GenericArray::from_mut_slice(block));
                chain(block, &previous);
                previous.copy_from_slice(&data[number * size..][..size]);
            }
        }
        if self.is_padded && direction == Direction::Decrypt {
            let padding = usize::from(*result.last()?);
            let length =
                result.len().checked_sub(padding).filter(|_| (1..=size).contains(&padding))?;
            if !result.drain(length..).all(|byte| usize::from(byte) == padding) {
                return None;
            }
        }
        Some(result)
    }
}

/// Truncates `bytes` to `length`, or extends them with zeros.
fn resized(bytes: &[u8], length: usize) -> Vec<u8> {
    bytes.iter().copied().chain(std::iter::repeat(0)).take(length).collect()
}

/// The arguments are the data, the key, an optional initialization vector and the cipher's name.
fn call(context: &dyn EvalContext, arguments: &[Datum], direction: Direction) -> SqlResult<Datum> {
    let scheme = Scheme::parse(text(arguments, arguments.len() - 1)?)?;
    let (data, key) = (bytes(arguments, 0)?, bytes(arguments, 1)?);
    let (iv, suffix) =
        if arguments.len() > 3 { (bytes(arguments, 2)?, "_iv") } else { (&[][..], "") };
    reserve_length(context, data.len() + 16)?;
    let result = scheme.apply(direction, data, key, iv).ok_or_else(|| {
        let message = match direction {
            Direction::Encrypt => format!("encrypt{suffix} error: Encryption failed"),
            Direction::Decrypt => format!("decrypt{suffix} error: Decryption failed"),
        };
        SqlError::new(EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, message)
    })?;
    Ok(Datum::Bytea(result.into()))
}

pub(crate) fn encrypt(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    call(context, arguments, Direction::Encrypt)
}

pub(crate) fn decrypt(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    call(context, arguments, Direction::Decrypt)
}

/// The body of the OpenPGP functions. They are declared so that a schema that calls them can be
/// restored.
pub(crate) fn refuse_pgp(_: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
    let message = "the OpenPGP functions of pgcrypto are not supported";
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
        .hint("Use encrypt_iv and decrypt_iv, or encrypt in the application."))
}
