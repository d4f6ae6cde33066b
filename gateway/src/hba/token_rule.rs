//! The options of the `jwt` and `oauth` methods.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use tokens::{KeyLocation, KeySource, OWN_ISSUER, Policy};

use super::AuthMethod;

const OPTIONS: [&str; 10] = [
    "issuer",
    "audience",
    "global_id",
    "jwks",
    "ca",
    "claim",
    "scope",
    "url_scopes",
    "map",
    "max_session_age",
];

#[derive(Clone, Debug)]
pub struct TokenRule {
    pub policy: Policy,
    pub max_session_age: Option<Duration>,
}

/// PostgreSQL's `validator` names the library that checks tokens. It is accepted, and the built-in
/// verifier is always used.
pub(super) fn is_option(method: AuthMethod, name: &str) -> bool {
    OPTIONS.contains(&name) || method == AuthMethod::OAuth && name == "validator"
}

impl TokenRule {
    /// As in PostgreSQL, the last value of a repeated option counts.
    pub(super) fn new(method: AuthMethod, options: &[(&str, &str)]) -> Result<TokenRule, String> {
        let options = BTreeMap::from_iter(options.iter().copied());
        let text = |name: &str| options.get(name).map(|value| (*value).to_owned());
        if method == AuthMethod::OAuth
            && let Some(name) = ["issuer", "scope"].iter().find(|name| text(name).is_none())
        {
            return Err(format!(
                "authentication method \"oauth\" requires argument \"{name}\" to be set"
            ));
        }
        let location = match (text("jwks"), text("issuer")) {
            (Some(keys), _) => KeyLocation::named(&keys)?,
            (None, Some(issuer)) => KeyLocation::of_issuer(&issuer)?,
            (None, None) => {
                let message = "authentication method \"jwt\" requires argument \"issuer\" or \"jwks\" to be set";
                return Err(message.to_owned());
            }
        };
        let age = text("max_session_age").map(|age| units::time_between("1s", "365d")(&age));
        let age = age.transpose().map_err(|error| format!("invalid max_session_age: {error}"))?;
        let requires_url_scopes = match options.get("url_scopes").copied() {
            None => None,
            Some("require") => Some(true),
            Some("ignore") => Some(false),
            Some(_) => return Err("invalid url_scopes: expected require or ignore".to_owned()),
        };
        let policy = Policy {
            issuer: text("issuer").unwrap_or_else(|| OWN_ISSUER.to_owned()),
            audience: text("audience"),
            global_id: text("global_id"),
            claim: text("claim").unwrap_or_else(|| "sub".to_owned()),
            scope: text("scope"),
            requires_url_scopes,
            keys: KeySource { location, authorities: text("ca").map(Into::into) },
        };
        Ok(TokenRule { policy, max_session_age: age })
    }

    /// The key set and the CAs of its provider, as far as they are files.
    pub(super) fn files(&self) -> impl Iterator<Item = &Path> {
        let KeySource { location, authorities } = &self.policy.keys;
        let file = match location {
            KeyLocation::File(path) => Some(path.as_path()),
            KeyLocation::Url(_) | KeyLocation::Discovery { .. } => None,
        };
        file.into_iter().chain(authorities.as_deref())
    }
}
