//! Checks a token's signature, and then its claims.
//!
//! The library's `decode` is not used, because it refuses a header with the algorithm name `Ed25519`.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{AlgorithmFamily, Header};
use serde_json::{Map, Value};

use crate::key_set::{KeySet, normalize_algorithm};
use crate::policy::{Policy, is_issuer};
use crate::verifier::{Identity, Refusal};

const MAXIMUM_NAME_BYTES: usize = 1_024;
/// How far the issuer's clock may differ from this machine's.
const SKEW_SECONDS: f64 = 60.0;

/// A token whose signature has not been checked.
pub(crate) struct Signed<'a> {
    pub header: Header,
    /// The encoded header and claims.
    message: &'a str,
    claims: &'a str,
    signature: &'a str,
}

fn decode(part: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

impl<'a> Signed<'a> {
    /// `None` if the token is malformed, unsigned or signed with a shared secret.
    pub fn parse(token: &'a [u8]) -> Option<Signed<'a>> {
        let (message, signature) = str::from_utf8(token).ok()?.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        let mut fields = decode(header)?;
        normalize_algorithm(&mut fields);
        // RFC 7797's unencoded claims are not for tokens.
        let is_encoded = fields.get("b64").is_none_or(|value| *value == true);
        let header: Header = serde_json::from_value(fields.into()).ok()?;
        let is_supported = header.alg.family() != AlgorithmFamily::Hmac && header.crit.is_none();
        (is_encoded && is_supported).then_some(Signed { header, message, claims, signature })
    }

    /// The claims, if one of the keys has signed them.
    pub fn claims(&self, keys: &KeySet) -> Result<Value, Refusal> {
        let (message, mut refusal) = (self.message.as_bytes(), Refusal::UnknownKey);
        for key in keys.candidates(&self.header) {
            match jsonwebtoken::crypto::verify(self.signature, message, key, self.header.alg) {
                Ok(true) => return decode(self.claims).map(Value::from).ok_or(Refusal::Malformed),
                Ok(false) => refusal = Refusal::WrongSignature,
                Err(_) => return Err(Refusal::Malformed),
            }
        }
        Err(refusal)
    }
}

fn invalid(name: &str) -> Refusal {
    Refusal::InvalidClaim(name.to_owned())
}

/// The strings of a claim that is a string or a list.
fn strings(claim: &Value) -> impl Iterator<Item = &str> {
    let values = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
    values.iter().filter_map(Value::as_str)
}

/// The claim with this name, or else at this path through nested objects. Names can contain dots too,
/// as in `kubernetes.io.namespace`.
fn find<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| {
        let mut dots = path.match_indices('.');
        dots.find_map(|(dot, _)| find(claims.get(&path[..dot])?, &path[dot + 1..]))
    })
}

/// Checks the times, the issuer and the audience.
fn check_registered(claims: &Value, issuer: &str, audience: &str) -> Result<(), Refusal> {
    let time = |name: &str| claims[name].as_f64().ok_or_else(|| invalid(name));
    let now = runtime::clock::machine_time().0 as f64 / 1e9;
    if time("exp")? < now - SKEW_SECONDS {
        return Err(Refusal::Expired);
    }
    if !claims["nbf"].is_null() && time("nbf")? > now + SKEW_SECONDS {
        return Err(Refusal::NotYetValid);
    }
    if !is_issuer(issuer, claims["iss"].as_str().ok_or_else(|| invalid("iss"))?) {
        return Err(Refusal::WrongIssuer(issuer.to_owned()));
    }
    match &claims["aud"] {
        named if strings(named).any(|one| one == audience) => Ok(()),
        Value::Null => Err(invalid("aud")),
        _ => Err(Refusal::WrongAudience(audience.to_owned())),
    }
}

/// The bearer of a token with these claims, if the policy accepts them.
pub(crate) fn identity(
    policy: &Policy,
    audience: &str,
    claims: &Value,
) -> Result<Identity, Refusal> {
    check_registered(claims, &policy.issuer, audience)?;
    let is_granted = |scope: &str| {
        let granted = strings(&claims["scope"]).chain(strings(&claims["scp"]));
        granted.flat_map(str::split_whitespace).any(|one| one == scope)
    };
    if let Some(scope) = policy.missing_scope(is_granted) {
        return Err(Refusal::MissingScope(scope.to_owned()));
    }
    // Some providers let their users enter any address.
    let verified = &claims["email_verified"];
    if policy.claim == "email" && !(verified.is_null() || *verified == true || *verified == "true")
    {
        return Err(invalid("email_verified"));
    }
    let is_name = |name: &&str| {
        (1..=MAXIMUM_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control)
    };
    let claim = find(claims, &policy.claim).ok_or_else(|| invalid(&policy.claim))?;
    let (name, subject) =
        if claim.is_array() { ("sub", &claims["sub"]) } else { (policy.claim.as_str(), claim) };
    Ok(Identity {
        subject: subject.as_str().filter(is_name).ok_or_else(|| invalid(name))?.to_owned(),
        names: strings(claim).filter(is_name).map(str::to_owned).collect(),
    })
}
