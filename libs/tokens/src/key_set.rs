//! The public keys of one issuer, parsed from a JSON Web Key Set.

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header};
use serde_json::Value;

/// The most signatures that one token causes to be checked. A token without a key id could
/// otherwise be checked against every key.
const MAXIMUM_CANDIDATES: usize = 8;

struct Key {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

#[derive(Default)]
pub(crate) struct KeySet(Vec<Key>);

impl Key {
    /// `None` for a key that is not a public key for signatures of a supported kind.
    fn parse(value: Value) -> Option<Key> {
        let jwk: Jwk = serde_json::from_value(value).ok()?;
        let (common, verify) = (&jwk.common, KeyOperations::Verify);
        if common.public_key_use.as_ref().is_some_and(|one| *one != PublicKeyUse::Signature)
            || common.key_operations.as_ref().is_some_and(|all| !all.contains(&verify))
        {
            return None;
        }
        let mut algorithms = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => AlgorithmFamily::Rsa.algorithms().to_vec(),
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => {
                vec![Algorithm::ES256]
            }
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => {
                vec![Algorithm::ES384]
            }
            AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
                vec![Algorithm::EdDSA]
            }
            _ => return None,
        };
        if let Some(named) = common.key_algorithm {
            algorithms.retain(|one| Algorithm::try_from(named).is_ok_and(|named| named == *one));
        }
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        Some(Key { id: common.key_id.clone(), algorithms, key })
    }
}

impl KeySet {
    /// Keys of other kinds are skipped, because providers list their encryption keys too.
    pub(crate) fn parse(json: &[u8]) -> Result<KeySet, String> {
        let keys = serde_json::from_slice(json).map(|mut set: Value| match &mut set {
            Value::Object(fields) => fields.remove("keys"),
            _ => None,
        });
        match keys {
            Ok(Some(Value::Array(keys))) => {
                Ok(KeySet(keys.into_iter().filter_map(Key::parse).collect()))
            }
            _ => Err("it is not a JSON Web Key Set".to_owned()),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The keys that may have signed a token with this header.
    pub(crate) fn candidates<'a>(
        &'a self,
        header: &'a Header,
    ) -> impl Iterator<Item = &'a DecodingKey> {
        let fits = |key: &&Key| {
            key.algorithms.contains(&header.alg)
                && (header.kid.is_none() || key.id.is_none() || key.id == header.kid)
        };
        self.0.iter().filter(fits).map(|key| &key.key).take(MAXIMUM_CANDIDATES)
    }
}
