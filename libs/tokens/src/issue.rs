//! Issues tokens without a provider.
//!
//! A folder holds the current private key, and a key set with its public half and those of earlier
//! keys. Nodes need only the key set. It can also have the next key, which does not sign yet.

use std::fs::{File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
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
const NEXT_KEY_FILE: &str = "token-next.key";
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
        SigningKey::read_file(&folder.join(KEY_FILE))
    }

    fn read_file(path: &Path) -> Result<SigningKey, Exit> {
        let usage = |problem| Exit::new(Code::Usage, format!("{} {problem}", path.display()));
        if !path.try_exists().unwrap_or(true) {
            return Err(usage("does not exist; create it with: quorate token --new-key"));
        }
        let pem = crate::fetch::read_file(path).map_err(|error| from_io(path, "read", &error))?;
        let der = PrivatePkcs8KeyDer::from_pem_slice(&pem).ok();
        let key = der.and_then(|der| SigningKey::from_der(der.secret_pkcs8_der()));
        key.ok_or_else(|| usage("is not an Ed25519 private key in PEM format"))
    }

    /// Adds a new key to the folder's key set, and keeps it for the next [`SigningKey::create`].
    pub fn prepare(folder: &Path) -> Result<SigningKey, Exit> {
        let path = folder.join(NEXT_KEY_FILE);
        if !path.exists() {
            let mut seed = [0; 32];
            SystemRandom::new()
                .fill(&mut seed)
                .map_err(|_| Exit::failure("could not generate a key"))?;
            let (label, body) =
                ("PRIVATE KEY", STANDARD.encode([&PKCS8_PREFIX[..], &seed].concat()));
            let pem = format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
            std::fs::create_dir_all(folder).map_err(|error| from_io(folder, "create", &error))?;
            write_private(&path, pem.as_bytes())?;
        }
        let key = SigningKey::read_file(&path)?;
        let set: Value = read_json(&folder.join(KEY_SET_FILE))?.unwrap_or_default();
        let others = set["keys"].as_array().into_iter().flatten();
        let others = Vec::from_iter(others.filter(|other| other["kid"] != key.id()).cloned());
        key.write_key_set(folder, &others).map(|()| key)
    }

    /// Replaces the folder's private key with the prepared one, or else a new one. The file keeps its
    /// owner, group and mode.
    pub fn create(folder: &Path) -> Result<SigningKey, Exit> {
        // The key set comes first, so that a crash cannot leave a key that no node knows.
        let key = SigningKey::prepare(folder)?;
        let (next, path) = (folder.join(NEXT_KEY_FILE), folder.join(KEY_FILE));
        let replace = || {
            if let Ok(old) = path.metadata() {
                // Only root can keep another owner.
                chown(&next, Some(old.uid()), Some(old.gid()))
                    .or_else(|_| chown(&next, None, Some(old.gid())))?;
                std::fs::set_permissions(&next, old.permissions())?;
            }
            std::fs::rename(&next, &path)?;
            File::open(folder)?.sync_all()
        };
        replace().map(|()| key).map_err(|error| from_io(&path, "replace", &error))
    }

    /// Deletes the prepared key, if there is one.
    pub fn discard_prepared(folder: &Path) -> Result<(), Exit> {
        let path = folder.join(NEXT_KEY_FILE);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(from_io(&path, "remove", &error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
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
