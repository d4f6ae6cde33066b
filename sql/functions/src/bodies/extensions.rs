//! Functions of the extensions that are built in: `pgcrypto`, `uuid-ossp` and `pg_trgm`.

use std::sync::Arc;

use base64::Engine;
use hmac::{Hmac, KeyInit, Mac};
use md5::Md5;
use sha1::Sha1;
use sha2::{Sha224, Sha256, Sha384, Sha512};
use types::{Array, Datum, SqlError, SqlResult, oid, sqlstate};
use uuid::Uuid;

use crate::bodies::arguments::{int4, invalid_parameter, text, wrong_kind};
use crate::bodies::binary::{digest, pieces};
use crate::bodies::similarity::{
    similarity_of, strict_similarity_of, trigrams, word_similarity_of,
};
use crate::context::EvalContext;

/// The bytes of a `bytea` or `text` argument.
fn octets(value: &Datum) -> SqlResult<&[u8]> {
    match value {
        Datum::Bytea(value) => Ok(value),
        Datum::Text(value) => Ok(value.as_bytes()),
        other => Err(wrong_kind("bytea", other)),
    }
}

fn blob(value: impl AsRef<[u8]>) -> Datum {
    Datum::Bytea(value.as_ref().into())
}

fn crypto_error(message: String) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

pub(crate) fn pg_digest(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let message = octets(&arguments[0])?;
    let name = text(arguments, 1)?;
    Ok(match name.to_ascii_lowercase().as_str() {
        "md5" => blob(digest::<Md5>(message)),
        "sha1" => blob(digest::<Sha1>(message)),
        "sha224" => blob(digest::<Sha224>(message)),
        "sha256" => blob(digest::<Sha256>(message)),
        "sha384" => blob(digest::<Sha384>(message)),
        "sha512" => blob(digest::<Sha512>(message)),
        _ => return Err(crypto_error(format!("Cannot use \"{name}\": No such hash algorithm"))),
    })
}

pub(crate) fn pg_hmac(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (message, key) = (octets(&arguments[0])?, octets(&arguments[1])?);
    let name = text(arguments, 2)?;
    macro_rules! with {
        ($hash:ty) => {{
            // HMAC replaces a long key by its hash. Hash the key here, where the work can be
            // cancelled, instead of leaving that to the library.
            let hashed = (key.len() > 1024).then(|| digest::<$hash>(key));
            let key = hashed.as_deref().unwrap_or(key);
            let mut mac = <Hmac<$hash> as KeyInit>::new_from_slice(key)
                .map_err(|_| crypto_error(format!("Cannot use \"{name}\": Invalid key")))?;
            pieces(message).for_each(|piece| mac.update(piece));
            blob(mac.finalize().into_bytes())
        }};
    }
    Ok(match name.to_ascii_lowercase().as_str() {
        "md5" => with!(Md5),
        "sha1" => with!(Sha1),
        "sha224" => with!(Sha224),
        "sha256" => with!(Sha256),
        "sha384" => with!(Sha384),
        "sha512" => with!(Sha512),
        _ => return Err(crypto_error(format!("Cannot use \"{name}\": No such hash algorithm"))),
    })
}

pub(crate) fn pg_random_bytes(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let count = int4(arguments, 0)?;
    if !(1..=1024).contains(&count) {
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, "Length not in range"));
    }
    let mut bytes = vec![0_u8; count as usize];
    rand::Rng::fill_bytes(&mut rand::rng(), &mut bytes);
    Ok(blob(bytes))
}

fn bcrypt_base64() -> base64::engine::GeneralPurpose {
    base64::engine::GeneralPurpose::new(
        &base64::alphabet::BCRYPT,
        base64::engine::GeneralPurposeConfig::new()
            .with_encode_padding(false)
            .with_decode_allow_trailing_bits(true)
            .with_decode_padding_mode(base64::engine::DecodePaddingMode::RequireNone),
    )
}

/// `gen_salt(type [, rounds])`. Only `bf` is supported, because the other algorithms are insecure.
pub(crate) fn pg_gen_salt(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let kind = text(arguments, 0)?;
    let rounds = if arguments.len() > 1 { int4(arguments, 1)? } else { 6 };
    match kind.to_ascii_lowercase().as_str() {
        "bf" if (4..=31).contains(&rounds) => {
            let mut salt = [0_u8; 16];
            rand::Rng::fill_bytes(&mut rand::rng(), &mut salt);
            Ok(Datum::text(format!("$2a${rounds:02}${}", bcrypt_base64().encode(salt))))
        }
        "bf" => Err(invalid_parameter("gen_salt: Incorrect number of rounds")),
        "md5" | "des" | "xdes" => Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            format!("salts of type \"{kind}\" are not supported"),
        )
        .hint("Use \"bf\".")),
        _ => Err(invalid_parameter("gen_salt: Unknown salt algorithm")),
    }
}

/// The highest bcrypt cost (log2 of the iterations). A higher one would occupy a thread for
/// minutes.
const MAXIMUM_ROUNDS: u32 = 16;
const MINIMUM_ROUNDS: u32 = 4;

