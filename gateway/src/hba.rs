//! Host-based authentication: parses and matches rules in the format of PostgreSQL's `pg_hba.conf`.
//!
//! The first matching rule decides, and a connection that matches none is rejected. The gateway has
//! no Unix sockets, and applies rules only to TLS connections, so `local` and `hostnossl` rules are
//! parsed but never match. Unsupported features (host names, included files, external
//! authentication services) are errors, so that no rule is silently ignored.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use regex::Regex;

/// How a client must authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    Nothing,
    Password,
    /// A client certificate whose common name is the role's name.
    Certificate,
    /// The connection is always rejected.
    Refused,
}

/// The `clientcert` option of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificate {
    #[default]
    NotAsked,
    /// The certificate must be signed by the cluster's CA.
    Valid,
    /// As `VerifyCa`, and its common name must be the role's name.
    OfRole,
}

impl ClientCertificate {
    /// The option as written in `pg_hba.conf`; `None` for the default.
    pub fn option(self) -> Option<&'static str> {
        match self {
            ClientCertificate::NotAsked => None,
            ClientCertificate::Valid => Some("clientcert=verify-ca"),
            ClientCertificate::OfRole => Some("clientcert=verify-full"),
        }
    }
}

/// PostgreSQL's authentication methods. `None` marks those that are not supported.
const METHODS: &[(&str, Option<Proof>)] = &[
    ("trust", Some(Proof::Nothing)),
    ("reject", Some(Proof::Refused)),
    ("scram-sha-256", Some(Proof::Password)),
    // PostgreSQL also uses SCRAM for `md5` if the stored password is a SCRAM verifier, as all are
    // here.
    ("md5", Some(Proof::Password)),
    ("cert", Some(Proof::Certificate)),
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

/// The connection types, and whether a connection to the gateway can match each.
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
    means: Meaning,
}

#[derive(Clone, Debug)]
enum Meaning {
    All,
    /// The database has the role's name.
    SameUser,
    /// The role is a member of the role that has the database's name.
    SameRole,
    /// Matches nothing, because replication connections are not supported.
    Replication,
    MemberOf(String),
    Pattern(Regex),
    Exactly,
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

impl Addresses {
    fn contain(self, client: IpAddr) -> bool {
        match (self, client) {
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
    /// `None` if the rule's connection type never matches.
    proof: Option<Proof>,
}

/// A line of the file that is neither empty nor a comment.
#[derive(Clone, Debug)]
pub struct Line {
    /// The line number, starting at 1.
    pub number: usize,
    /// The rule, or its parse error.
    pub rule: Result<Rule, String>,
}

/// The attributes of a connection that rules are matched against.
#[derive(Clone, Copy, Debug)]
pub struct Visitor<'a> {
    pub address: IpAddr,
    pub database: &'a str,
    pub user: &'a str,
    /// Roles that the user is a member of, itself included.
    pub member_of: &'a [String],
}

/// A validated list of rules.
#[derive(Clone, Debug)]
pub struct Rules {
    rules: Vec<Rule>,
}

impl Default for Rules {
    /// Requires a password from every client.
    fn default() -> Rules {
        Rules::new(parse(Rules::DEFAULT)).expect("the rule is correct")
    }
}

impl Rules {
    /// The rule that applies when there is no `pg_hba.conf`.
    pub const DEFAULT: &str = "hostssl all all all scram-sha-256";

    /// Fails with the line number and error of the first invalid line.
    pub fn new(lines: Vec<Line>) -> Result<Rules, (usize, String)> {
        let rules = lines.into_iter().map(|line| line.rule.map_err(|error| (line.number, error)));
        Ok(Rules { rules: rules.collect::<Result<_, _>>()? })
    }

    /// Whether any rule checks client certificates. The server requests one only in that case.
    pub fn want_certificates(&self) -> bool {
        let wants = |rule: &Rule| rule.client_certificate != ClientCertificate::NotAsked;
        self.rules.iter().any(wants)
    }

    /// The method and `clientcert` option of the first matching rule.
    pub fn of(&self, visitor: Visitor<'_>) -> Option<(Proof, ClientCertificate)> {
        let client = visitor.address.to_canonical();
        self.rules.iter().find_map(|rule| {
            let proof = rule.proof?;
            let fits = rule.addresses.contain(client)
                && rule.databases.iter().any(|name| name.fits(visitor.database, visitor))
                && rule.users.iter().any(|name| name.fits(visitor.user, visitor));
            fits.then_some((proof, rule.client_certificate))
        })
    }
}

impl Name {
    fn fits(&self, name: &str, visitor: Visitor<'_>) -> bool {
        let is_member = |role: &str| visitor.member_of.iter().any(|group| group == role);
        match &self.means {
            Meaning::All => true,
            Meaning::SameUser => visitor.database == visitor.user,
            Meaning::SameRole => is_member(visitor.database),
            Meaning::Replication => false,
            Meaning::MemberOf(group) => is_member(group),
            Meaning::Pattern(pattern) => pattern.is_match(name),
            Meaning::Exactly => self.text == name,
        }
    }
}

/// A token of a line. A field is a comma-separated list of tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Word {
    text: String,
    is_quoted: bool,
}

/// Parses a whole file. Invalid lines are returned with their errors.
pub fn parse(text: &str) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut physical = text.lines().enumerate();
    while let Some((index, first)) = physical.next() {
        let mut whole = first.to_owned();
        while whole.ends_with('\\') {
            whole.pop();
            let Some((_, more)) = physical.next() else { break };
            whole.push_str(more);
        }
        let fields = fields(&whole);
        if !fields.is_empty() {
            lines.push(Line { number: index + 1, rule: rule(&fields) });
        }
    }
    lines
}

