//! Turns the options and the URL into a validated configuration and a TLS policy.
//!
//! [`conninfo`] splits the URL into options. tokio-postgres checks and keeps them, except for
//! `sslmode`, `sslrootcert` and `target_session_attrs`, of whose values it knows only some.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

use pg_client::conninfo;
use pg_client::tls::{self, Verification};
use tokio_postgres::config::{Config, Host};

use crate::connection::{
    ConnectError, ConnectOptions, DEFAULT_DATABASE, DEFAULT_PORT, DEFAULT_USER, with_causes,
};
use crate::wanted::Wanted;

/// The requested `sslmode`. The `transport` module lists the effect of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TlsMode {
    Unstated,
    Insecure,
    Disable,
    Prefer,
    Require,
    VerifyAuthority,
    VerifyFull,
}

#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) config: Config,
    pub(crate) mode: TlsMode,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) wanted: Wanted,
    is_database_named: bool,
}

impl Target {
    pub(crate) fn from_options(options: &ConnectOptions) -> Result<Self, ConnectError> {
        let (mut config, mut mode, mut ca_file, wanted) = match &options.url {
            Some(url) => {
                if options.host.is_some() || options.port.is_some() {
                    return Err(ConnectError::Options(
                        "a host or port cannot be combined with a URL".to_owned(),
                    ));
                }
                parse_url(url)?
            }
            None => (Config::new(), TlsMode::Unstated, None, Wanted::Any),
        };
        if config.get_hosts().is_empty() {
            let addresses: Vec<_> =
                config.get_hostaddrs().iter().map(ToString::to_string).collect();
            for address in addresses {
                config.host(address);
            }
        }
        if config.get_hosts().is_empty() {
            config.host(options.host.as_deref().unwrap_or("localhost"));
            if let Some(hosts) = &options.host
                && hosts.contains(',')
            {
                let port = options.port.unwrap_or(DEFAULT_PORT);
                config = Config::new();
                for host in hosts.split(',') {
                    config.host(host.trim());
                }
                config.port(port);
            } else if config.get_ports().is_empty() {
                config.port(options.port.unwrap_or(DEFAULT_PORT));
            }
        }
        if let Some(user) = &options.user {
            config.user(user);
        } else if config.get_user().is_none() {
            config.user(DEFAULT_USER);
        }
        if let Some(password) = &options.password {
            config.password(password);
        }
        let is_database_named = options.database.is_some() || config.get_dbname().is_some();
        if let Some(database) = &options.database {
            config.dbname(database);
        } else if config.get_dbname().is_none() {
            config.dbname(DEFAULT_DATABASE);
        }
        if config.get_application_name().is_none()
            && let Some(name) = &options.application_name
        {
            config.application_name(name);
        }
        if options.ca_file.is_some() {
            ca_file.clone_from(&options.ca_file);
        }
        if ca_file.as_deref().is_some_and(tls::is_system) {
            if !matches!(mode, TlsMode::Unstated | TlsMode::VerifyFull) {
                let message = "sslrootcert=system needs sslmode=verify-full";
                return Err(ConnectError::Options(message.to_owned()));
            }
            mode = TlsMode::VerifyFull;
        }
        if options.insecure {
            if mode == TlsMode::VerifyFull || mode == TlsMode::VerifyAuthority {
                return Err(ConnectError::Options(
                    "--insecure contradicts the URL's sslmode".to_owned(),
                ));
            }
            if mode != TlsMode::Disable {
                mode = TlsMode::Insecure;
            }
        }
        let mut target = Self { config, mode, ca_file, wanted, is_database_named };
        target.protect_token()?;
        Ok(target)
    }

    /// Raises the mode to `verify-full` if the password is a token, because any server that gets a
    /// token can log in with it.
    pub(crate) fn protect_token(&mut self) -> Result<(), ConnectError> {
        if !self.config.get_password().is_some_and(is_token) {
            return Ok(());
        }
        let advice = match self.mode {
            TlsMode::Insecure => "remove --insecure",
            TlsMode::Disable => "remove sslmode=disable",
            _ if self.ca_file.is_none() => "give --ca-file or sslrootcert",
            TlsMode::Unstated
            | TlsMode::Prefer
            | TlsMode::Require
            | TlsMode::VerifyAuthority
            | TlsMode::VerifyFull => {
                self.mode = TlsMode::VerifyFull;
                return Ok(());
            }
        };
        Err(ConnectError::Options(format!("a token needs verified TLS; {advice}")))
    }