pub(crate) fn pg_crypt(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (password, salt) = (text(arguments, 0)?, text(arguments, 1)?);
    let invalid = || invalid_parameter("invalid salt");
    let version = match salt.get(..4) {
        Some(version @ ("$2a$" | "$2x$" | "$2y$" | "$2b$")) => version,
        _ if salt.starts_with('$') && !salt.starts_with("$1$") || salt.len() < 2 => {
            return Err(invalid());
        }
        _ => {
            return Err(SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "salts of this type are not supported",
            )
            .hint("Use gen_salt('bf')."));
        }
    };
    let rounds: u32 = salt.get(4..6).and_then(|digits| digits.parse().ok()).ok_or_else(invalid)?;
    let letters = salt.get(7..29).ok_or_else(invalid)?;
    let bytes = bcrypt_base64().decode(letters).map_err(|_| invalid())?;
    let bytes: [u8; 16] = bytes.try_into().map_err(|_| invalid())?;
    if rounds > MAXIMUM_ROUNDS {
        return Err(SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            format!("more than {MAXIMUM_ROUNDS} rounds are not supported"),
        ));
    }
    if rounds < MINIMUM_ROUNDS {
        return Err(invalid());
    }
    let hash = bcrypt_base64().encode(bcrypt(&bcrypt_key(password, version), rounds, &bytes));
    Ok(Datum::text(format!("{version}{rounds:02}${}{hash}", bcrypt_base64().encode(bytes))))
}

/// The password with its terminating zero, repeated to fill the 18 words of Blowfish's key. `$2x$`
/// marks the hashes of an old implementation, which extended the sign of each byte over its word.
fn bcrypt_key(password: &str, version: &str) -> Vec<u8> {
    const KEY_BYTES: usize = 72;
    let mut key: Vec<u8> = password.bytes().chain([0]).cycle().take(KEY_BYTES).collect();
    for word in key.chunks_mut(4).filter(|_| version == "$2x$") {
        let last_negative = word.iter().rposition(|byte| !byte.is_ascii());
        word[..last_negative.unwrap_or(0)].fill(0xFF);
    }
    key
}

/// bcrypt (Provos and Mazières, 1999). The loop of `2^cost` key expansions is implemented here
/// instead of in a library, so that it can be cancelled.
fn bcrypt(key: &[u8], cost: u32, salt: &[u8; 16]) -> Vec<u8> {
    const HASH_BYTES: usize = 23;
    let mut cipher = blowfish::Blowfish::bc_init_state();
    cipher.salted_expand_key(salt, key);
    for _ in 0..1_u32 << cost {
        limits::check();
        cipher.bc_expand_key(key);
        cipher.bc_expand_key(salt);
    }
    let blocks = [[*b"Orph", *b"eanB"], [*b"ehol", *b"derS"], [*b"cryD", *b"oubt"]];
    let encrypt = |block: [[u8; 4]; 2]| {
        (0..64).fold(block.map(u32::from_be_bytes), |block, _| cipher.bc_encrypt(block))
    };
    blocks.into_iter().flat_map(encrypt).flat_map(u32::to_be_bytes).take(HASH_BYTES).collect()
}

const NAMESPACES: [(&str, u128); 4] = [
    ("dns", 0x6ba7b810_9dad_11d1_80b4_00c04fd430c8),
    ("url", 0x6ba7b811_9dad_11d1_80b4_00c04fd430c8),
    ("oid", 0x6ba7b812_9dad_11d1_80b4_00c04fd430c8),
    ("x500", 0x6ba7b814_9dad_11d1_80b4_00c04fd430c8),
];

macro_rules! constant_uuids {
    ($($name:ident = $value:expr;)*) => {$(
        pub(crate) fn $name(_: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
            Ok(Datum::Uuid(Uuid::from_u128($value)))
        }
    )*};
}

constant_uuids! {
    uuid_nil = 0;
    uuid_ns_dns = NAMESPACES[0].1;
    uuid_ns_url = NAMESPACES[1].1;
    uuid_ns_oid = NAMESPACES[2].1;
    uuid_ns_x500 = NAMESPACES[3].1;
}

/// A name-based UUID of version 3 or 5 (RFC 9562, sections 5.3 and 5.5).
fn name_based_uuid(arguments: &[Datum], version: u8) -> SqlResult<Datum> {
    let Datum::Uuid(namespace) = &arguments[0] else {
        return Err(wrong_kind("uuid", &arguments[0]));
    };
    let mut message = namespace.as_bytes().to_vec();
    message.extend_from_slice(text(arguments, 1)?.as_bytes());
    let digest: Vec<u8> = match version {
        3 => digest::<Md5>(&message),
        _ => digest::<Sha1>(&message),
    };
    let mut bytes = [0_u8; 16];
    bytes.copy_from_slice(&digest[..16]);
    bytes[6] = bytes[6] & 0x0f | version << 4;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    Ok(Datum::Uuid(Uuid::from_bytes(bytes)))
}

pub(crate) fn uuid_generate_v3(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    name_based_uuid(arguments, 3)
}

pub(crate) fn uuid_generate_v5(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    name_based_uuid(arguments, 5)
}

