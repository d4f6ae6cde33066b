//! Host-based authentication: parses and matches rules in the format of PostgreSQL's `pg_hba.conf`.
//!
//! The first matching rule decides, and a connection that matches none is rejected. The gateway has
//! no Unix sockets, and applies rules only to TLS connections, so `local` and `hostnossl` rules are
//! parsed but never match. Unsupported features (host names, included files, external
//! authentication services) are errors, so that no rule is silently ignored.

mod identity_map;
mod portable;
mod token_rule;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::str::FromStr;

use regex::Regex;

pub use self::identity_map::{Mapping, parse_maps};
pub use self::portable::{replace_paths, split_own_rules};
pub use self::token_rule::TokenRule;

const MAXIMUM_WARNINGS: usize = 10;

/// How a client must authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthMethod {
    Trust,
    Scram,
    /// A client certificate whose common name is the role's name, or is mapped to it.
    Cert,
    /// A token in the password message.
    Jwt,
    /// A token by SASL OAUTHBEARER.
    OAuth,
    /// The connection is always rejected.
    Reject,
}

/// The `clientcert` option of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificate {
    #[default]
    NotRequired,
    /// The certificate must be signed by the cluster's CA.
    VerifyCa,
    /// The certificate must be signed by the cluster's CA, and its common name must be the name of
    /// the role that logs in.
    VerifyFull,
}

impl ClientCertificate {
    /// The option as written in `pg_hba.conf`; `None` for the default.
    pub fn option(self) -> Option<&'static str> {
        match self {
            ClientCertificate::NotRequired => None,
            ClientCertificate::VerifyCa => Some("clientcert=verify-ca"),
            ClientCertificate::VerifyFull => Some("clientcert=verify-full"),
        }
    }
}

/// PostgreSQL's authentication methods. `None` marks those that are not supported.
const METHODS: &[(&str, Option<AuthMethod>)] = &[
    ("trust", Some(AuthMethod::Trust)),
    ("reject", Some(AuthMethod::Reject)),
    ("scram-sha-256", Some(AuthMethod::Scram)),
    // PostgreSQL also uses SCRAM for `md5` if the stored password is a SCRAM verifier. Quorate
    // stores all passwords that way.
    ("md5", Some(AuthMethod::Scram)),
    ("cert", Some(AuthMethod::Cert)),
    ("jwt", Some(AuthMethod::Jwt)),
    ("oauth", Some(AuthMethod::OAuth)),
    ("password", None),
    ("peer", None),
    ("ident", None),
    ("gss", None),
    ("sspi", None),
    ("pam", None),
    ("bsd", None),
    ("ldap", None),
    ("radius", None),
];

/// The connection types of `pg_hba.conf`, each with whether a connection to the gateway can ever
/// match it.
const CONNECTIONS: &[(&str, bool)] = &[
    ("local", false),
    ("host", true),
    ("hostssl", true),
    ("hostnossl", false),
    ("hostgssenc", false),
    ("hostnogssenc", true),
];

/// A database or role name in a rule. A quoted `"all"` is a name, not the keyword.
#[derive(Clone, Debug)]
pub struct Name {
    pub text: String,
    matcher: NameMatcher,
}

#[derive(Clone, Debug)]
enum NameMatcher {
    All,
    /// Matches if the database has the same name as the role.
    SameUser,
    /// Matches if the user is a member of the role that has the same name as the database.
    SameRole,
    /// Matches nothing, because it is for physical replication, which is not supported.
    Replication,
    MemberOf(String),
    Pattern(Regex),
    Literal,
}

/// The client addresses that a rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addresses {
    /// `all`, or a `local` rule, which has no address field.
    All,
    Network {
        address: IpAddr,
        mask: IpAddr,
    },
}

impl FromStr for Addresses {
    type Err = String;

    /// Parses one address, or a network in CIDR notation.
    fn from_str(text: &str) -> Result<Addresses, String> {
        let whole = || (text, if text.contains(':') { "128" } else { "32" });
        let (address, bits) = text.split_once('/').unwrap_or_else(whole);
        network(address, bits)
    }
}

impl Addresses {
    pub(crate) fn contains(self, client: IpAddr) -> bool {
        match (self, client.to_canonical()) {
            (Addresses::All, _) => true,
            (
                Addresses::Network { address: IpAddr::V4(address), mask: IpAddr::V4(mask) },
                IpAddr::V4(client),
            ) => address.to_bits() & mask.to_bits() == client.to_bits() & mask.to_bits(),
            (
                Addresses::Network { address: IpAddr::V6(address), mask: IpAddr::V6(mask) },
                IpAddr::V6(client),
            ) => address.to_bits() & mask.to_bits() == client.to_bits() & mask.to_bits(),
            _ => false,
        }
    }
}