    pub(crate) fn libpq_parameters(&self) -> Result<BTreeMap<&'static str, String>, ConnectError> {
        let hosts = self.hosts()?.into_iter().map(|(host, port)| (host, port.to_string()));
        let (hosts, ports): (Vec<_>, Vec<_>) = hosts.unzip();
        let sslmode = match (self.mode, self.verification()) {
            (TlsMode::Disable, _) => "disable",
            (TlsMode::Require, Verification::None) => "require",
            (TlsMode::Prefer, _) | (_, Verification::None) => "prefer",
            (_, Verification::Chain) => "verify-ca",
            (_, Verification::Full) => "verify-full",
        };
        let ca_file = self.ca_file.as_ref().filter(|_| self.verification() != Verification::None);
        let ca_file = ca_file.map(|path| match tls::is_system(path) {
            true => path.clone(),
            false => std::path::absolute(path).unwrap_or(path.clone()),
        });
        let config = &self.config;
        let parameters = [
            ("host", Some(hosts.join(","))),
            ("port", Some(ports.join(","))),
            ("user", config.get_user().map(str::to_owned)),
            ("password", config.get_password().map(|text| String::from_utf8_lossy(text).into())),
            ("dbname", config.get_dbname().filter(|_| self.is_database_named).map(str::to_owned)),
            ("sslmode", Some(sslmode.to_owned())),
            ("sslrootcert", ca_file.map(|path| path.display().to_string())),
            (
                "target_session_attrs",
                (self.wanted != Wanted::Any).then(|| self.wanted.name().to_owned()),
            ),
        ];
        Ok(parameters.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
    }

    pub(crate) fn hosts(&self) -> Result<Vec<(String, u16)>, ConnectError> {
        let ports = self.config.get_ports();
        self.config
            .get_hosts()
            .iter()
            .enumerate()
            .map(|(index, host)| {
                let port = ports.get(index).or(ports.first()).copied().unwrap_or(DEFAULT_PORT);
                match host {
                    Host::Tcp(name) => Ok((name.clone(), port)),
                    #[cfg(unix)]
                    Host::Unix(path) => Err(ConnectError::Options(format!(
                        "\"{}\": sessions over a Unix socket are not supported",
                        path.display()
                    ))),
                }
            })
            .collect()
    }

    /// Whether to continue without TLS. `local` means that the server has a loopback address.
    pub(crate) fn allows_plaintext(&self, local: bool) -> bool {
        match self.mode {
            TlsMode::Disable | TlsMode::Prefer | TlsMode::Insecure => true,
            TlsMode::Unstated => local && self.ca_file.is_none(),
            TlsMode::Require | TlsMode::VerifyAuthority | TlsMode::VerifyFull => false,
        }
    }

    pub(crate) fn verification(&self) -> Verification {
        match self.mode {
            TlsMode::VerifyAuthority => Verification::Chain,
            TlsMode::VerifyFull => Verification::Full,
            TlsMode::Insecure | TlsMode::Disable => Verification::None,
            TlsMode::Unstated | TlsMode::Prefer | TlsMode::Require => match self.ca_file {
                Some(_) => Verification::Full,
                None => Verification::None,
            },
        }
    }
}

/// Whether a password has the form of a JSON Web Token: three parts, and either the usual start,
/// which is the base64 of `{"`, or a last part that is long enough for a signature.
pub fn is_token(password: &[u8]) -> bool {
    /// The base64 of 64 bytes. A node accepts no shorter signature.
    const SIGNATURE_MIN: usize = 86;
    let parts: Vec<&[u8]> = password.trim_ascii_start().split(|byte| *byte == b'.').collect();
    let [header, _, signature] = parts[..] else { return false };
    header.starts_with(b"eyJ") || signature.len() >= SIGNATURE_MIN
}

