//! Tests the ciphers and the OpenPGP functions of pgcrypto.

use tests::connect::connect;
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

/// PostgreSQL 16's results for AES with each key length, mode and padding.
#[rustfmt::skip]
const CIPHERS: &[Case] = &[
    ("create extension pgcrypto", ""),
    ("select crypt('é', '$2x$06$......................')", "$2x$06$......................BpDF.R6tVkh27iZbWD0DQzmYmpAeigu"),
    ("select crypt('é', '$2a$06$......................')", "$2a$06$......................7wSdb8VzGWTEXUKhSyAjRjsDSTYKP9C"),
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

/// The first case is a published Blowfish test vector: a key and a block of zeros. The others are
/// the results of PostgreSQL 16 with OpenSSL's legacy provider.
#[rustfmt::skip]
const OTHER_CIPHERS: &[Case] = &[
    (r"select encrypt('\x0000000000000000', '\x0000000000000000', 'bf-ecb/pad:none')", r"\x4ef997456198dd78"),
    ("select convert_from(decrypt(encrypt('a longer text', 'k', 'bf'), 'k', 'bf'), 'UTF8')", "a longer text"),
    ("select encrypt_iv('a longer text', 'key', 'iv', 'des'), decrypt(encrypt('text', 'key', 'des'), 'key', 'des')", "\\x884fe51515f79f67b1a04c9508923dd5|\\x74657874"),
    ("select encrypt_iv('a longer text', 'a key that is too long', 'iv', 'des-ecb'), decrypt(encrypt('text', 'a key that is too long', 'des-ecb'), 'a key that is too long', 'des-ecb')", "\\x00bdb2e161e766a0dbb43fb798a0c627|\\x74657874"),
    ("select encrypt_iv('a longer text', 'a key of twenty bytes', 'iv', '3des'), decrypt(encrypt('text', 'a key of twenty bytes', '3des'), 'a key of twenty bytes', '3des')", "\\x93599e3571e94f4cf901e1381e249e9f|\\x74657874"),
    ("select encrypt_iv('a longer text', 'k', 'iv', 'des3-ecb'), decrypt(encrypt('text', 'k', 'des3-ecb'), 'k', 'des3-ecb')", "\\xb020f04e50220e239bc58cdb0a28fcec|\\x74657874"),
    ("select encrypt_iv('a longer text', 'key', 'iv', 'cast5'), decrypt(encrypt('text', 'key', 'cast5'), 'key', 'cast5')", "\\xe77f01570617eb92c50fa069a4998bd4|\\x74657874"),
    ("select encrypt_iv('a longer text', 'eleven byte', 'iv', 'cast5-ecb'), decrypt(encrypt('text', 'eleven byte', 'cast5-ecb'), 'eleven byte', 'cast5-ecb')", "\\x6512a53cadc3ffb141be3f0691e61135|\\x74657874"),
    ("select encrypt_iv('a longer text', 'key', 'iv', 'bf-cfb'), decrypt(encrypt('text', 'key', 'bf-cfb'), 'key', 'bf-cfb')", "\\x51c4953919673c80c78070f73a|\\x74657874"),
    ("select encrypt('text', 'key', 'des-cfb')", "ERROR 22023"),
];

#[tokio::test(flavor = "multi_thread")]
async fn pgcrypto_supports_the_old_ciphers() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, OTHER_CIPHERS).await;
}