/// A parsed `pg_hba.conf` rule.
#[derive(Clone, Debug)]
pub struct Rule {
    pub connection: &'static str,
    pub databases: Vec<Name>,
    pub users: Vec<Name>,
    pub addresses: Addresses,
    pub method: &'static str,
    pub client_certificate: ClientCertificate,
    /// Set for the methods `jwt` and `oauth`.
    pub token: Option<TokenRule>,
    /// The identity map in `pg_ident.conf`. Without one, a token or certificate must name the role.
    pub map: Option<String>,
    /// The options other than `clientcert`, as they are written.
    pub options: Vec<String>,
    /// The authentication method; `None` if the rule's connection type (such as `local`) can never
    /// match a connection to the gateway.
    auth_method: Option<AuthMethod>,
}

/// A line of the file that is neither empty nor a comment.
#[derive(Clone, Debug)]
pub struct Line<T = Rule> {
    /// The line number, starting at 1.
    pub number: usize,
    /// The rule, or its parse error.
    pub rule: Result<T, String>,
}

/// The attributes of a connection that rules are matched against.
#[derive(Clone, Copy, Debug)]
pub struct LoginAttempt<'a> {
    pub address: IpAddr,
    pub database: &'a str,
    pub user: &'a str,
    /// Roles that the user is a member of, itself included.
    pub member_of: &'a [String],
}

/// A validated list of rules, with the identity maps that they use.
#[derive(Clone, Debug)]
pub struct HbaRules {
    rules: Vec<Rule>,
    mappings: Vec<Mapping>,
    /// Other lists of rules, each of which must admit a client too.
    limits: Vec<Vec<Rule>>,
}

impl Default for HbaRules {
    /// Requires a password from every client.
    fn default() -> HbaRules {
        HbaRules::new(parse(HbaRules::DEFAULT)).expect("the rule is correct")
    }
}

impl HbaRules {
    /// The rule that applies when there is no `pg_hba.conf`.
    pub const DEFAULT: &str = "hostssl all all all scram-sha-256";

    /// Fails with the line number and error of the first invalid line.
    pub fn new(lines: Vec<Line>) -> Result<HbaRules, (usize, String)> {
        Ok(HbaRules { rules: all_valid(lines)?, mappings: Vec::new(), limits: Vec::new() })
    }

    /// From now on, admits only the clients that the rules of `other` admit too.
    pub fn limit_to(&mut self, other: HbaRules) {
        self.limits.push(other.rules);
    }

    /// The files that the token rules name, with their paths as they are written.
    pub fn key_files(&self) -> impl Iterator<Item = &Path> {
        self.token_rules().flat_map(TokenRule::files)
    }

    /// Whether some rule admits clients without any proof of their identity.
    pub fn trusts_anybody(&self) -> bool {
        self.usable().any(Rule::needs_no_proof)
    }

    /// Fails like [`HbaRules::new`].
    pub fn set_maps(&mut self, lines: Vec<Line<Mapping>>) -> Result<(), (usize, String)> {
        all_valid(lines).map(|mappings| self.mappings = mappings)
    }

    /// The rules that can match a connection.
    fn usable(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(|rule| rule.auth_method.is_some())
    }

    pub fn token_rules(&self) -> impl Iterator<Item = &TokenRule> {
        self.usable().filter_map(|rule| rule.token.as_ref())
    }

    /// The identity maps that the rules name.
    pub fn maps(&self) -> BTreeSet<&str> {
        self.usable().filter_map(|rule| rule.map.as_deref()).collect()
    }

