//! Tests the ciphers of pgcrypto.

use tests::connect::connect;
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

/// PostgreSQL 16's results for AES with each key length, mode and padding.
#[rustfmt::skip]
const CIPHERS: &[Case] = &[
    ("create extension pgcrypto", ""),
    ("select encrypt('a message of two blocks', 'key', 'aes'), encrypt('', 'key', 'aes')", "\\x3cca02808188c1df931a0ff0aa41d98e8e542152d6cda5d06ff44a0cb07e3d0d|\\xc717530f41f320757b4aa1bfaf11c42e"),
    ("select encrypt('text', 'a key of twenty bytes', 'AES-ecb'), encrypt('text', repeat('k', 40)::bytea, 'rijndael-cbc/pad:pkcs')", "\\x360b23f4fea55c038868d38ec4094427|\\xecb5efc457888851094c047cd3f7caf6"),
    ("select encrypt_iv('0123456789abcdef', 'key', 'iv', 'aes/pad:none')", "\\x734c265c5a54b676f1ce513b48d7616e"),
    ("select convert_from(decrypt_iv(encrypt_iv('a message of two blocks', 'key', 'iv', 'aes'), 'key', 'iv', 'aes'), 'UTF8')", "a message of two blocks"),
    ("select encrypt('short', 'key', 'aes/pad:none')", "ERROR 39000"),
    ("select decrypt(encrypt('text', 'key', 'aes'), 'other', 'aes')", "ERROR 39000"),
    ("select decrypt('', 'key', 'aes')", "ERROR 39000"),
    ("select encrypt('text', 'key', 'rot13')", "ERROR 22023"),
];

#[tokio::test(flavor = "multi_thread")]
async fn pgcrypto_ciphers_match_postgresql() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, CIPHERS).await;
}

/// The first case is a published Blowfish test vector: a key and a block of zeros.
#[rustfmt::skip]
const OTHER_CIPHERS: &[Case] = &[
    (r"select encrypt('\x0000000000000000', '\x0000000000000000', 'bf-ecb/pad:none')", r"\x4ef997456198dd78"),
    ("select convert_from(decrypt(encrypt('a longer text', 'k', 'bf'), 'k', 'bf'), 'UTF8')", "a longer text"),
    ("select encrypt('text', 'key', '3des')", "ERROR 0A000"),
    ("select pgp_sym_encrypt('text', 'key')", "ERROR 0A000"),
];

#[tokio::test(flavor = "multi_thread")]
async fn pgcrypto_supports_blowfish_and_refuses_other_ciphers() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, OTHER_CIPHERS).await;
}