fn parse_url(url: &str) -> Result<(Config, TlsMode, Option<PathBuf>, Wanted), ConnectError> {
    let invalid = |reason: String| ConnectError::Options(format!("connection URL: {reason}"));
    let mut pairs = conninfo::pairs(url).map_err(|error| invalid(error.to_string()))?;
    let mode = match pairs.remove("sslmode").as_deref() {
        None => TlsMode::Unstated,
        Some("disable") => TlsMode::Disable,
        Some("allow" | "prefer") => TlsMode::Prefer,
        Some("require") => TlsMode::Require,
        Some("verify-ca") => TlsMode::VerifyAuthority,
        Some("verify-full") => TlsMode::VerifyFull,
        Some(other) => return Err(invalid(format!("invalid sslmode value: \"{other}\""))),
    };
    let ca_file = pairs.remove("sslrootcert").map(PathBuf::from);
    let wanted = match pairs.remove("target_session_attrs") {
        Some(value) => Wanted::parse(&value)?,
        None => Wanted::Any,
    };
    let quoted = |(name, value): (&String, &String)| {
        format!("{name}='{}' ", value.replace('\\', r"\\").replace('\'', r"\'"))
    };
    let rest: String = pairs.iter().filter(|(_, value)| !value.is_empty()).map(quoted).collect();
    // It is safe to show tokio-postgres's message: it names the invalid option, but not its value.
    let config = Config::from_str(&rest).map_err(|error| invalid(with_causes(&error)))?;
    Ok((config, mode, ca_file, wanted))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn of_url(url: &str) -> Result<Target, ConnectError> {
        Target::from_options(&ConnectOptions { url: Some(url.to_owned()), ..Default::default() })
    }

    #[test]
    fn connection_defaults_match_a_new_cluster() {
        let target = Target::from_options(&ConnectOptions::default()).expect("valid");
        assert_eq!(target.hosts().expect("listed"), vec![("localhost".to_owned(), 5432)]);
        assert_eq!(target.config.get_user(), Some("admin"));
        assert_eq!(target.config.get_dbname(), Some("postgres"));
        assert!(target.allows_plaintext(true));
        assert!(!target.allows_plaintext(false));
    }

    #[test]
    fn url_accepts_libpq_tls_parameters() {
        let target = of_url(
            "postgresql://app:secret@db.example:26000/shop?sslmode=verify-full\
             &sslrootcert=%2Fetc%2Fca.pem&application_name=x",
        )
        .expect("valid");
        assert_eq!(target.mode, TlsMode::VerifyFull);
        assert_eq!(target.ca_file, Some(PathBuf::from("/etc/ca.pem")));
        assert_eq!(target.config.get_application_name(), Some("x"));
        assert_eq!(target.hosts().expect("listed"), vec![("db.example".to_owned(), 26000)]);
        assert!(!target.allows_plaintext(true));
    }

    #[test]
    fn key_value_connection_string_is_accepted() {
        let target = of_url("host=a,b port=1,2 user=u sslmode=disable").expect("valid");
        assert_eq!(target.mode, TlsMode::Disable);
        let hosts = target.hosts().expect("listed");
        assert_eq!(hosts, vec![("a".to_owned(), 1), ("b".to_owned(), 2)]);
    }

    #[test]
    fn quoted_and_encoded_values_keep_their_spaces() {
        for url in [
            r"host = h password='a  b\'\\' sslrootcert='my dir/ca.crt' sslmode = verify-ca",
            "postgresql://:a%20%20b'%5C@h/?sslrootcert=my%20dir/ca.crt&sslmode=verify-ca",
        ] {
            let target = of_url(url).expect(url);
            assert_eq!(target.config.get_password(), Some(&br"a  b'\"[..]));
            assert_eq!(target.ca_file, Some(PathBuf::from("my dir/ca.crt")));
            assert_eq!(target.mode, TlsMode::VerifyAuthority);
            assert_eq!(target.hosts().expect("listed"), [("h".to_owned(), 5432)]);
        }
    }

    #[test]
    fn url_may_omit_the_port_of_any_host() {
        let hosts = of_url("postgres://a,[::1]:7,c/d").expect("valid").hosts().expect("listed");
        let expected = [("a", 5432), ("::1", 7), ("c", 5432)];
        assert_eq!(hosts, expected.map(|(host, port)| (host.to_owned(), port)));
    }

    #[test]
    fn hostaddr_without_a_host_does_not_mean_localhost() {
        for url in ["hostaddr=192.0.2.1 port=7", "postgresql:///shop?hostaddr=192.0.2.1&port=7"] {
            let hosts = of_url(url).expect("valid").hosts().expect("listed");
            assert_eq!(hosts, vec![("192.0.2.1".to_owned(), 7)]);
        }
    }

    #[test]
    fn several_hosts_share_one_port() {
        let options =
            ConnectOptions { host: Some("a, b".into()), port: Some(7), ..Default::default() };
        let target = Target::from_options(&options).expect("valid");
        let hosts = target.hosts().expect("listed");
        assert_eq!(hosts, vec![("a".to_owned(), 7), ("b".to_owned(), 7)]);
    }

    #[test]
    fn user_option_overrides_the_url_but_host_option_is_rejected() {
        let options = ConnectOptions {
            url: Some("postgresql://app@db/shop".to_owned()),
            user: Some("other".to_owned()),
            ..Default::default()
        };
        let target = Target::from_options(&options).expect("valid");
        assert_eq!(target.config.get_user(), Some("other"));
        let options = ConnectOptions { host: Some("x".to_owned()), ..options };
        assert_matches!(Target::from_options(&options), Err(ConnectError::Options(_)));
    }

    #[test]
    fn token_is_sent_only_over_verified_tls() {
        let with_token =
            |parameters: &str| of_url(&format!("postgresql://u:eyJh.b.c@h/d?{parameters}"));
        for mode in ["", "sslmode=prefer", "sslmode=require", "sslmode=verify-ca"] {
            assert!(with_token(mode).is_err(), "{mode}");
            let target = with_token(&format!("{mode}&sslrootcert=ca.crt")).expect(mode);
            assert_eq!(target.mode, TlsMode::VerifyFull);
        }
        assert!(with_token("sslmode=disable&sslrootcert=ca.crt").is_err());
        let insecure = |password: &str| ConnectOptions {
            password: Some(password.to_owned()),
            insecure: true,
            ..Default::default()
        };
        assert!(Target::from_options(&insecure("eyJh.b.c")).is_err());
        let with_indented_header = format!("ew0K.b.{}", "c".repeat(86));
        assert!(Target::from_options(&insecure(&with_indented_header)).is_err());
        for password in ["eyes.only", "ewok.village.7"] {
            assert!(Target::from_options(&insecure(password)).is_ok(), "{password}");
        }
    }

    #[test]
    fn tls_verification_is_never_weaker_than_requested() {
        assert_eq!(
            of_url("postgresql://h/d?sslmode=verify-ca").expect("valid").verification(),
            Verification::Chain
        );
        let options = ConnectOptions {
            url: Some("postgresql://h/d?sslmode=require".to_owned()),
            ca_file: Some(PathBuf::from("ca.pem")),
            ..Default::default()
        };
        let target = Target::from_options(&options).expect("valid");
        assert_eq!(target.verification(), Verification::Full);
        let contradiction = ConnectOptions {
            url: Some("postgresql://h/d?sslmode=verify-full".to_owned()),
            insecure: true,
            ..Default::default()
        };
        assert!(Target::from_options(&contradiction).is_err());
        assert!(of_url("postgresql://h/d?sslmode=sometimes").is_err());
        assert!(of_url("postgresql://h/d?sslmode=prefer&sslrootcert=system").is_err());
        let system = of_url("postgresql://h/d?sslrootcert=system").expect("valid");
        let parameters = system.libpq_parameters().expect("valid");
        assert_eq!([&parameters["sslmode"], &parameters["sslrootcert"]], ["verify-full", "system"]);
    }
}