    /// Messages about what is valid, but admits more or fewer clients than it seems to.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = BTreeSet::new();
        if self.rules.is_empty() {
            warnings.insert(
                "pg_hba.conf has no rule, so nobody can log in. Add one, and reload.".to_owned(),
            );
        }
        for scope in self.token_rules().filter_map(|rule| rule.policy.unchecked_scope()) {
            warnings.insert(format!(
                "A rule in pg_hba.conf accepts tokens without its scope {scope}. Add url_scopes=require or url_scopes=ignore to it, and reload."
            ));
        }
        for map in self.maps() {
            let mut mappings = self.mappings.iter().filter(|one| one.map == map).peekable();
            if mappings.peek().is_none() {
                warnings.insert(format!(
                    "pg_ident.conf has no line for the map \"{map}\", so nobody can log in by it. Add one, and reload."
                ));
            }
            warnings.extend(mappings.filter(|one| one.is_unanchored()).map(|one| {
                format!(
                    "In the map \"{map}\" of pg_ident.conf, \"{}\" is an unanchored pattern, which also matches longer names. Write it as /^…$, and reload.",
                    one.identity
                )
            }));
        }
        warnings.into_iter().take(MAXIMUM_WARNINGS).collect()
    }

    /// Whether the bearer of a token or certificate with this name may log in as the attempt's role.
    pub fn may_log_in(&self, map: Option<&str>, name: &str, attempt: LoginAttempt<'_>) -> bool {
        let Some(map) = map else { return name == attempt.user };
        self.mappings.iter().any(|mapping| mapping.map == map && mapping.allows(name, attempt))
    }

    /// Whether any rule checks client certificates. The server requests one only in that case.
    pub fn use_client_certificates(&self) -> bool {
        let wants = |rule: &Rule| rule.client_certificate != ClientCertificate::NotRequired;
        self.rules.iter().any(wants)
    }

    /// The first matching rule, with its method. With limits, it is the strictest of each list's
    /// first match; there is none if they ask for different proofs.
    pub fn find_match(&self, attempt: LoginAttempt<'_>) -> Option<(AuthMethod, &Rule)> {
        let mut strictest = first_match(&self.rules, attempt)?;
        for limit in &self.limits {
            let other = first_match(limit, attempt)?;
            // The keys and maps of a limit are not loaded, so it can only add a password.
            if strictest.needs_no_proof() && other.auth_method == Some(AuthMethod::Scram) {
                strictest = other;
            } else if !other.needs_no_proof() && !other.needs_same_proof(strictest) {
                return None;
            }
        }
        Some((strictest.auth_method?, strictest))
    }
}

fn first_match<'a>(rules: &'a [Rule], attempt: LoginAttempt<'_>) -> Option<&'a Rule> {
    rules.iter().find(|rule| {
        rule.auth_method.is_some()
            && rule.addresses.contains(attempt.address)
            && rule.databases.iter().any(|name| name.matches(attempt.database, attempt))
            && rule.users.iter().any(|name| name.matches(attempt.user, attempt))
    })
}

impl Rule {
    fn needs_no_proof(&self) -> bool {
        self.auth_method == Some(AuthMethod::Trust)
            && self.client_certificate == ClientCertificate::NotRequired
    }

    fn needs_same_proof(&self, other: &Rule) -> bool {
        self.auth_method == other.auth_method
            && self.client_certificate == other.client_certificate
            && self.options_without_paths().eq(other.options_without_paths())
    }
}

fn all_valid<T>(lines: Vec<Line<T>>) -> Result<Vec<T>, (usize, String)> {
    lines.into_iter().map(|line| line.rule.map_err(|error| (line.number, error))).collect()
}

impl Name {
    fn matches(&self, name: &str, attempt: LoginAttempt<'_>) -> bool {
        let is_member = |role: &str| attempt.member_of.iter().any(|group| group == role);
        match &self.matcher {
            NameMatcher::All => true,
            NameMatcher::SameUser => attempt.database == attempt.user,
            NameMatcher::SameRole => is_member(attempt.database),
            NameMatcher::Replication => false,
            NameMatcher::MemberOf(group) => is_member(group),
            NameMatcher::Pattern(pattern) => pattern.is_match(name),
            NameMatcher::Literal => self.text == name,
        }
    }
}

/// A token of a line. A field is a comma-separated list of tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Token {
    text: String,
    is_quoted: bool,
}

/// Parses a whole file. Invalid lines are returned with their errors.
pub fn parse(text: &str) -> Vec<Line> {
    parse_lines(text, rule)
}

fn parse_lines<T>(text: &str, rule: fn(&[Vec<Token>]) -> Result<T, String>) -> Vec<Line<T>> {
    let (mut lines, text) = (Vec::new(), text.replace("\r\n", "\n").replace('\r', "\n"));
    let mut physical = text.lines().enumerate();
    while let Some((index, first)) = physical.next() {
        let mut whole = first.to_owned();
        while whole.ends_with('\\') {
            whole.pop();
            let Some((_, more)) = physical.next() else { break };
            whole.push_str(more);
        }
        let fields = fields(&whole);
        // A name that was not UTF-8 would never match, even in a rule that rejects.
        if fields.iter().flatten().any(|token| token.text.contains(char::REPLACEMENT_CHARACTER)) {
            lines.push(Line { number: index + 1, rule: Err("the line is not UTF-8".to_owned()) });
        } else if !fields.is_empty() {
            lines.push(Line { number: index + 1, rule: rule(&fields) });
        }
    }
    lines
}

