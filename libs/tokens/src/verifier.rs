//! Verifies a token against a policy and the current keys of its issuer.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Header, Validation};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::key_set::KeySet;
use crate::policy::{GlobalDatabase, KeySource, Policy};
use crate::refresh::Keys;

pub const MAXIMUM_TOKEN_BYTES: usize = 16 << 10;
const MAXIMUM_NAME_BYTES: usize = 1_024;
/// How far the issuer's clock may differ from this machine's.
const SKEW_SECONDS: u64 = 60;
/// Scopes that request an ID token or its claims. Access tokens need not repeat them.
const OPENID_SCOPES: [&str; 6] =
    ["openid", "profile", "email", "address", "phone", "offline_access"];

/// Why a token is refused. The reason is for the operator, and must not be sent to the client.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the token is longer than {} KiB", MAXIMUM_TOKEN_BYTES >> 10)]
    TooLong,
    #[error("the token is malformed, unsigned, or signed with a shared secret")]
    Malformed,
    #[error("the issuer has no key with the token's key id and algorithm")]
    UnknownKey,
    #[error("the token's signature is wrong")]
    WrongSignature,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
    #[error("the token's issuer is not {0}")]
    WrongIssuer(String),
    #[error("the token's audience is not {0}")]
    WrongAudience(String),
    #[error("the token lacks the scope {0}")]
    MissingScope(String),
    #[error("the token has no valid claim \"{0}\"")]
    InvalidClaim(String),
    #[error("{0}")]
    Configuration(String),
}

/// The bearer of a valid token.
#[derive(Debug, PartialEq, Eq)]
pub struct Identity {
    /// The value of the policy's claim, or `sub` if that claim is a list.
    pub subject: String,
    /// The values of the policy's claim.
    pub names: Vec<String>,
}

/// A source's keys, and the task that refreshes them until this is dropped.
struct Followed {
    keys: Arc<Keys>,
    task: JoinHandle<()>,
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Default)]
struct Configured {
    policies: Vec<Policy>,
    sources: HashMap<KeySource, Followed>,
}

/// The token verifier of a node.
pub struct Verifier {
    /// Holds copies of the providers' keys.
    folder: PathBuf,
    runtime: Handle,
    database: OnceLock<Box<dyn Fn() -> GlobalDatabase + Send + Sync>>,
    configured: Mutex<Configured>,
}

impl Verifier {
    /// Must be called inside a tokio runtime, which will fetch the keys.
    pub fn new(folder: PathBuf) -> Verifier {
        crate::crypto::install();
        let (database, configured) = (OnceLock::new(), Mutex::default());
        Verifier { folder, runtime: Handle::current(), database, configured }
    }

    /// No token is accepted before this call.
    pub fn set_database(&self, database: impl Fn() -> GlobalDatabase + Send + Sync + 'static) {
        self.database.get_or_init(|| Box::new(database));
    }

    /// Follows the keys of these policies from now on, and refreshes those that it followed before.
    pub fn configure(&self, policies: Vec<Policy>) {
        let mut configured = self.configured.lock();
        configured.sources.retain(|source, _| policies.iter().any(|one| one.keys == *source));
        configured.sources.values().for_each(|source| source.keys.request_refresh());
        for policy in &policies {
            configured.sources.entry(policy.keys.clone()).or_insert_with(|| {
                let keys = Arc::new(Keys::new(policy.keys.clone(), &self.folder));
                Followed { task: self.runtime.spawn(Box::pin(Arc::clone(&keys).run())), keys }
            });
        }
        configured.policies = policies;
    }

    /// Messages for the node's status, about keys that are stale and policies that accept nothing.
    pub fn warnings(&self) -> Vec<String> {
        let database = self.database.get().map(|database| database());
        let configured = self.configured.lock();
        let unusable = configured.policies.iter().filter_map(|policy| {
            let reason = policy.audience_in(database.as_ref()?).err()?;
            Some(format!("A rule in pg_hba.conf refuses all tokens: {reason}."))
        });
        let stale = configured.sources.values().filter_map(|source| source.keys.warning());
        let mut warnings: Vec<String> = unusable.chain(stale).collect();
        warnings.sort();
        warnings.dedup();
        warnings
    }