/// Splits a line into fields at whitespace, and fields into tokens at commas. `#` starts a comment.
fn fields(line: &str) -> Vec<Vec<Word>> {
    let mut fields: Vec<Vec<Word>> = Vec::new();
    // A comma continues the field, even across whitespace.
    let mut goes_on = false;
    let mut rest = line.trim_start();
    while !rest.is_empty() && !rest.starts_with('#') {
        let (word, after) = word(rest);
        match fields.last_mut().filter(|_| goes_on) {
            Some(field) => field.push(word),
            None => fields.push(vec![word]),
        }
        let after_comma = after.strip_prefix(',');
        goes_on = after_comma.is_some();
        rest = after_comma.unwrap_or(after).trim_start();
    }
    fields
}

/// Splits off the first token. Inside quotes, whitespace, commas and `#` are literal, and `""` is a
/// quote.
fn word(text: &str) -> (Word, &str) {
    let mut word = Word { text: String::new(), is_quoted: text.starts_with('"') };
    let (mut in_quotes, mut was_quote) = (false, false);
    for (place, letter) in text.char_indices() {
        if !in_quotes && (letter.is_whitespace() || letter == ',' || letter == '#') {
            return (word, &text[place..]);
        }
        if letter == '"' {
            in_quotes = !in_quotes;
            if in_quotes && was_quote {
                word.text.push('"');
            }
            was_quote = !in_quotes;
        } else {
            was_quote = false;
            word.text.push(letter);
        }
    }
    (word, "")
}

/// Returns the field's token, or an error if it has several.
fn single<'a>(field: &'a [Word], what: &str) -> Result<&'a Word, String> {
    match field {
        [word] => Ok(word),
        _ => Err(format!("multiple values specified for {what}")),
    }
}

fn rule(fields: &[Vec<Word>]) -> Result<Rule, String> {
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
    let (method, proof) = METHODS
        .iter()
        .find(|(name, _)| name == written)
        .ok_or_else(|| format!("invalid authentication method \"{written}\""))?;
    if *exists && proof.is_none() {
        return Err(format!("authentication method \"{method}\" is not supported"));
    }
    if *method == "cert" && *connection != "hostssl" {
        return Err("cert authentication is only supported on hostssl connections".to_owned());
    }
    let mut client_certificate = match *method {
        "cert" => ClientCertificate::OfRole,
        _ => ClientCertificate::NotAsked,
    };
    for option in rest.flatten() {
        let wanted = option_value(&option.text, connection)?;
        if *method == "cert" && wanted != ClientCertificate::OfRole {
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
        proof: proof.filter(|_| *exists),
    })
}

fn option_value(option: &str, connection: &str) -> Result<ClientCertificate, String> {
    match option.split_once('=') {
        None => Err(format!("authentication option not in name=value format: {option}")),
        Some(("clientcert", _)) if connection != "hostssl" => {
            Err("clientcert can only be configured for \"hostssl\" rows".to_owned())
        }
        Some(("clientcert", "verify-ca")) => Ok(ClientCertificate::Valid),
        Some(("clientcert", "verify-full")) => Ok(ClientCertificate::OfRole),
        Some(("clientcert", value)) => Err(format!("invalid value for clientcert: \"{value}\"")),
        Some((name, _)) => Err(format!("unrecognized authentication option name: \"{name}\"")),
    }
}

fn database(word: &Word) -> Result<Name, String> {
    let means = match word.text.as_str() {
        "all" if !word.is_quoted => Meaning::All,
        "sameuser" if !word.is_quoted => Meaning::SameUser,
        "samerole" | "samegroup" if !word.is_quoted => Meaning::SameRole,
        "replication" if !word.is_quoted => Meaning::Replication,
        _ => other_name(word)?,
    };
    Ok(Name { text: word.text.clone(), means })
}

fn user(word: &Word) -> Result<Name, String> {
    let means = match word.text.strip_prefix('+') {
        Some(group) if !word.is_quoted => Meaning::MemberOf(group.to_owned()),
        _ if word.text == "all" && !word.is_quoted => Meaning::All,
        _ => other_name(word)?,
    };
    Ok(Name { text: word.text.clone(), means })
}

fn other_name(word: &Word) -> Result<Meaning, String> {
    if word.text.starts_with('@') && !word.is_quoted {
        return Err(format!("{} is not supported: list the names in the rule", word.text));
    }
    match word.text.strip_prefix('/') {
        Some(pattern) => match Regex::new(pattern) {
            Ok(pattern) => Ok(Meaning::Pattern(pattern)),
            Err(_) => Err(format!("invalid regular expression \"{pattern}\"")),
        },
        None => Ok(Meaning::Exactly),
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