/// Splits a line into fields at whitespace, and fields into tokens at commas. `#` starts a comment.
fn fields(line: &str) -> Vec<Vec<Token>> {
    let mut fields: Vec<Vec<Token>> = Vec::new();
    // A comma continues the field, even across whitespace.
    let mut continues_field = false;
    let mut rest = line.trim_start();
    while !rest.is_empty() && !rest.starts_with('#') {
        let (token, after) = token(rest);
        match fields.last_mut().filter(|_| continues_field) {
            Some(field) => field.push(token),
            None => fields.push(vec![token]),
        }
        let after_comma = after.strip_prefix(',');
        continues_field = after_comma.is_some();
        rest = after_comma.unwrap_or(after).trim_start();
    }
    fields
}

/// Splits off the first token. Inside quotes, whitespace, commas and `#` are literal, and `""` is a
/// quote.
fn token(text: &str) -> (Token, &str) {
    let mut token = Token { text: String::new(), is_quoted: text.starts_with('"') };
    let (mut in_quotes, mut was_quote) = (false, false);
    for (place, letter) in text.char_indices() {
        if !in_quotes && (letter.is_whitespace() || letter == ',' || letter == '#') {
            return (token, &text[place..]);
        }
        if letter == '"' {
            in_quotes = !in_quotes;
            if in_quotes && was_quote {
                token.text.push('"');
            }
            was_quote = !in_quotes;
        } else {
            was_quote = false;
            token.text.push(letter);
        }
    }
    (token, "")
}

/// Returns the field's token, or an error if it has several.
fn single<'a>(field: &'a [Token], what: &str) -> Result<&'a Token, String> {
    match field {
        [token] => Ok(token),
        _ => Err(format!("multiple values specified for {what}")),
    }
}

fn rule(fields: &[Vec<Token>]) -> Result<Rule, String> {
    let mut rest = fields.iter().map(Vec::as_slice);
    let mut next = |what: &str| rest.next().ok_or_else(|| format!("end-of-line before {what}"));
    let connection = &single(next("connection type")?, "connection type")?.text;
    if connection.starts_with("include") {
        return Err(format!("{connection} is not supported: write all rules into one file"));
    }
    let (connection, exists) = CONNECTIONS
        .iter()
        .find(|(name, _)| name == connection)
        .ok_or_else(|| format!("invalid connection type \"{connection}\""))?;
    let databases = next("database specification")?;
    let databases = databases.iter().map(database).collect::<Result<_, _>>()?;
    let users = next("role specification")?.iter().map(user).collect::<Result<_, _>>()?;
    let mut addresses = Addresses::All;
    if *connection != "local" {
        let written = single(next("IP address specification")?, "host address")?;
        if written.is_quoted || written.text != "all" {
            addresses = match written.text.split_once('/') {
                Some((address, bits)) => network(address, bits)?,
                None => {
                    let address = address(&written.text)?;
                    let mask = single(next("netmask specification")?, "netmask")?;
                    with_mask(address, &mask.text)?
                }
            };
        }
    }
    let written = &single(next("authentication method")?, "authentication type")?.text;
    let (method, auth_method) = METHODS
        .iter()
        .find(|(name, _)| name == written)
        .ok_or_else(|| format!("invalid authentication method \"{written}\""))?;
    if *exists && auth_method.is_none() {
        return Err(format!("authentication method \"{method}\" is not supported"));
    }
    if *method == "cert" && *connection != "hostssl" {
        return Err("cert authentication is only supported on hostssl connections".to_owned());
    }
    let mut client_certificate = match *method {
        "cert" => ClientCertificate::VerifyFull,
        _ => ClientCertificate::NotRequired,
    };
    let token_method = auth_method.filter(|one| matches!(one, AuthMethod::Jwt | AuthMethod::OAuth));
    let mut options = Vec::new();
    for option in rest.flatten() {
        if let Some((name, value)) = option.text.split_once('=')
            && (token_method.is_some_and(|method| token_rule::is_option(method, name))
                || (*method, name) == ("cert", "map"))
        {
            if value.is_empty() && name != "scope" {
                return Err(format!("authentication option \"{name}\" must not be empty"));
            }
            options.push((name, value));
            continue;
        }
        let wanted = option_value(&option.text, connection)?;
        if *method == "cert" && wanted != ClientCertificate::VerifyFull {
            let why =
                "clientcert can only be set to \"verify-full\" when using \"cert\" authentication";
            return Err(why.to_owned());
        }
        client_certificate = wanted;
    }
    Ok(Rule {
        connection,
        databases,
        users,
        addresses,
        method,
        client_certificate,
        token: token_method.map(|method| TokenRule::new(method, &options)).transpose()?,
        map: options.iter().rfind(|(name, _)| *name == "map").map(|(_, map)| (*map).to_owned()),
        options: options.iter().map(|(name, value)| format!("{name}={value}")).collect(),
        auth_method: auth_method.filter(|_| *exists),
    })
}

