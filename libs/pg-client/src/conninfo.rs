//! Parses libpq's connection strings: `host=db user=app` and `postgresql://app@db/shop`.
//!
//! A mistyped password can end up in any part of the string, so errors never quote the input.
//! Environment variables, password files and service files are not read.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use crate::tls;

const DEFAULT_PORT: u16 = 5432;
const MAXIMUM_BYTES: usize = 1 << 20;
const MAXIMUM_HOSTS: usize = 10_000;
/// libpq has fewer options than this, so a string with more has an unknown one.
const MAXIMUM_OPTIONS: usize = 100;

/// libpq's options that are accepted, but change nothing here.
const IGNORED: &[&str] = &[
    "client_encoding",
    "fallback_application_name",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "replication",
    "sslcompression",
    "sslsni",
    "tcp_user_timeout",
];

/// libpq's options that are not implemented, each with the values that ask for nothing.
const UNSUPPORTED: &[(&str, &[&str])] = &[
    ("channel_binding", &["disable", "prefer"]),
    ("gssdelegation", &["0"]),
    ("gssencmode", &["disable", "prefer"]),
    ("gsslib", &[]),
    ("krbsrvname", &["postgres"]),
    ("load_balance_hosts", &["disable"]),
    ("passfile", &[]),
    ("require_auth", &[]),
    ("requirepeer", &[]),
    ("service", &[]),
    ("ssl_max_protocol_version", &["TLSv1.3"]),
    ("ssl_min_protocol_version", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("sslcert", &[]),
    ("sslcertmode", &["disable", "allow"]),
    ("sslcrl", &[]),
    ("sslcrldir", &[]),
    ("sslkey", &[]),
    ("sslnegotiation", &["postgres"]),
    ("sslpassword", &[]),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConninfo {
    #[error("{0}")]
    Syntax(&'static str),
    #[error("unknown connection option")]
    UnknownOption,
    #[error("invalid value for connection option \"{0}\"")]
    Value(&'static str),
    #[error("connection option \"{0}\" is not supported")]
    Unsupported(&'static str),
    #[error("connection string is longer than {MAXIMUM_BYTES} bytes")]
    TooLong,
    #[error("connection string has more than {MAXIMUM_HOSTS} hosts")]
    TooManyHosts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// `target_session_attrs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    Any,
    Primary,
    ReadWrite,
    Standby,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// A name, an IP address, or the directory of a Unix socket.
    pub name: String,
    /// The IP address to use instead of resolving `name`.
    pub address: Option<String>,
    pub port: u16,
}

/// A parsed connection string. It has no `Debug`, because it holds a password.
#[derive(Clone)]
pub struct Conninfo {
    /// Tried in order. Never empty.
    pub hosts: Vec<Host>,
    pub user: Option<String>,
    pub password: Option<String>,
    pub database: Option<String>,
    pub ssl_mode: SslMode,
    pub ca_file: Option<PathBuf>,
    pub connect_timeout: Option<Duration>,
    pub application_name: Option<String>,
    pub options: Option<String>,
    pub wanted: Wanted,
}

type Parsed<T> = Result<T, InvalidConninfo>;
type Pairs = HashMap<String, String>;

impl Conninfo {
    pub fn parse(text: &str) -> Parsed<Conninfo> {
        if text.len() > MAXIMUM_BYTES {
            return Err(InvalidConninfo::TooLong);
        }
        let parsed = Conninfo::parse_first_hosts(text, MAXIMUM_HOSTS + 1)?;
        match parsed.hosts.len() > MAXIMUM_HOSTS {
            true => Err(InvalidConninfo::TooManyHosts),
            false => Ok(parsed),
        }
    }

    /// Parses a string that was accepted earlier, possibly by a release without the limits of
    /// [`Conninfo::parse`]. Hosts beyond the limit are left out.
    pub fn parse_stored(text: &str) -> Parsed<Conninfo> {
        Conninfo::parse_first_hosts(text, MAXIMUM_HOSTS)
    }

    fn parse_first_hosts(text: &str, most_hosts: usize) -> Parsed<Conninfo> {
        let mut pairs = pairs(text)?;
        for (name, harmless) in UNSUPPORTED {
            let value = pairs.remove(*name).filter(|value| !value.is_empty());
            if value.is_some_and(|value| !harmless.contains(&value.as_str())) {
                return Err(InvalidConninfo::Unsupported(name));
            }
        }
        let mut take = |name: &str| pairs.remove(name).filter(|value| !value.is_empty());
        let seconds = take("connect_timeout").map(|seconds| seconds.trim().parse::<i32>());
        let seconds = seconds.transpose().map_err(|_| InvalidConninfo::Value("connect_timeout"))?;
        let seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let ca_file = take("sslrootcert").map(PathBuf::from);
        let is_system = ca_file.as_deref().is_some_and(tls::is_system);
        let parsed = Conninfo {
            hosts: hosts(take("host"), take("hostaddr"), take("port"), most_hosts)?,
            user: take("user"),
            password: take("password"),
            database: take("dbname"),
            ssl_mode: match take("sslmode").as_deref() {
                Some("disable") => SslMode::Disable,
                Some("allow") => SslMode::Allow,
                None if is_system => SslMode::VerifyFull,
                Some("prefer") | None => SslMode::Prefer,
                Some("require") => SslMode::Require,
                Some("verify-ca") => SslMode::VerifyCa,
                Some("verify-full") => SslMode::VerifyFull,
                Some(_) => return Err(InvalidConninfo::Value("sslmode")),
            },
            ca_file,
            connect_timeout: seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs),
            application_name: take("application_name"),
            options: take("options"),
            wanted: match take("target_session_attrs").as_deref() {
                Some("any") | None => Wanted::Any,
                Some("primary") => Wanted::Primary,
                Some("read-write") => Wanted::ReadWrite,
                Some("standby") => Wanted::Standby,
                Some(_) => return Err(InvalidConninfo::Value("target_session_attrs")),
            },
        };
        // Anyone can get a certificate from a public CA, so it proves nothing without its name.
        if is_system && parsed.ssl_mode != SslMode::VerifyFull {
            return Err(InvalidConninfo::Syntax("sslrootcert=system needs sslmode=verify-full"));
        }
        match pairs.keys().all(|name| IGNORED.contains(&name.as_str())) {
            true => Ok(parsed),
            false => Err(InvalidConninfo::UnknownOption),
        }
    }
}

fn hosts(
    names: Option<String>,
    addresses: Option<String>,
    ports: Option<String>,
    most: usize,
) -> Parsed<Vec<Host>> {
    let [names, addresses, ports] = [&names, &addresses, &ports]
        .map(|list| list.iter().flat_map(|list| list.split(',')).take(most).collect::<Vec<_>>());
    let count = names.len().max(addresses.len()).max(1);
    if ![0, count].contains(&names.len()) || ![0, count].contains(&addresses.len()) {
        return Err(InvalidConninfo::Syntax("the numbers of hosts and addresses differ"));
    }
    if ports.len() > 1 && ports.len() != count {
        return Err(InvalidConninfo::Syntax("the numbers of hosts and ports differ"));
    }
    let item = |list: &[&str], at: usize| {
        list.get(at).map(|item| item.trim().to_owned()).filter(|item| !item.is_empty())
    };
    let host = |at| {
        let address = item(&addresses, at);
        let name = item(&names, at).or_else(|| address.clone());
        let port = item(&ports, if ports.len() == 1 { 0 } else { at });
        let port = port.map_or(Some(DEFAULT_PORT), |port| port.parse().ok());
        let port = port.filter(|port| *port > 0).ok_or(InvalidConninfo::Value("port"))?;
        Ok(Host { name: name.unwrap_or_else(|| "localhost".to_owned()), address, port })
    };
    (0..count).map(host).collect()
}

/// Splits a connection string into its options, without checking their names or values. The parts
/// of a URL get the names of the keywords, and are empty if the URL omits them.
pub fn pairs(text: &str) -> Result<HashMap<String, String>, InvalidConninfo> {
    let url = text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://"));
    url.map_or_else(|| keyword_pairs(text), url_pairs)
}

fn insert(pairs: &mut Pairs, name: String, value: String) -> Parsed<()> {
    pairs.insert(name, value);
    if pairs.len() > MAXIMUM_OPTIONS { Err(InvalidConninfo::UnknownOption) } else { Ok(()) }
}

fn keyword_pairs(text: &str) -> Parsed<Pairs> {
    let (mut pairs, mut rest) = (Pairs::new(), text.trim_ascii_start());
    while !rest.is_empty() {
        let (name, after) = rest
            .split_once('=')
            .filter(|(name, _)| !name.trim_ascii_end().contains(' '))
            .ok_or(InvalidConninfo::Syntax("missing \"=\" after an option's name"))?;
        let after = after.trim_ascii_start();
        let is_quoted = after.starts_with('\'');
        let (mut letters, mut value) = (after[usize::from(is_quoted)..].chars(), String::new());
        loop {
            match letters.next() {
                None if is_quoted => {
                    return Err(InvalidConninfo::Syntax("unterminated quoted string"));
                }
                None => break,
                Some('\'') if is_quoted => break,
                Some(letter) if letter.is_ascii_whitespace() && !is_quoted => break,
                Some('\\') => value.extend(letters.next()),
                Some(letter) => value.push(letter),
            }
        }
        insert(&mut pairs, name.trim_ascii_end().to_owned(), value)?;
        rest = letters.as_str().trim_ascii_start();
    }
    Ok(pairs)
}

/// `url` is what follows the scheme: `user:password@host:port,host:port/database?name=value&…`.
fn url_pairs(url: &str) -> Parsed<Pairs> {
    let mut pairs = Pairs::new();
    let mut put = |name: &str, value: &str| insert(&mut pairs, decoded(name)?, decoded(value)?);
    let authority_end = url.find('/').unwrap_or(url.len());
    let rest = match url[..authority_end].rfind('@') {
        Some(at) => {
            let (user, password) = url[..at].split_once(':').unwrap_or((&url[..at], ""));
            put("user", user)?;
            put("password", password)?;
            &url[at + 1..]
        }
        None => url,
    };
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (mut names, mut ports) = (Vec::new(), Vec::new());
    for host in hosts.split(',').take(MAXIMUM_HOSTS + 1) {
        let (name, port) = match host.strip_prefix('[') {
            Some(bracketed) => {
                let invalid = InvalidConninfo::Syntax("missing \"]\" after an IPv6 address");
                let (name, port) = bracketed.split_once(']').ok_or(invalid)?;
                (name, port.trim_prefix(':'))
            }
            None => host.split_once(':').unwrap_or((host, "")),
        };
        names.push(name);
        ports.push(port);
    }
    put("host", &names.join(","))?;
    put("port", &ports.join(","))?;
    put("dbname", database)?;
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        match parameter.split_once('=') {
            Some(("ssl", "true")) => put("sslmode", "require")?,
            Some((name, value)) => put(name, value)?,
            None => return Err(InvalidConninfo::Syntax("missing \"=\" in a URL parameter")),
        }
    }
    Ok(pairs)
}

fn decoded(text: &str) -> Parsed<String> {
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8().ok();
    let decoded = decoded.filter(|decoded| !decoded.contains('\0'));
    decoded.map(String::from).ok_or(InvalidConninfo::Syntax("invalid percent-encoding"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(name: &str, port: u16) -> Host {
        Host { name: name.to_owned(), address: None, port }
    }

    #[test]
    fn keyword_string_has_quotes_escapes_and_host_lists() {
        let text = r" host = a,b port=1 password='it\'s \\ x' user=u\ v sslmode=verify-ca ";
        let parsed = Conninfo::parse(text).expect("valid");
        assert_eq!(parsed.hosts, [host("a", 1), host("b", 1)]);
        assert_eq!(parsed.password.as_deref(), Some(r"it's \ x"));
        assert_eq!((parsed.user.as_deref(), parsed.ssl_mode), (Some("u v"), SslMode::VerifyCa));
    }

    #[test]
    fn url_has_credentials_hosts_and_parameters() {
        let url = "postgres://u:p%2F@:?x@[::1]:7,b/d%20b?sslmode=require&connect_timeout=3";
        let parsed = Conninfo::parse(url).expect("valid");
        assert_eq!(parsed.hosts, [host("::1", 7), host("b", 5432)]);
        assert_eq!(parsed.password.as_deref(), Some("p/@:?x"));
        assert_eq!(parsed.database.as_deref(), Some("d b"));
        assert_eq!(parsed.connect_timeout, Some(Duration::from_secs(3)));
    }

    #[test]
    fn system_roots_imply_and_need_verify_full() {
        let mode = |text| Conninfo::parse(text).map(|parsed| parsed.ssl_mode).ok();
        assert_eq!(mode("sslrootcert=system"), Some(SslMode::VerifyFull));
        assert_eq!(mode("sslrootcert=system sslmode=verify-ca"), None);
        assert_eq!(mode("sslrootcert=./system"), Some(SslMode::Prefer));
    }

    #[test]
    fn oversized_string_is_refused_unless_it_is_stored() {
        let hosts = |count: usize| vec!["a"; count].join(",");
        for form in ["host=", "postgres://"] {
            let most = Conninfo::parse(&format!("{form}{}", hosts(MAXIMUM_HOSTS)));
            assert_eq!(most.expect("valid").hosts.len(), MAXIMUM_HOSTS);
            let more = format!("{form}{}", hosts(2 * MAXIMUM_HOSTS));
            assert_eq!(Conninfo::parse(&more).err(), Some(InvalidConninfo::TooManyHosts));
            assert_eq!(Conninfo::parse_stored(&more).expect("valid").hosts.len(), MAXIMUM_HOSTS);
        }
        let long = format!("password={}", "a".repeat(MAXIMUM_BYTES));
        assert_eq!(Conninfo::parse(&long).err(), Some(InvalidConninfo::TooLong));
        assert!(Conninfo::parse_stored(&long).is_ok());
    }

    #[test]
    fn errors_do_not_quote_the_input() {
        for text in [
            "password=a hunter2",
            "password=a hunter2=b",
            "password='hunter2",
            "postgres://u:hunter2/x@host/d",
            "postgres://u:hunter2%00@host",
            "sslpassword=hunter2",
            "host=a,b,c port=1,hunter2",
        ] {
            let error = Conninfo::parse(text).err().expect("invalid").to_string();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
