//! The raw encryption functions of pgcrypto: `encrypt`, `decrypt` and their forms with an
//! initialization vector.

use limits::Checked;
use types::{Datum, SqlError, SqlResult};

use crate::bodies::arguments::{bytes, invalid_parameter, reserve_length, text};
use crate::bodies::block_cipher::{Algorithm, Direction, cfb, resized};
use crate::context::EvalContext;

pub(crate) const EXTERNAL_ROUTINE_INVOCATION_EXCEPTION: &str = "39000";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Cbc,
    Cfb,
    Ecb,
}

/// A cipher as the last argument names it: `algorithm[-mode][/pad:padding]`.
struct Scheme {
    algorithm: Algorithm,
    mode: Mode,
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
            limits::check();
            padding = match option.split_once(':') {
                Some(("pad", value)) => value,
                Some(_) => return Err(invalid("Unknown option")),
                None => return Err(invalid("Badly formatted type")),
            };
        }
        let unknown = || invalid("No such cipher algorithm");
        let (algorithm, mode) = cipher.split_once('-').unwrap_or((cipher, "cbc"));
        let (algorithm, mode) = match (algorithm, mode) {
            ("aes" | "rijndael", "cbc") => (Algorithm::Aes, Mode::Cbc),
            ("aes" | "rijndael", "ecb") => (Algorithm::Aes, Mode::Ecb),
            ("bf" | "blowfish", "cbc") => (Algorithm::Blowfish, Mode::Cbc),
            ("bf" | "blowfish", "cfb") => (Algorithm::Blowfish, Mode::Cfb),
            ("bf" | "blowfish", "ecb") => (Algorithm::Blowfish, Mode::Ecb),
            ("cast5", "cbc") => (Algorithm::Cast5, Mode::Cbc),
            ("cast5", "ecb") => (Algorithm::Cast5, Mode::Ecb),
            ("des", "cbc") => (Algorithm::Des, Mode::Cbc),
            ("des", "ecb") => (Algorithm::Des, Mode::Ecb),
            ("3des" | "des3", "cbc") => (Algorithm::TripleDes, Mode::Cbc),
            ("3des" | "des3", "ecb") => (Algorithm::TripleDes, Mode::Ecb),
            _ => return Err(unknown()),
        };
        if !matches!(padding, "pkcs" | "none") {
            return Err(unknown());
        }
        Ok(Scheme { algorithm, mode, is_padded: padding == "pkcs" })
    }

    /// Encrypts or decrypts `data`. Returns `None` if the key, length or padding is invalid.
    fn apply(&self, direction: Direction, data: &[u8], key: &[u8], iv: &[u8]) -> Option<Vec<u8>> {
        let cipher = self.algorithm.with_key(key)?;
        let size = cipher.block_bytes();
        let mut result = data.to_vec();
        if self.mode == Mode::Cfb {
            cfb(&*cipher, direction, iv, &mut result);
            return Some(result);
        }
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
            if self.mode == Mode::Cbc {
                block.iter_mut().zip(previous).for_each(|(byte, mask)| *byte ^= mask);
            }
        };
        for (number, block) in result.chunks_mut(size).enumerate().checked() {
            if direction == Direction::Encrypt {
                chain(block, &previous);
                cipher.apply(direction, block);
                previous.copy_from_slice(block);
            } else {
                cipher.apply(direction, block);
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