fn option_value(option: &str, connection: &str) -> Result<ClientCertificate, String> {
    match option.split_once('=') {
        None => Err(format!("authentication option not in name=value format: {option}")),
        Some(("clientcert", _)) if connection != "hostssl" => {
            Err("clientcert can only be configured for \"hostssl\" rows".to_owned())
        }
        Some(("clientcert", "verify-ca")) => Ok(ClientCertificate::VerifyCa),
        Some(("clientcert", "verify-full")) => Ok(ClientCertificate::VerifyFull),
        Some(("clientcert", value)) => Err(format!("invalid value for clientcert: \"{value}\"")),
        Some((name, _)) => Err(format!("unrecognized authentication option name: \"{name}\"")),
    }
}

fn database(token: &Token) -> Result<Name, String> {
    let matcher = match token.text.as_str() {
        "all" if !token.is_quoted => NameMatcher::All,
        "sameuser" if !token.is_quoted => NameMatcher::SameUser,
        "samerole" | "samegroup" if !token.is_quoted => NameMatcher::SameRole,
        "replication" if !token.is_quoted => NameMatcher::Replication,
        _ => other_name(token)?,
    };
    Ok(Name { text: token.text.clone(), matcher })
}

fn user(token: &Token) -> Result<Name, String> {
    let matcher = match token.text.strip_prefix('+') {
        Some(group) if !token.is_quoted => NameMatcher::MemberOf(group.to_owned()),
        _ if token.text == "all" && !token.is_quoted => NameMatcher::All,
        _ => other_name(token)?,
    };
    Ok(Name { text: token.text.clone(), matcher })
}

fn other_name(token: &Token) -> Result<NameMatcher, String> {
    if token.text.starts_with('@') && !token.is_quoted {
        return Err(format!("{} is not supported: list the names in the rule", token.text));
    }
    match token.text.strip_prefix('/') {
        Some(pattern) => match Regex::new(pattern) {
            Ok(pattern) => Ok(NameMatcher::Pattern(pattern)),
            Err(_) => Err(format!("invalid regular expression \"{pattern}\"")),
        },
        None => Ok(NameMatcher::Literal),
    }
}

fn address(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| {
        format!("\"{text}\" is not an IP address; host and network names are not supported")
    })
}

/// Parses CIDR notation such as `10.0.0.0/8`, already split at the slash.
fn network(text: &str, bits: &str) -> Result<Addresses, String> {
    let address = address(text)?;
    let invalid = || format!("invalid CIDR mask in address \"{text}/{bits}\"");
    let most = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits.parse::<u32>().ok().filter(|bits| *bits <= most).ok_or_else(invalid)?;
    // For a prefix length of zero the shift overflows, and the mask is zero.
    let mask = match address {
        IpAddr::V4(_) => Ipv4Addr::from_bits(u32::MAX.checked_shl(32 - bits).unwrap_or(0)).into(),
        IpAddr::V6(_) => Ipv6Addr::from_bits(u128::MAX.checked_shl(128 - bits).unwrap_or(0)).into(),
    };
    Ok(Addresses::Network { address, mask })
}

fn with_mask(address: IpAddr, mask: &str) -> Result<Addresses, String> {
    let mask: IpAddr = mask.parse().map_err(|_| format!("invalid IP mask \"{mask}\""))?;
    match address.is_ipv4() == mask.is_ipv4() {
        true => Ok(Addresses::Network { address, mask }),
        false => Err("IP address and mask do not match".to_owned()),
    }
}

#[cfg(test)]
#[path = "hba_tests.rs"]
mod tests;
