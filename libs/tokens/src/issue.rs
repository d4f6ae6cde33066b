//! Issues tokens without a provider.
//!
//! A folder holds the current private key, and a key set with its public half and those of earlier
//! keys. Nodes need only the key set.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use exit::files::{read_json, write_private};
use exit::{Code, Exit, from_io};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use ring::signature::{Ed25519KeyPair, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};

use crate::policy::OWN_ISSUER;

pub const KEY_FILE: &str = "token.key";
pub const KEY_SET_FILE: &str = "jwks.json";
/// Precedes the seed in the encoding of RFC 8410, which OpenSSL reads too.
const PKCS8_PREFIX: &[u8; 16] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// An Ed25519 private key.
pub struct SigningKey {
    private: EncodingKey,
    public: Vec<u8>,
}

impl SigningKey {
    fn from_der(der: &[u8]) -> Option<SigningKey> {
        let public =
            Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok()?.public_key().as_ref().into();
        Some(SigningKey { private: EncodingKey::from_ed_der(der), public })
    }

    pub fn read(folder: &Path) -> Result<SigningKey, Exit> {
        let path = folder.join(KEY_FILE);
        let usage = |problem| Exit::new(Code::Usage, format!("{} {problem}", path.display()));
        if !path.try_exists().unwrap_or(true) {
            return Err(usage("does not exist; create it with: quorate token --new-key"));
        }
        let pem = crate::fetch::read_file(&path).map_err(|error| from_io(&path, "read", &error))?;
        let der = PrivatePkcs8KeyDer::from_pem_slice(&pem).ok();
        let key = der.and_then(|der| SigningKey::from_der(der.secret_pkcs8_der()));
        key.ok_or_else(|| usage("is not an Ed25519 private key in PEM format"))
    }

    /// Replaces the folder's private key with a new one, and adds its public half to the key set.
    pub fn create(folder: &Path) -> Result<SigningKey, Exit> {
        let mut seed = [0; 32];
        SystemRandom::new()
            .fill(&mut seed)
            .map_err(|_| Exit::failure("could not generate a key"))?;
        let der = [&PKCS8_PREFIX[..], &seed].concat();
        let key = SigningKey::from_der(&der).expect("it was just generated");
        std::fs::create_dir_all(folder).map_err(|error| from_io(folder, "create", &error))?;
        let set: Option<Value> = read_json(&folder.join(KEY_SET_FILE))?;
        let older = set.as_ref().and_then(|set| set["keys"].as_array());
        // The key set comes first, so that a crash cannot leave a key that no node knows.
        key.write_key_set(folder, older.map_or(&[], Vec::as_slice))?;
        let (label, body) = ("PRIVATE KEY", STANDARD.encode(der));
        let pem = format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
        write_private(&folder.join(KEY_FILE), pem.as_bytes()).map(|()| key)
    }

    /// Leaves only this key in the folder's key set, so that nodes refuse the tokens of all others.
    pub fn forget_others(&self, folder: &Path) -> Result<(), Exit> {
        self.write_key_set(folder, &[])
    }

    fn write_key_set(&self, folder: &Path, others: &[Value]) -> Result<(), Exit> {
        let own = json!({
            "kty": "OKP",
            "crv": "Ed25519",
            "alg": "EdDSA",
            "use": "sig",
            "kid": self.id(),
            "x": URL_SAFE_NO_PAD.encode(&self.public),
        });
        let (path, keys) = (folder.join(KEY_SET_FILE), [&[own][..], others].concat());
        write_private(&path, format!("{:#}\n", json!({ "keys": keys })).as_bytes())?;
        // The nodes may run as another user.
        std::fs::set_permissions(&path, Permissions::from_mode(0o644))
            .map_err(|error| from_io(&path, "change the mode of", &error))
    }

    pub fn id(&self) -> String {
        URL_SAFE_NO_PAD.encode(&digest(&SHA256, &self.public).as_ref()[..12])
    }

    pub fn issue(&self, subject: &str, audience: &str, valid: Duration) -> String {
        let now = runtime::clock::machine_time().0 / 1_000_000_000;
        let expiry = now + valid.as_secs();
        self.sign(&json!({
            "iss": OWN_ISSUER, "sub": subject, "aud": audience, "iat": now, "exp": expiry,
        }))
    }

    pub fn sign(&self, claims: &Value) -> String {
        crate::crypto::install();
        let header = Header { kid: Some(self.id()), ..Header::new(Algorithm::EdDSA) };
        jsonwebtoken::encode(&header, claims, &self.private).expect("the key was checked")
    }
}