    /// Waits for a few seconds at most, and only if the keys may be out of date.
    pub async fn verify(&self, policy: &Policy, token: &[u8]) -> Result<Identity, Refusal> {
        let token = token.trim_ascii();
        if token.len() > MAXIMUM_TOKEN_BYTES {
            return Err(Refusal::TooLong);
        }
        let keys = self.configured.lock().sources.get(&policy.keys).map(|one| one.keys.clone());
        let (Some(keys), Some(database)) = (keys, self.database.get()) else {
            return Err(Refusal::Configuration("the rule is no longer in force".to_owned()));
        };
        let audience = policy.audience_in(&database()).map_err(Refusal::Configuration)?;
        let header = jsonwebtoken::decode_header(token).map_err(|_| Refusal::Malformed)?;
        if header.alg.family() == AlgorithmFamily::Hmac || header.crit.is_some() {
            return Err(Refusal::Malformed);
        }
        keys.first_fetch().await;
        let check = |set: &KeySet| decode(token, &header, set, (&policy.issuer, &audience));
        let known = keys.current();
        let mut claims = check(&known);
        let may_need_key = matches!(claims, Err(Refusal::UnknownKey | Refusal::WrongSignature));
        if may_need_key && !known.has_id(&header) {
            keys.refresh_until(|set| set.has_id(&header)).await;
            claims = check(&keys.current());
        }
        // The issuer may have replaced a key without changing its id.
        if claims == Err(Refusal::WrongSignature) {
            keys.request_refresh();
        }
        identity(policy, &claims?)
    }
}

/// Checks the signature and the registered claims, and returns all claims.
fn decode(
    token: &[u8],
    header: &Header,
    keys: &KeySet,
    (issuer, audience): (&str, &str),
) -> Result<Value, Refusal> {
    let mut validation = Validation::new(header.alg);
    (validation.leeway, validation.validate_nbf) = (SKEW_SECONDS, true);
    validation.set_required_spec_claims(&["exp", "iss", "aud"]);
    validation.set_issuer(&[issuer]);
    validation.set_audience(&[audience]);
    let mut refusal = Refusal::UnknownKey;
    for key in keys.candidates(header) {
        let error = match jsonwebtoken::decode::<Value>(token, key, &validation) {
            Ok(decoded) => return Ok(decoded.claims),
            Err(error) => error,
        };
        refusal = match error.kind() {
            ErrorKind::InvalidSignature => Refusal::WrongSignature,
            ErrorKind::ExpiredSignature => Refusal::Expired,
            ErrorKind::ImmatureSignature => Refusal::NotYetValid,
            ErrorKind::InvalidIssuer => Refusal::WrongIssuer(issuer.to_owned()),
            ErrorKind::InvalidAudience => Refusal::WrongAudience(audience.to_owned()),
            ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
                Refusal::InvalidClaim(name.clone())
            }
            _ => Refusal::Malformed,
        };
        if refusal != Refusal::WrongSignature {
            break;
        }
    }
    Err(refusal)
}

/// The strings of a claim that is a string or a list.
fn strings(claim: &Value) -> impl Iterator<Item = &str> {
    let values = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
    values.iter().filter_map(Value::as_str)
}

fn identity(policy: &Policy, claims: &Value) -> Result<Identity, Refusal> {
    // The library also accepts a list that contains the issuer.
    if !claims["iss"].is_string() {
        return Err(Refusal::InvalidClaim("iss".to_owned()));
    }
    let granted = || strings(&claims["scope"]).chain(strings(&claims["scp"]));
    for scope in policy.scope.iter().flat_map(|all| all.split_whitespace()) {
        // A scope that is a URL selects the audience, and providers shorten it in the token.
        let is_optional = OPENID_SCOPES.contains(&scope) || scope.contains("://");
        if !is_optional && !granted().flat_map(str::split_whitespace).any(|one| one == scope) {
            return Err(Refusal::MissingScope(scope.to_owned()));
        }
    }
    // Some providers let their users enter any address.
    let verified = &claims["email_verified"];
    if policy.claim == "email" && !(verified.is_null() || *verified == true || *verified == "true")
    {
        return Err(Refusal::InvalidClaim("email_verified".to_owned()));
    }
    let is_name = |name: &&str| {
        (1..=MAXIMUM_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control)
    };
    let claim = &claims[policy.claim.as_str()];
    let subject = if claim.is_array() { "sub" } else { &policy.claim };
    match claims[subject].as_str().filter(is_name) {
        Some(subject) => Ok(Identity {
            subject: subject.to_owned(),
            names: strings(claim).filter(is_name).map(str::to_owned).collect(),
        }),
        None => Err(Refusal::InvalidClaim(subject.to_owned())),
    }
}
