//! What a token must have in order to be accepted, and where its issuer's keys are.

use std::fmt;
use std::path::PathBuf;

use url::{Host, Url};

/// The issuer of the tokens that `quorate token` signs.
pub const OWN_ISSUER: &str = "quorate";
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
const WELL_KNOWN: &str = "/.well-known/";
/// Scopes that request an ID token or its claims. Access tokens need not repeat them.
const OPENID_SCOPES: [&str; 6] =
    ["openid", "profile", "email", "address", "phone", "offline_access"];
/// With this ending, a client asks Microsoft Entra for all the scopes that it has been granted.
const ALL_GRANTED: &str = "/.default";

/// The audience that names one global database: a primary cluster and its standbys.
pub fn default_audience(global_id: &str) -> String {
    format!("urn:quorate:{global_id}")
}

/// The global database that a node serves.
#[derive(Clone, Debug)]
pub struct GlobalDatabase {
    pub id: String,
    /// It was restored or cloned from another database's archive.
    pub is_restored: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The issuer, or the address of its discovery document.
    pub issuer: String,
    /// `None` stands for the [`default_audience`].
    pub audience: Option<String>,
    /// The only global database for which this policy accepts tokens.
    pub global_id: Option<String>,
    /// The claim that has the name, or the names, to be mapped to a role. Dots can lead into nested
    /// objects.
    pub claim: String,
    /// The scopes that a client must request, separated by spaces.
    pub scope: Option<String>,
    /// Whether a token must have the scopes that are URLs. If `None`, it need not, and the status warns.
    pub requires_url_scopes: Option<bool>,
    pub keys: KeySource,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeySource {
    pub location: KeyLocation,
    /// A PEM file with the CAs to trust instead of the system's.
    pub authorities: Option<PathBuf>,
}

/// Where a JSON Web Key Set is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KeyLocation {
    File(PathBuf),
    Url(Url),
    /// At the address that the issuer's discovery document gives.
    Discovery {
        issuer: String,
        document: Url,
    },
}

impl Policy {
    /// The audience that a token for `database` must have.
    ///
    /// An audience that the operator chose is the same in a clone that shares the configuration.
    /// So a clone accepts it only if the policy has the clone's id.
    pub(crate) fn audience_in(&self, database: &GlobalDatabase) -> Result<String, String> {
        let GlobalDatabase { id, is_restored } = database;
        match (&self.global_id, &self.audience) {
            (Some(wanted), _) if !wanted.eq_ignore_ascii_case(id) => {
                Err(format!("the rule is for global database {wanted}, but this is {id}"))
            }
            (None, Some(audience)) if *is_restored => Err(format!(
                "this database was restored or cloned, so audience \"{audience}\" needs global_id={id}"
            )),
            (_, Some(audience)) => Ok(audience.clone()),
            (_, None) => Ok(default_audience(id)),
        }
    }

    fn scopes(&self) -> impl Iterator<Item = &str> {
        let all = self.scope.iter().flat_map(|all| all.split_whitespace());
        all.filter(|scope| {
            !(OPENID_SCOPES.contains(scope) || is_url(scope) && scope.ends_with(ALL_GRANTED))
        })
    }

    /// The first scope that the policy requires, and that `is_granted` denies.
    pub(crate) fn missing_scope(&self, is_granted: impl Fn(&str) -> bool) -> Option<&str> {
        self.scopes().find(|scope| match scope.rsplit_once('/').filter(|_| is_url(scope)) {
            // Some providers put only the URL's last part into the token.
            Some((_, last)) => {
                self.requires_url_scopes == Some(true) && !is_granted(scope) && !is_granted(last)
            }
            None => !is_granted(scope),
        })
    }

    /// A scope that is not required, although the operator has not said so.
    pub fn unchecked_scope(&self) -> Option<&str> {
        self.scopes().find(|scope| is_url(scope) && self.requires_url_scopes.is_none())
    }

    /// The address of the issuer's OpenID Connect discovery document.
    pub fn discovery_address(&self) -> String {
        discovery_address(&self.issuer)
    }
}

fn is_url(scope: &str) -> bool {
    scope.contains("://")
}

fn discovery_address(issuer: &str) -> String {
    match issuer.contains(WELL_KNOWN) {
        true => issuer.to_owned(),
        false => format!("{}{DISCOVERY_PATH}", issuer.trim_end_matches('/')),
    }
}

/// Whether `named` is the issuer of a rule. If the rule has the address of a discovery document, the
/// issuer is that address without `/.well-known/NAME`, which RFC 8414 puts before the issuer's path.
pub(crate) fn is_issuer(of_rule: &str, named: &str) -> bool {
    named == of_rule
        || of_rule.split_once(WELL_KNOWN).is_some_and(|(before, after)| {
            let path = after.find('/').map_or("", |start| &after[start..]);
            named.trim_suffix('/').strip_prefix(before) == Some(path)
        })
}

impl KeyLocation {
    /// Reads `text` as a URL if it has a scheme, and otherwise as a path.
    pub fn named(text: &str) -> Result<KeyLocation, String> {
        match text.contains("://") {
            true => secure_url(text).map(KeyLocation::Url),
            false => Ok(KeyLocation::File(text.into())),
        }
    }

    pub fn of_issuer(issuer: &str) -> Result<KeyLocation, String> {
        secure_url(issuer)?;
        let document = secure_url(&discovery_address(issuer))?;
        Ok(KeyLocation::Discovery { issuer: issuer.to_owned(), document })
    }
}

impl fmt::Display for KeyLocation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyLocation::File(path) => path.display().fmt(formatter),
            KeyLocation::Url(url) => url.fmt(formatter),
            KeyLocation::Discovery { issuer, .. } => issuer.fmt(formatter),
        }
    }
}

pub(crate) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// Parses a URL from which keys can be fetched without trusting the network.
pub(crate) fn secure_url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).map_err(|error| format!("invalid URL \"{text}\": {error}"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("the URL of an issuer or a key set must not have a user or password".to_owned());
    }
    match url.scheme() == "https" || url.scheme() == "http" && is_loopback(&url) {
        true => Ok(url),
        false => Err(format!("\"{text}\" must use https, unless it is a loopback address")),
    }
}
