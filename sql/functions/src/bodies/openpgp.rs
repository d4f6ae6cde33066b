//! The OpenPGP functions of pgcrypto that use a password (RFC 4880). Ciphers, hashes and compression
//! come from libraries; this module frames the packets.
//!
//! ```text
//! session key packet: cipher, string-to-key specifier [, encrypted session key]
//! encrypted packet:   random prefix, [compressed packet of a] literal packet [, SHA-1 of all that]
//! ```

pub(crate) mod armor;
mod compression;
mod keys;
mod options;
mod packets;

use std::borrow::Cow;

use limits::Checked;
use rand::Rng;
use sha1::Sha1;
use types::charset::Charset;
use types::{Datum, SqlError, SqlResult, sqlstate};

use self::keys::SessionKey;
use self::options::Options;
use crate::bodies::arguments::{bytes, check_length, reserve_length, text};
use crate::bodies::binary::digest;
use crate::bodies::block_cipher::{Direction, cfb};
use crate::bodies::ciphers::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION;
use crate::context::EvalContext;

/// The tags of packets.
const PUBLIC_SESSION_KEY: u8 = 1;
const SESSION_KEY: u8 = 3;
const COMPRESSED: u8 = 8;
const ENCRYPTED: u8 = 9;
const MARKER: u8 = 10;
const LITERAL: u8 = 11;
const PROTECTED: u8 = 18;

const PROTECTED_VERSION: u8 = 1;
/// The header of the packet that ends protected data, and holds its SHA-1 hash.
const HASH_HEADER: [u8; 2] = [0xD3, 0x14];
const HASH_BYTES: usize = 20;

fn failure(message: &str) -> SqlError {
    SqlError::new(EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, message)
}

/// One error for all faults of a message, so that it tells nothing about the decrypted bytes.
fn corrupt() -> SqlError {
    failure("Wrong key or corrupt data")
}

fn illegal_argument() -> SqlError {
    failure("Illegal argument to function")
}

fn random_bytes(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::rng().fill_bytes(&mut bytes);
    bytes
}

/// The second argument, and the optional third.
fn password_and_options(arguments: &[Datum]) -> SqlResult<(&[u8], Options)> {
    let options = Options::parse(if arguments.len() > 2 { text(arguments, 2)? } else { "" })?;
    match text(arguments, 1)? {
        "" => Err(illegal_argument()),
        password => Ok((password.as_bytes(), options)),
    }
}

/// `format` is `b` for bytes, and `t` or `u` for text.
fn encrypt(
    context: &dyn EvalContext,
    (format, data): (u8, &[u8]),
    password: &[u8],
    options: &Options,
) -> SqlResult<Datum> {
    check_length(context, data.len())?;
    limits::reserve(3 * data.len());
    // The file name is empty, and the time is zero.
    let mut content = Vec::new();
    packets::write(&mut content, LITERAL, &[&[format, 0, 0, 0, 0, 0][..], data].concat());
    if options.compression != 0 && options.compression_level != 0 {
        let body = compression::compress(options.compression, options.compression_level, &content)?;
        content.clear();
        packets::write(&mut content, COMPRESSED, &body);
    }
    let (key, key_packet) = SessionKey::create(password, options)?;
    let cipher = key.cipher()?;
    let size = cipher.block_bytes();
    let mut prefix = random_bytes(size);
    prefix.extend_from_within(size - 2..);
    content.splice(..0, prefix);
    let mut message = Vec::new();
    packets::write(&mut message, SESSION_KEY, &key_packet);
    if options.is_protected {
        content.extend(HASH_HEADER);
        content.extend(digest::<Sha1>(&content));
        cfb(&*cipher, Direction::Encrypt, &[], &mut content);
        content.insert(0, PROTECTED_VERSION);
        packets::write(&mut message, PROTECTED, &content);
    } else {
        // In this older packet, CFB starts again after the prefix.
        let (prefix, rest) = content.split_at_mut(size + 2);
        cfb(&*cipher, Direction::Encrypt, &[], prefix);
        cfb(&*cipher, Direction::Encrypt, &prefix[2..], rest);
        packets::write(&mut message, ENCRYPTED, &content);
    }
    drop(content);
    reserve_length(context, message.len())?;
    Ok(Datum::Bytea(message.into()))
}