/// PostgreSQL 16's results. It has also written the literal messages.
#[rustfmt::skip]
const OPENPGP: &[Case] = &[
    ("select pgp_sym_decrypt('\\xc30d04070302211470728588533b65d23801e0cbbab1dced3568892434acc2864b1cdbaed4d2012a7ba6c6163f5d405e543e92deed757ec1b1714d15a231b885ac1be37e871e0cc31a', 'key')", "Grüße"),
    ("select pgp_sym_decrypt('\\xc30c040201029dfe07257923018ac919b31b863cb72e784916ce156c498fa427fcff4da889613fc8c2', 'key')", "Grüße"),
    ("select pgp_sym_decrypt('\\xc30d040303014461cba5863ef16c72d23501a0b660f75b46c7256eba91643aa7aaaec466d20574f7873da8850515c29578a520892a89b0c3f360dd43b4f51ba46d93e7f05fe0', 'key')", "Grüße"),
    ("select pgp_sym_decrypt('\\xc31e0409030296a5891ed45e44506bdeeeef57be4c9d6135d88a3b7f59034102d23b01d1919f2a4943e59a28ffad20955c3af633713c2aa7de37677e88ed04757560b3c9b18414b8d823fe29a2c5cc877264bfaa082344f1395e9ea451', 'key')", "Grüße"),
    ("select pgp_sym_decrypt_bytea('\\xc30404070002d23301e9d3c436d1b2c4e3586353bdc8905457602f14e0db4b9ae5fc714c7f898f5519e0df81d78cbb2d93dff91823f84b9a0422f8', 'key')", "\\x00ff"),
    ("select pgp_sym_decrypt('\\xc30404070002d233017aab9de3591d2eba11bf0c7f5433fa7ed74aced02c2428153bd1c48c7e480d415cfa41fa14b8456b299b86d1d04c5595326c', 'key')", "ERROR 39000"),
    ("select pgp_sym_decrypt(pgp_sym_encrypt('text', 'key'), 'other')", "ERROR 39000"),
    ("select pgp_sym_decrypt(set_byte(m, 44, get_byte(m, 44) # 1), 'key') from pgp_sym_encrypt('some text', 'key') m", "ERROR 39000"),
    ("select pgp_sym_decrypt(substr(m, 1, length(m) - 1), 'key') from pgp_sym_encrypt('text', 'key') m", "ERROR 39000"),
    ("select pgp_sym_decrypt('', 'key')", "ERROR 39000"),
    ("select pgp_sym_encrypt('text', '')", "ERROR 39000"),
    ("select pgp_sym_encrypt('text', 'key') = pgp_sym_encrypt('text', 'key'), pgp_sym_decrypt(pgp_sym_encrypt('', 'key'), 'key') = ''", "f|t"),
    ("select pgp_sym_decrypt_bytea(m, 'key'), length(pgp_sym_decrypt(m, 'key', 'convert-crlf=1')) from pgp_sym_encrypt(E'a\\nb', 'key', 'convert-crlf=1') m", "\\x610d0a62|3"),
    ("select substr(m, 1, 6), get_byte(m, 14) from pgp_sym_encrypt('text', 'key', ' Cipher-Algo = AES256 ,s2k-count=5000,') m", "\\xc30d04090302|36"),
    ("select pgp_sym_encrypt('text', 'key', 'colour=1')", "ERROR 39000"),
    ("select pgp_sym_encrypt('text', 'key', 'cipher-algo')", "ERROR 39000"),
    ("select pgp_sym_encrypt('text', 'key', 'cipher-algo=rot13')", "ERROR 39000"),
    ("select pgp_sym_encrypt('text', 'key', 's2k-mode=2')", "ERROR 39000"),
    ("select pgp_sym_encrypt('text', 'key', 's2k-count=1023')", "ERROR 39000"),
    ("select pgp_sym_encrypt('text', 'key', 's2k-count=65011713')", "ERROR 39000"),
    ("select pgp_sym_encrypt('text', 'key', 'compress-algo=3')", "ERROR 39000"),
    ("select pgp_sym_encrypt('text', 'key', 'compress-level=10')", "ERROR 39000"),
    ("select armor('text', array['Comment'], array['a: b']), armor('')", "-----BEGIN PGP MESSAGE-----\nComment: a: b\n\ndGV4dA==\n=axy+\n-----END PGP MESSAGE-----\n|-----BEGIN PGP MESSAGE-----\n\n=twTO\n-----END PGP MESSAGE-----\n"),
    ("select md5(armor(repeat('x', 114)::bytea)), length(dearmor('before' || chr(10) || replace(armor(repeat('x', 115)::bytea), chr(10), E'\\r\\n')))", "9f87bd2f86ca68fc5a1af16c68f3c810|115"),
    ("select * from pgp_armor_headers(armor('text', array['a', 'b'], array['1: 2', '']))", "a|1: 2 ; b|"),
    ("select dearmor(replace(armor('text'), 'dGV4', 'dGV5'))", "ERROR 39000"),
    ("select dearmor('text')", "ERROR 39000"),
    ("select armor('', array['a: b'], array['c'])", "ERROR 22023"),
    ("select armor('', array['a'], array[null])", "ERROR 22004"),
    ("select armor('', array['a'], array['b', 'c'])", "ERROR 2202E"),
];

#[rustfmt::skip]
const OPENPGP_LIMITS: &[Case] = &[
    ("select pgp_pub_encrypt('text', 'key')", "ERROR 0A000"),
    ("select pgp_sym_encrypt('text', 'key', 's2k-digest-algo=ripemd160')", "ERROR 0A000"),
    ("select pgp_sym_encrypt('text', 'key', 'debug=1')", "ERROR 0A000"),
    ("set statement_timeout = 10", ""),
    ("select pgp_sym_encrypt('text', 'key', 's2k-count=65011712, s2k-digest-algo=md5, cipher-algo=aes256')", "ERROR 57014"),
];

#[tokio::test(flavor = "multi_thread")]
async fn openpgp_functions_match_postgresql() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    check_cases(&client, OPENPGP).await;
    check_cases(&client, OPENPGP_LIMITS).await;
}

mod needs_setup {
    use tests::connect::rows;
    use tests::postgres::Postgres;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn openpgp_messages_pass_between_quorate_and_postgresql() {
        let (postgres, server) = (Postgres::start(&[]), Server::start(Options::default()));
        let clients = [connect(&postgres.server).await, connect(&server).await];
        rows(&clients[0], "create extension pgcrypto").await;
        // With its 6 bytes of header, a literal packet has another kind of length from 186, 8,378
        // and 65,530 bytes on.
        let texts = "(select n, left((select string_agg(md5(g::text), '') from generate_series(1, 5000) g), n) as t
            from unnest(array[0, 185, 186, 8377, 8378, 65529, 65530, 150000]) n) texts";
        for options in [
            "",
            "cipher-algo=aes256, s2k-digest-algo=sha512, compress-algo=1, unicode-mode=1",
            "cipher-algo=aes192, s2k-digest-algo=md5, s2k-count=1024, compress-algo=2, compress-level=1",
            "cipher-algo=3des, s2k-mode=1, disable-mdc=1, compress-algo=1",
            "sess-key=1, s2k-cipher-algo=aes256, s2k-mode=0, disable-mdc=1",
        ] {
            for (writer, reader) in [(&clients[0], &clients[1]), (&clients[1], &clients[0])] {
                let encrypt = format!(
                    "select string_agg(format('(%L, %L)', md5(t), armor(pgp_sym_encrypt(t, 'pässword', '{options}'))), ', ')
                     from {texts}"
                );
                let messages = rows(writer, &encrypt).await.remove(0);
                let decrypt = format!(
                    "select md5(pgp_sym_decrypt(dearmor(m), 'pässword')) = hash from (values {messages}) v (hash, m)"
                );
                assert_eq!(rows(reader, &decrypt).await, ["t"; 8], "{options}");
            }
        }
    }
}