/// Generates a version 1 (time-based) UUID. It contains a random multicast MAC address instead of
/// the real one, so it reveals nothing about the host.
pub(crate) fn uuid_generate_v1mc(context: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
    /// The time from the UUID epoch, 1582-10-15, to 2000-01-01, in units of 100 nanoseconds.
    const GREGORIAN: u64 = 131_659_776_000_000_000;
    let mut bytes = [0_u8; 16];
    rand::Rng::fill_bytes(&mut rand::rng(), &mut bytes);
    let ticks = GREGORIAN.wrapping_add((context.clock_time() as u64).wrapping_mul(10));
    bytes[..4].copy_from_slice(&(ticks as u32).to_be_bytes());
    bytes[4..6].copy_from_slice(&((ticks >> 32) as u16).to_be_bytes());
    bytes[6..8].copy_from_slice(&((ticks >> 48) as u16 & 0x0fff | 0x1000).to_be_bytes());
    bytes[8] = bytes[8] & 0x3f | 0x80;
    bytes[10] |= 1;
    Ok(Datum::Uuid(Uuid::from_bytes(bytes)))
}

/// The name of a `pg_trgm` threshold setting, and its default value.
type Threshold = (&'static str, f64);
const THRESHOLD: Threshold = ("pg_trgm.similarity_threshold", 0.3);
const WORD_THRESHOLD: Threshold = ("pg_trgm.word_similarity_threshold", 0.6);
const STRICT_THRESHOLD: Threshold = ("pg_trgm.strict_word_similarity_threshold", 0.5);

fn threshold(context: &dyn EvalContext, (name, default): Threshold) -> SqlResult<f64> {
    context
        .setting(name)?
        .filter(|value| !value.is_empty())
        .map_or(Ok(default), |value| parse_threshold(name, &value))
}

/// The threshold of the similarity operator `%`, `%>` or `%>>`; `None` for any other operator.
pub(crate) fn operator_threshold(context: &dyn EvalContext, name: &str) -> SqlResult<Option<f64>> {
    let setting = match name {
        "%" => THRESHOLD,
        "%>" => WORD_THRESHOLD,
        "%>>" => STRICT_THRESHOLD,
        _ => return Ok(None),
    };
    threshold(context, setting).map(Some)
}

fn parse_threshold(name: &str, value: &str) -> SqlResult<f64> {
    value.trim().parse().ok().filter(|value| (0.0..=1.0).contains(value)).ok_or_else(|| {
        let message =
            format!("{value} is outside the valid range for parameter \"{name}\" (0 .. 1)");
        SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
    })
}

/// Defines trigram functions of two text arguments. Each returns either a similarity measure or, if
/// it names a threshold setting, whether the measure reaches that threshold.
macro_rules! trigram_functions {
    ($($name:ident($left:ident, $right:ident) => $measure:expr, $threshold:expr;)*) => {$(
        pub(crate) fn $name(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
            let ($left, $right) = (text(arguments, 0)?, text(arguments, 1)?);
            Ok(match $threshold {
                Some(setting) => Datum::Bool(f64::from($measure) >= threshold(context, setting)?),
                None => Datum::Float4($measure),
            })
        }
    )*};
}

trigram_functions! {
    similarity(left, right) => similarity_of(left, right), None;
    similarity_op(left, right) => similarity_of(left, right), Some(THRESHOLD);
    similarity_dist(left, right) => 1.0 - similarity_of(left, right), None;
    word_similarity(left, right) => word_similarity_of(left, right), None;
    word_similarity_op(left, right) => word_similarity_of(left, right), Some(WORD_THRESHOLD);
    word_similarity_commutator_op(right, left) => word_similarity_of(left, right), Some(WORD_THRESHOLD);
    word_similarity_dist_op(left, right) => 1.0 - word_similarity_of(left, right), None;
    word_similarity_dist_commutator_op(right, left) => 1.0 - word_similarity_of(left, right), None;
    strict_word_similarity(left, right) => strict_similarity_of(left, right), None;
    strict_word_similarity_op(left, right) => strict_similarity_of(left, right), Some(STRICT_THRESHOLD);
    strict_word_similarity_commutator_op(right, left) => strict_similarity_of(left, right), Some(STRICT_THRESHOLD);
    strict_word_similarity_dist_op(left, right) => 1.0 - strict_similarity_of(left, right), None;
    strict_word_similarity_dist_commutator_op(right, left) => 1.0 - strict_similarity_of(left, right), None;
}

pub(crate) fn show_trgm(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let list = trigrams(text(arguments, 0)?);
    let list = list.into_iter().map(|three| Datum::text(three.text()));
    Ok(Datum::Array(Arc::new(Array::from_elements(oid::TEXT, list.collect()))))
}

pub(crate) fn show_limit(context: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Float4(threshold(context, THRESHOLD)? as f32))
}

pub(crate) fn set_limit(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let Datum::Float4(limit) = arguments[0] else { return Err(wrong_kind("real", &arguments[0])) };
    let value = limit.to_string();
    parse_threshold(THRESHOLD.0, &value)?;
    context.set_setting(THRESHOLD.0, &value, false)?;
    show_limit(context, &[])
}
