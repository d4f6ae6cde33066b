//! Client encodings: conversion between UTF-8, in which all text is stored, and PostgreSQL's other
//! character sets.
//!
//! The mappings are those of `encoding_rs`, which follows the WHATWG standard. That standard treats
//! LATIN1 and LATIN5 as Windows code pages, and maps the unassigned bytes of code pages to control
//! characters. This module does neither.

use std::borrow::Cow;
use std::sync::OnceLock;

use encoding_rs::{self as whatwg, DecoderResult, Encoding};

use crate::{SqlError, SqlResult, sqlstate};

#[derive(Clone, Copy)]
enum Codec {
    /// No conversion; input must be valid UTF-8.
    Identity,
    /// One byte per character, with control characters at 0x80 to 0x9F.
    Iso(&'static Encoding),
    /// One byte per character.
    CodePage(&'static Encoding),
    MultiByte(&'static Encoding),
    Unsupported,
}

use Codec::{CodePage, Identity, Iso, MultiByte, Unsupported};

const COUNT: usize = 42;

/// Each encoding's name, aliases, maximum bytes per character, and codec. The index is PostgreSQL's
/// encoding id.
static CHARSETS: [(&str, &str, u8, Codec); COUNT] = [
    ("SQL_ASCII", "", 1, Identity),
    ("EUC_JP", "", 3, MultiByte(&whatwg::EUC_JP_INIT)),
    ("EUC_CN", "", 3, MultiByte(&whatwg::GBK_INIT)),
    ("EUC_KR", "", 3, MultiByte(&whatwg::EUC_KR_INIT)),
    ("EUC_TW", "", 4, Unsupported),
    ("EUC_JIS_2004", "", 3, Unsupported),
    ("UTF8", "unicode", 4, Identity),
    ("MULE_INTERNAL", "", 4, Unsupported),
    ("LATIN1", "iso88591", 1, Iso(&whatwg::WINDOWS_1252_INIT)),
    ("LATIN2", "iso88592", 1, Iso(&whatwg::ISO_8859_2_INIT)),
    ("LATIN3", "iso88593", 1, Iso(&whatwg::ISO_8859_3_INIT)),
    ("LATIN4", "iso88594", 1, Iso(&whatwg::ISO_8859_4_INIT)),
    ("LATIN5", "iso88599", 1, Iso(&whatwg::WINDOWS_1254_INIT)),
    ("LATIN6", "iso885910", 1, Iso(&whatwg::ISO_8859_10_INIT)),
    ("LATIN7", "iso885913", 1, Iso(&whatwg::ISO_8859_13_INIT)),
    ("LATIN8", "iso885914", 1, Iso(&whatwg::ISO_8859_14_INIT)),
    ("LATIN9", "iso885915", 1, Iso(&whatwg::ISO_8859_15_INIT)),
    ("LATIN10", "iso885916", 1, Iso(&whatwg::ISO_8859_16_INIT)),
    ("WIN1256", "", 1, CodePage(&whatwg::WINDOWS_1256_INIT)),
    ("WIN1258", "abc tcvn tcvn5712 vscii", 1, CodePage(&whatwg::WINDOWS_1258_INIT)),
    ("WIN866", "alt", 1, CodePage(&whatwg::IBM866_INIT)),
    ("WIN874", "", 1, CodePage(&whatwg::WINDOWS_874_INIT)),
    ("KOI8R", "koi8", 1, CodePage(&whatwg::KOI8_R_INIT)),
    ("WIN1251", "win", 1, CodePage(&whatwg::WINDOWS_1251_INIT)),
    ("WIN1252", "", 1, CodePage(&whatwg::WINDOWS_1252_INIT)),
    ("ISO_8859_5", "", 1, Iso(&whatwg::ISO_8859_5_INIT)),
    ("ISO_8859_6", "", 1, Iso(&whatwg::ISO_8859_6_INIT)),
    ("ISO_8859_7", "", 1, Iso(&whatwg::ISO_8859_7_INIT)),
    ("ISO_8859_8", "", 1, Iso(&whatwg::ISO_8859_8_INIT)),
    ("WIN1250", "", 1, CodePage(&whatwg::WINDOWS_1250_INIT)),
    ("WIN1253", "", 1, CodePage(&whatwg::WINDOWS_1253_INIT)),
    ("WIN1254", "", 1, CodePage(&whatwg::WINDOWS_1254_INIT)),
    ("WIN1255", "", 1, CodePage(&whatwg::WINDOWS_1255_INIT)),
    ("WIN1257", "", 1, CodePage(&whatwg::WINDOWS_1257_INIT)),
    ("KOI8U", "", 1, CodePage(&whatwg::KOI8_U_INIT)),
    ("SJIS", "shiftjis mskanji win932", 2, MultiByte(&whatwg::SHIFT_JIS_INIT)),
    ("BIG5", "win950", 2, MultiByte(&whatwg::BIG5_INIT)),
    ("GBK", "win936", 2, MultiByte(&whatwg::GBK_INIT)),
    ("UHC", "win949", 2, MultiByte(&whatwg::EUC_KR_INIT)),
    ("GB18030", "", 4, MultiByte(&whatwg::GB18030_INIT)),
    ("JOHAB", "", 3, Unsupported),
    ("SHIFT_JIS_2004", "", 2, Unsupported),
];

/// One of PostgreSQL's encodings. In all of them, a byte below 0x30 is always an ASCII character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Charset(u8);

impl Default for Charset {
    fn default() -> Charset {
        Charset::UTF8
    }
}

impl Charset {
    pub const UTF8: Charset = Charset(6);

    /// Looks up a name or an alias, ignoring case and punctuation.
    pub fn by_name(name: &str) -> Option<Charset> {
        fn letters(name: &str) -> impl Iterator<Item = char> {
            name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase())
        }
        let wanted = letters(name).collect::<String>().replacen("windows", "win", 1);
        let found = CHARSETS.iter().position(|(name, aliases, ..)| {
            letters(name).eq(wanted.chars())
                || aliases.split_whitespace().any(|alias| alias == wanted)
        });
        found.map(|id| Charset(id as u8))
    }

    pub fn by_id(id: i32) -> Option<Charset> {
        u8::try_from(id).ok().filter(|id| usize::from(*id) < COUNT).map(Charset)
    }

    pub fn id(self) -> i32 {
        self.0.into()
    }

    pub fn name(self) -> &'static str {
        CHARSETS[usize::from(self.0)].0
    }

    pub fn maximum_character_bytes(self) -> u8 {
        CHARSETS[usize::from(self.0)].2
    }

    #[inline]
    fn codec(self) -> Codec {
        CHARSETS[usize::from(self.0)].3
    }

    /// Whether text in this encoding is used as UTF-8 without conversion.
    #[inline]
    pub fn is_identity(self) -> bool {
        matches!(self.codec(), Identity)
    }

    /// Fails with 0A000 for an encoding that cannot be converted.
    pub fn supported(self) -> SqlResult<Charset> {
        if !matches!(self.codec(), Unsupported) {
            return Ok(self);
        }
        let message = format!("conversion between {} and UTF8 is not supported", self.name());
        Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message))
    }

    /// Returns the table that maps the bytes 0x80 to 0xFF of a single-byte encoding to characters.
    fn upper_half(self, encoding: &'static Encoding) -> &'static [Option<char>; 128] {
        static TABLES: [OnceLock<[Option<char>; 128]>; COUNT] = [const { OnceLock::new() }; COUNT];
        let character = |index: usize| {
            let byte = [0x80 + index as u8];
            let encoding = match byte[0] {
                ..0xA0 if matches!(self.codec(), Iso(_)) => return Some(char::from(byte[0])),
                // At these two bytes, WHATWG's KOI8-U has Belarusian letters. Follow RFC 2319
                // instead, which has the same box-drawing characters as KOI8-R.
                0xAE | 0xBE if encoding == whatwg::KOI8_U => whatwg::KOI8_R,
                _ => encoding,
            };
            let text = encoding.decode_without_bom_handling_and_without_replacement(&byte)?;
            text.chars().next().filter(|character| !character.is_control())
        };
        TABLES[usize::from(self.0)].get_or_init(|| std::array::from_fn(character))
    }

    /// Converts to UTF-8. Malformed input and zero bytes fail with 22021, unassigned bytes with
    /// 22P05.
    pub fn decode(self, bytes: &[u8]) -> SqlResult<Cow<'_, str>> {
        if bytes.contains(&0) {
            return Err(self.malformed(&[0]));
        }
        match self.codec() {
            Iso(encoding) | CodePage(encoding) if !bytes.is_ascii() => {
                let table = self.upper_half(encoding);
                let character = |byte: &u8| match byte.checked_sub(0x80) {
                    None => Ok(char::from(*byte)),
                    Some(index) => table[usize::from(index)]
                        .ok_or_else(|| untranslatable(&[*byte], self, Charset::UTF8)),
                };
                bytes.iter().inspect(|_| limits::check()).map(character).collect()
            }
            MultiByte(encoding) if !bytes.is_ascii() => {
                let mut decoder = encoding.new_decoder_without_bom_handling();
                let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
                let mut text = String::with_capacity(room.expect("the input fits in memory"));
                match decoder.decode_to_string_without_replacement(bytes, &mut text, true) {
                    (DecoderResult::Malformed(length, after), read) => {
                        let end = read.saturating_sub(after.into());
                        Err(self.malformed(&bytes[end.saturating_sub(length.into())..end]))
                    }
                    _ => Ok(Cow::Owned(text)),
                }
            }
            _ => {
                self.supported()?;
                std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
                    let rest = &bytes[error.valid_up_to()..];
                    let length = match rest[0].leading_ones() {
                        length @ 2..=4 => length as usize,
                        _ => 1,
                    };
                    Charset::UTF8.malformed(&rest[..length.min(rest.len())])
                })
            }
        }
    }

    /// Converts from UTF-8; fails with 22P05 for a character that this encoding lacks.
    #[inline]
    pub fn encode(self, text: &str) -> SqlResult<Cow<'_, [u8]>> {
        if self.is_identity() || text.is_ascii() {
            return Ok(Cow::Borrowed(text.as_bytes()));
        }
        let mut bytes = Vec::with_capacity(text.len());
        match text.chars().find(|character| !self.push(*character, &mut bytes)) {
            None => Ok(Cow::Owned(bytes)),
            Some(missing) => {
                Err(untranslatable(missing.to_string().as_bytes(), Charset::UTF8, self))
            }
        }
    }

    /// Like [`Charset::encode`], but writes `?` for a character that the encoding lacks. It is used
    /// for protocol messages whose conversion must not fail.
    pub fn encode_lossy(self, text: &str) -> Cow<'_, [u8]> {
        self.encode(text).unwrap_or_else(|_| {
            let mut bytes = Vec::with_capacity(text.len());
            for character in text.chars() {
                if !self.push(character, &mut bytes) {
                    bytes.push(b'?');
                }
            }
            Cow::Owned(bytes)
        })
    }

    /// Appends a character; `false` if this encoding lacks it.
    fn push(self, character: char, bytes: &mut Vec<u8>) -> bool {
        limits::check();
        let mut buffer = [0; 4];
        let text = &*character.encode_utf8(&mut buffer);
        match if character.is_ascii() { Identity } else { self.codec() } {
            Identity => bytes.extend_from_slice(text.as_bytes()),
            Iso(encoding) | CodePage(encoding) => {
                let table = self.upper_half(encoding);
                let Some(index) = table.iter().position(|one| *one == Some(character)) else {
                    return false;
                };
                bytes.push(0x80 + index as u8);
            }
            MultiByte(encoding) => {
                let (encoded, _, is_missing) = encoding.encode(text);
                // EUC_CN and EUC_KR use the codecs of their supersets GBK and UHC, whose extra
                // characters must be rejected.
                let is_extension = matches!(self.name(), "EUC_CN" | "EUC_KR")
                    && encoded.iter().any(|byte| *byte < 0xA1);
                // Reject a non-ASCII character that encodes to an ASCII byte, as if the encoding
                // lacked it. Otherwise the yen sign would become a backslash, which is an escape
                // character in COPY and in arrays.
                if is_missing || is_extension || encoded.is_ascii() {
                    return false;
                }
                bytes.extend_from_slice(&encoded);
            }
            Unsupported => return false,
        }
        true
    }

    fn malformed(self, bytes: &[u8]) -> SqlError {
        let message = format!(
            "invalid byte sequence for encoding \"{}\": {}",
            self.name(),
            hexadecimal(bytes)
        );
        SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message)
    }
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("0x{byte:02x}")).collect::<Vec<_>>().join(" ")
}

fn untranslatable(bytes: &[u8], from: Charset, to: Charset) -> SqlError {
    let (bytes, from, to) = (hexadecimal(bytes), from.name(), to.name());
    let message = format!(
        "character with byte sequence {bytes} in encoding \"{from}\" has no equivalent in \
         encoding \"{to}\""
    );
    SqlError::new(sqlstate::UNTRANSLATABLE_CHARACTER, message)
}