/// Returns the packets inside an encrypted or a protected packet.
fn decrypt_packet(key: &SessionKey, tag: u8, body: &[u8]) -> SqlResult<Vec<u8>> {
    let cipher = key.cipher()?;
    let size = cipher.block_bytes();
    limits::reserve(body.len());
    let mut content;
    if tag == PROTECTED {
        content = body.strip_prefix(&[PROTECTED_VERSION]).ok_or_else(corrupt)?.to_vec();
        cfb(&*cipher, Direction::Decrypt, &[], &mut content);
        let length = content.len().checked_sub(HASH_BYTES).ok_or_else(corrupt)?;
        let (hashed, hash) = content.split_at(length);
        if digest::<Sha1>(hashed) != hash || !hashed.ends_with(&HASH_HEADER) {
            return Err(corrupt());
        }
        content.truncate(length - HASH_HEADER.len());
    } else {
        content = body.to_vec();
        let (prefix, rest) = content.split_at_mut_checked(size + 2).ok_or_else(corrupt)?;
        cfb(&*cipher, Direction::Decrypt, &prefix[2..], rest);
        cfb(&*cipher, Direction::Decrypt, &[], prefix);
    }
    if content.len() < size + 2 || content[size - 2..size] != content[size..size + 2] {
        return Err(corrupt());
    }
    content.drain(..size + 2);
    Ok(content)
}

/// The format and the data of the literal packet, which must be the only one.
fn literal(
    context: &dyn EvalContext,
    mut content: &[u8],
    may_be_compressed: bool,
) -> SqlResult<(u8, Vec<u8>)> {
    let (tag, body) = packets::read(&mut content).ok_or_else(corrupt)?;
    match (tag, &*body) {
        _ if !content.is_empty() => Err(corrupt()),
        (COMPRESSED, _) if may_be_compressed => {
            literal(context, &compression::decompress(context, &body)?, false)
        }
        (LITERAL, [format, name_bytes, rest @ ..]) => {
            let data = rest.get(usize::from(*name_bytes) + 4..).ok_or_else(corrupt)?;
            reserve_length(context, data.len())?;
            Ok((*format, data.to_vec()))
        }
        _ => Err(corrupt()),
    }
}

fn decrypt(
    context: &dyn EvalContext,
    mut message: &[u8],
    password: &[u8],
) -> SqlResult<(u8, Vec<u8>)> {
    let (mut key, mut content) = (None, None);
    while !message.is_empty() {
        limits::check();
        let (tag, body) = packets::read(&mut message).ok_or_else(corrupt)?;
        match (tag, &key) {
            (SESSION_KEY, None) => key = Some(SessionKey::read(&body, password)?),
            // As in PostgreSQL, only the first password of a message is tried.
            (SESSION_KEY | PUBLIC_SESSION_KEY | MARKER, _) => {}
            (ENCRYPTED | PROTECTED, Some(key)) if content.is_none() => {
                content = Some(decrypt_packet(key, tag, &body)?);
            }
            _ => return Err(corrupt()),
        }
    }
    literal(context, &content.ok_or_else(corrupt)?, true)
}

pub(crate) fn encrypt_text(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (password, options) = password_and_options(arguments)?;
    let mut data = Cow::Borrowed(text(arguments, 0)?);
    if options.converts_line_ends {
        let lines = data.bytes().checked().filter(|byte| *byte == b'\n').count();
        reserve_length(context, data.len() + lines)?;
        data = data.replace('\n', "\r\n").into();
    }
    let format = if options.is_unicode { b'u' } else { b't' };
    encrypt(context, (format, data.as_bytes()), password, &options)
}

pub(crate) fn encrypt_bytes(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (password, options) = password_and_options(arguments)?;
    encrypt(context, (b'b', bytes(arguments, 0)?), password, &options)
}

pub(crate) fn decrypt_text(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (password, options) = password_and_options(arguments)?;
    let (format, data) = decrypt(context, bytes(arguments, 0)?, password)?;
    if !matches!(format, b't' | b'u') {
        return Err(failure("Not text data"));
    }
    let text = Charset::UTF8.decode(&data)?;
    if options.converts_line_ends {
        return Ok(Datum::text(text.replace("\r\n", "\n")));
    }
    Ok(Datum::text(&*text))
}

pub(crate) fn decrypt_bytes(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (password, _) = password_and_options(arguments)?;
    Ok(Datum::Bytea(decrypt(context, bytes(arguments, 0)?, password)?.1.into()))
}

/// The body of the functions for public keys. They are declared so that a schema that calls them can
/// be restored.
pub(crate) fn refuse_public_key(_: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
    let message = "the public-key functions of pgcrypto are not supported";
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
        .hint("Use pgp_sym_encrypt and pgp_sym_decrypt, or encrypt in the application."))
}
