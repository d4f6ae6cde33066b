//! Who may connect from where, and what proves it: rules in the format of PostgreSQL's `pg_hba.conf`.
//!
//! The first rule that fits a connection decides; where none fits, it is refused. Sockets of the file system and
//! connections in the clear do not exist here, so `local` and `hostnossl` are read and never fit. What PostgreSQL has and
//! we have not (host names, included files, methods that ask other services) is an error of its line: nobody may believe
//! in a rule that does nothing.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use regex::Regex;

/// What a client has to show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    Nothing,
    Password,
    /// A certificate in the role's name.
    Certificate,
    /// Nothing will do.
    Refused,
}

/// What is asked of the client's certificate besides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificate {
    #[default]
    NotAsked,
    /// The cluster's authority has signed it.
    Valid,
    /// The same, and it names the role.
    OfRole,
}

impl ClientCertificate {
    /// The option as it is written; `None` if there is none.
    pub fn option(self) -> Option<&'static str> {
        match self {
            ClientCertificate::NotAsked => None,
            ClientCertificate::Valid => Some("clientcert=verify-ca"),
            ClientCertificate::OfRole => Some("clientcert=verify-full"),
        }
    }
}

/// Methods; those without a proof are PostgreSQL's only.
const METHODS: &[(&str, Option<Proof>)] = &[
    ("trust", Some(Proof::Nothing)),
    ("reject", Some(Proof::Refused)),
    ("scram-sha-256", Some(Proof::Password)),
    // In PostgreSQL too it asks for SCRAM when the stored password is one of that kind; ours all are.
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

/// The first word of a rule, and whether such connections exist here.
const CONNECTIONS: &[(&str, bool)] = &[
    ("local", false),
    ("host", true),
    ("hostssl", true),
    ("hostnossl", false),
    ("hostgssenc", false),
    ("hostnogssenc", true),
];

/// A name in a rule. Quotes take a word its special meaning.
#[derive(Clone, Debug)]
pub struct Name {
    pub text: String,
    means: Meaning,
}

#[derive(Clone, Debug)]
enum Meaning {
    All,
    /// The database is called like the role.
    SameUser,
    /// The role is a member of the one that is called like the database.
    SameRole,
    /// Connections for replication, which do not exist here.
    Replication,
    MemberOf(String),
    Pattern(Regex),
    Exactly,
}

/// Where a client may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addresses {
    /// Also of a rule that names none.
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

/// One rule.
#[derive(Clone, Debug)]
pub struct Rule {
    pub connection: &'static str,
    pub databases: Vec<Name>,
    pub users: Vec<Name>,
    pub addresses: Addresses,
    pub method: &'static str,
    pub client_certificate: ClientCertificate,
    /// `None` if no connection can fit.
    proof: Option<Proof>,
}

/// A line of the file that is neither empty nor a comment.
#[derive(Clone, Debug)]
pub struct Line {
    /// From 1.
    pub number: usize,
    /// The rule, or what is wrong with it.
    pub rule: Result<Rule, String>,
}

/// Who asks to be let in.
#[derive(Clone, Copy, Debug)]
pub struct Visitor<'a> {
    pub address: IpAddr,
    pub database: &'a str,
    pub user: &'a str,
    /// Roles that the user is a member of, itself included.
    pub member_of: &'a [String],
}

/// Rules in force.
#[derive(Clone, Debug)]
pub struct Rules {
    rules: Vec<Rule>,
}

impl Default for Rules {
    /// Whoever knows the password, from everywhere.
    fn default() -> Rules {
        Rules::new(parse(Rules::DEFAULT)).expect("the rule is correct")
    }
}

impl Rules {
    /// What holds where there are no rules.
    pub const DEFAULT: &str = "hostssl all all all scram-sha-256";

    /// Fails on the first wrong line, with its number.
    pub fn new(lines: Vec<Line>) -> Result<Rules, (usize, String)> {
        let rules = lines.into_iter().map(|line| line.rule.map_err(|error| (line.number, error)));
        Ok(Rules { rules: rules.collect::<Result<_, _>>()? })
    }

    /// Whether any rule looks at clients' certificates: only then are they asked for one.
    pub fn want_certificates(&self) -> bool {
        let wants = |rule: &Rule| rule.client_certificate != ClientCertificate::NotAsked;
        self.rules.iter().any(wants)
    }

    /// What the first rule that fits asks for; `None` if none fits.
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

/// A word of a file; several with commas between them make a field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Word {
    text: String,
    is_quoted: bool,
}

/// Reads a whole file. Wrong lines are among the answer.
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

/// Fields are separated by blanks, the words of a field by commas; `#` begins a comment.
fn fields(line: &str) -> Vec<Vec<Word>> {
    let mut fields: Vec<Vec<Word>> = Vec::new();
    // After a comma the field goes on, whatever blanks there are.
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

/// The first word and what follows it. Within quotes blanks, commas and `#` are letters, and `""` is a quote.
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

/// The only word of a field.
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

/// `10.0.0.0/8`, with the part behind the slash given by itself.
fn network(text: &str, bits: &str) -> Result<Addresses, String> {
    let address = address(text)?;
    let invalid = || format!("invalid CIDR mask in address \"{text}/{bits}\"");
    let most = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits.parse::<u32>().ok().filter(|bits| *bits <= most).ok_or_else(invalid)?;
    // Shifts by all bits have no result: zero bits mask nothing.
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
#[path = "rules_tests.rs"]
mod tests;
