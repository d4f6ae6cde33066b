//! The public keys of one issuer, parsed from a JSON Web Key Set.

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Header};
use serde_json::{Map, Value};

use crate::crypto::without_leading_zeros;

/// The most signatures that one token causes to be checked. A token without a key id could
/// otherwise be checked against every key.
const MAXIMUM_CANDIDATES: usize = 8;
const MINIMUM_MODULUS_BYTES: usize = 2_048 / 8;

struct Key {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

#[derive(Default)]
pub(crate) struct KeySet(Vec<Key>);

/// Gives `Ed25519`, the name of RFC 9864, the older name that the library knows.
pub(crate) fn normalize_algorithm(fields: &mut Map<String, Value>) {
    if let Some(name) = fields.get_mut("alg").filter(|name| **name == "Ed25519") {
        *name = "EdDSA".into();
    }
}

/// Corrects the deviations from RFC 7517 that providers are known for: empty fields, numbers in
/// padded or standard base64, and SPIFFE's name for a signature key.
fn normalize(fields: &mut Map<String, Value>) {
    normalize_algorithm(fields);
    if let Some(purpose) = fields.get_mut("use").filter(|purpose| **purpose == "jwt-svid") {
        *purpose = "sig".into();
    }
    fields.retain(|_, value| *value != "" && value.as_array().is_none_or(|all| !all.is_empty()));
    for name in ["n", "e", "x", "y"] {
        if let Some(Value::String(number)) = fields.get_mut(name) {
            *number = number.trim_end_matches('=').replace('+', "-").replace('/', "_");
        }
    }
}

impl Key {
    /// `None` for a key that is not a public key for signatures of a supported kind.
    fn parse(mut value: Value) -> Option<Key> {
        normalize(value.as_object_mut()?);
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
        if let DecodingKeyKind::RsaModulusExponent { n, .. } = key.kind()
            && without_leading_zeros(n).len() < MINIMUM_MODULUS_BYTES
        {
            return None;
        }
        (!algorithms.is_empty()).then(|| Key { id: common.key_id.clone(), algorithms, key })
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

    /// Whether the header names one of these keys by its id.
    pub(crate) fn has_id(&self, header: &Header) -> bool {
        header.kid.is_some() && self.0.iter().any(|key| key.id == header.kid)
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
