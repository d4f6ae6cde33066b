//! Verifies a token against a policy and the current keys of its issuer.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::claims::{Signed, identity};
use crate::fetch::FileReader;
use crate::policy::{GlobalDatabase, KeySource, Policy};
use crate::refresh::Keys;

pub const MAXIMUM_TOKEN_BYTES: usize = 16 << 10;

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
    read: FileReader,
    runtime: Handle,
    database: OnceLock<Box<dyn Fn() -> GlobalDatabase + Send + Sync>>,
    configured: Mutex<Configured>,
}

impl Verifier {
    /// Must be called inside a tokio runtime, which will fetch the keys.
    pub fn new(folder: PathBuf, read: FileReader) -> Verifier {
        crate::crypto::install();
        let (database, configured) = (OnceLock::new(), Mutex::default());
        Verifier { folder, read, runtime: Handle::current(), database, configured }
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
                let keys =
                    Arc::new(Keys::new(policy.keys.clone(), &self.folder, self.read.clone()));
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
        let signed = Signed::parse(token).ok_or(Refusal::Malformed)?;
        keys.first_fetch().await;
        let known = keys.current();
        let mut claims = signed.claims(&known);
        let may_need_key = matches!(claims, Err(Refusal::UnknownKey | Refusal::WrongSignature));
        if may_need_key && !known.has_id(&signed.header) {
            keys.refresh_until(|set| set.has_id(&signed.header)).await;
            claims = signed.claims(&keys.current());
        }
        // The issuer may have replaced a key without changing its id.
        if claims == Err(Refusal::WrongSignature) {
            keys.request_refresh();
        }
        identity(policy, &audience, &claims?)
    }
}
