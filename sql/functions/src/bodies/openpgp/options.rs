//! The last argument of the OpenPGP functions, such as `cipher-algo=aes256, compress-algo=1`.

use limits::Checked;
use types::{SqlError, SqlResult, sqlstate};

use super::illegal_argument;
use super::keys::{ITERATED, SALTED, SIMPLE, decode_count, unsupported_cipher, unsupported_digest};

/// Algorithms are given by their numbers in RFC 4880.
pub(super) struct Options {
    pub cipher: u8,
    /// Whether the data has a random key of its own, which is encrypted with `key_cipher`.
    pub has_session_key: bool,
    pub key_cipher: Option<u8>,
    pub digest: u8,
    pub s2k_mode: u8,
    /// Encoded as in the packet.
    pub s2k_count: Option<u8>,
    pub compression: u8,
    pub compression_level: u8,
    /// Whether the encrypted data ends with its hash.
    pub is_protected: bool,
    pub converts_line_ends: bool,
    pub is_unicode: bool,
}

fn cipher(name: &str) -> SqlResult<u8> {
    match name {
        "3des" => Ok(2),
        "cast5" => Ok(3),
        "bf" | "blowfish" => Ok(4),
        "aes" | "aes128" => Ok(7),
        "aes192" => Ok(8),
        "aes256" => Ok(9),
        _ => Err(unsupported_cipher()),
    }
}

fn digest(name: &str) -> SqlResult<u8> {
    match name {
        "md5" => Ok(1),
        "sha1" | "sha-1" => Ok(2),
        "ripemd160" => Ok(3),
        "sha256" => Ok(8),
        "sha384" => Ok(9),
        "sha512" => Ok(10),
        _ => Err(unsupported_digest()),
    }
}

/// The number that starts `value`. As in PostgreSQL, a value that starts with no number is 0.
fn leading_number(value: &str) -> i64 {
    let sign = usize::from(value.starts_with(['-', '+']));
    match value.bytes().skip(sign).take_while(u8::is_ascii_digit).count() {
        0 => 0,
        digits => value[..sign + digits].parse().unwrap_or(i64::MAX),
    }
}

impl Options {
    pub(super) fn parse(text: &str) -> SqlResult<Options> {
        let mut options = Options {
            cipher: cipher("aes128")?,
            has_session_key: false,
            key_cipher: None,
            digest: digest("sha1")?,
            s2k_mode: ITERATED,
            s2k_count: None,
            compression: 0,
            compression_level: 6,
            is_protected: true,
            converts_line_ends: false,
            is_unicode: false,
        };
        for option in text.to_ascii_lowercase().split_terminator(',').checked() {
            let (name, value) = option.split_once('=').ok_or_else(illegal_argument)?;
            let value = value.trim_ascii();
            if value.is_empty() || value.contains([' ', '\t', '\n', '=']) {
                return Err(illegal_argument());
            }
            options.set(name.trim_ascii(), value)?;
        }
        Ok(options)
    }

    fn set(&mut self, name: &str, value: &str) -> SqlResult<()> {
        let number = leading_number(value);
        match (name, u8::try_from(number)) {
            ("cipher-algo", _) => self.cipher = cipher(value)?,
            ("sess-key", _) => self.has_session_key = number != 0,
            ("s2k-cipher-algo", _) => self.key_cipher = Some(cipher(value)?),
            ("s2k-digest-algo", _) => self.digest = digest(value)?,
            ("s2k-mode", Ok(mode @ (SIMPLE | SALTED | ITERATED))) => self.s2k_mode = mode,
            ("s2k-count", _) if self.s2k_mode == ITERATED && number >= 1_024 => {
                let code = (0..=u8::MAX).find(|code| decode_count(*code) as i64 >= number);
                self.s2k_count = Some(code.ok_or_else(illegal_argument)?);
            }
            ("compress-algo", Ok(algorithm @ 0..=3)) => self.compression = algorithm,
            ("compress-level", Ok(level @ 0..=9)) => self.compression_level = level,
            ("disable-mdc", _) => self.is_protected = number == 0,
            ("convert-crlf", _) => self.converts_line_ends = number != 0,
            ("unicode-mode", _) => self.is_unicode = number != 0,
            _ if name == "debug" || name.starts_with("expect-") => {
                let message = "the debugging options of pgcrypto are not supported";
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
            }
            _ => return Err(illegal_argument()),
        }
        Ok(())
    }
}
