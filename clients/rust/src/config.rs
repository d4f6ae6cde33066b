//! The options of a pool, and their URL form.

use std::str::FromStr;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use tokio_postgres::IsolationLevel;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};

use crate::connector::Address;
use crate::error::{Error, describe};
use crate::password::{PasswordCallback, is_token};
use crate::tls::TlsOptions;

/// The options of a [`Pool`](crate::Pool). Parse a `postgresql://` URL, then set fields.
///
/// The URL takes tokio-postgres's parameters, and libpq's `sslmode`, `sslrootcert`, `sslcert` and
/// `sslkey`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The login and connection settings. The hosts in it are the seeds: the addresses from which
    /// the pool discovers the other nodes.
    pub postgres: tokio_postgres::Config,
    /// Called for every new connection, including those for probes; its result replaces the
    /// password in `postgres`. A call may take up to `connect_timeout`. While it fails, the pool
    /// goes on with the connections that it has. Default: none.
    ///
    /// With a callback, or a password that is a token, TLS is required and the certificate and host
    /// name are verified, whatever `sslmode` says. `sslmode=disable` is then an error.
    pub password_callback: Option<PasswordCallback>,
    /// The TLS configuration. Used unless `sslmode` is `disable`.
    pub tls: rustls::ClientConfig,
    /// The preferred region. By default, the nodes with the shortest round trip are preferred.
    pub region: Option<String>,
    /// Lets standbys serve reads while they lag by no more than this. By default, only the primary
    /// serves reads, so a read sees every commit that was acknowledged before it began.
    pub max_lag: Option<Duration>,
    /// Whether the pool also uses nodes that it discovers, besides the configured hosts. Default:
    /// true.
    pub discovery: bool,
    /// The number of pooled connections per node. Default: 16.
    pub max_size: usize,
    /// The time limit for each of these waits: getting a connection, retrying a transaction, and
    /// finding the outcome of a COMMIT whose reply was lost. It does not limit how long a statement
    /// runs. Default: 60 s.
    pub timeout: Duration,
    /// The pause between two probes of a node. Default: 500 ms.
    pub probe_interval: Duration,
    /// If a node leaves a health probe unanswered for this long, the pool closes its connections to
    /// that node. Default: 2 s.
    pub silence_timeout: Duration,
    /// The isolation level of [`Pool::transaction`](crate::Pool::transaction) and
    /// [`Pool::read`](crate::Pool::read). If it is `None`, they use the session's default level.
    pub isolation: Option<IsolationLevel>,
    /// Whether [`Pool::query`](crate::Pool::query), `execute` and `simple_query` send statements
    /// that are certainly read-only to a [reader](crate::Pool::reader). Default: false.
    pub split_reads: bool,
}

impl Config {
    /// The default options for these connection settings.
    pub fn new(postgres: tokio_postgres::Config, tls: rustls::ClientConfig) -> Config {
        Config {
            postgres,
            password_callback: None,
            tls,
            region: None,
            max_lag: None,
            discovery: true,
            max_size: 16,
            timeout: Duration::from_secs(60),
            probe_interval: Duration::from_millis(500),
            silence_timeout: Duration::from_secs(2),
            isolation: None,
            split_reads: false,
        }
    }

    /// Whether a login may send a token, which any server could use in the client's place.
    pub(crate) fn has_token(&self) -> bool {
        self.password_callback.is_some() || self.postgres.get_password().is_some_and(is_token)
    }

    /// Checks the options, and returns the addresses of the configured hosts.
    pub(crate) fn validate(&self) -> Result<Vec<Address>, Error> {
        let invalid = |message: &str| Err(Error::Config(message.to_owned()));
        let (hosts, ports) = (self.postgres.get_hosts(), self.postgres.get_ports());
        if self.max_size == 0 {
            return invalid("max_size must be at least 1");
        }
        if [self.timeout, self.probe_interval, self.silence_timeout].contains(&Duration::ZERO) {
            return invalid("timeout, probe_interval and silence_timeout must be positive");
        }
        if hosts.is_empty() || !self.postgres.get_hostaddrs().is_empty() {
            return invalid("give at least one host, and no hostaddr");
        }
        if ports.len() > 1 && ports.len() != hosts.len() {
            return invalid("give one port, or one for each host");
        }
        if self.postgres.get_target_session_attrs() != TargetSessionAttrs::Any {
            return invalid("the pool chooses writers and readers; remove target_session_attrs");
        }
        if self.has_token() && self.postgres.get_ssl_mode() == SslMode::Disable {
            return invalid("a token or password callback needs verified TLS, not sslmode=disable");
        }
        let seed = |(index, host): (usize, &Host)| {
            let port = ports.get(index).or(ports.first()).copied().unwrap_or(5432);
            match host {
                Host::Tcp(host) => Ok(Address { host: host.clone(), port }),
                #[cfg(unix)]
                Host::Unix(_) => Err(Error::Config("hosts must be TCP addresses".to_owned())),
            }
        };
        hosts.iter().enumerate().map(seed).collect()
    }
}

impl FromStr for Config {
    type Err = Error;

    fn from_str(url: &str) -> Result<Config, Error> {
        if !url.starts_with("postgresql://") && !url.starts_with("postgres://") {
            return Err(Error::Config("expected a postgresql:// URL".to_owned()));
        }
        // As in tokio-postgres, the credentials end at the first `@`. They may contain a `?`, so
        // look for the query string only after them.
        let host = url.find('@').unwrap_or(0);
        let (base, query) = match url[host..].find('?') {
            Some(at) => (&url[..host + at], &url[host + at + 1..]),
            None => (url, ""),
        };
        let mut tls = TlsOptions::default();
        let mut others = Vec::new();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let value = Some(percent_decode_str(value).decode_utf8_lossy().into_owned());
            match name {
                "sslmode" => tls.mode = value,
                "sslrootcert" => tls.root_file = value,
                "sslcert" => tls.certificate_file = value,
                "sslkey" => tls.key_file = value,
                _ => others.push(parameter),
            }
        }
        let postgres = format!("{base}?{}", others.join("&")).parse::<tokio_postgres::Config>();
        let mut postgres = postgres.map_err(|error| Error::Config(describe(&error)))?;
        let (mode, tls): (SslMode, _) = tls.load()?;
        postgres.ssl_mode(mode);
        Ok(Config::new(postgres, tls))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seeds(url: &str) -> Result<Vec<String>, String> {
        let seeds = url.parse::<Config>().and_then(|config| config.validate());
        Ok(seeds.map_err(|error| error.to_string())?.iter().map(Address::to_string).collect())
    }

    #[test]
    fn pool_uses_every_host_of_the_url_for_discovery() {
        let url = "postgresql://u:a?b@one:1,[::1]:2,three/d?sslmode=require&application_name=x";
        assert_eq!(seeds(url).unwrap(), ["one:1", "[::1]:2", "three:5432"]);
        let postgres = url.parse::<Config>().unwrap().postgres;
        assert_eq!(postgres.get_password(), Some(&b"a?b"[..]));
        assert_eq!(postgres.get_ssl_mode(), SslMode::Require);
        assert_eq!(postgres.get_application_name(), Some("x"));
    }

    #[test]
    fn config_rejects_options_that_it_would_ignore() {
        for (url, expected) in [
            ("host=a", "postgresql:// URL"),
            ("postgresql:///d", "at least one host"),
            ("postgresql://a?hostaddr=127.0.0.1", "no hostaddr"),
            ("postgresql://a?target_session_attrs=read-write", "remove target_session_attrs"),
            ("postgresql://a?sslmode=verify-full", "requires sslrootcert"),
            ("postgresql://a?sslmode=verify-full&sslrootcert=/no%20file", "\"/no file\""),
            ("postgresql://a?sslmode=always", "invalid sslmode"),
            ("postgresql://a?sslcert=a.crt", "together"),
            ("postgresql://u:eyJh.b.c@a?sslmode=disable", "needs verified TLS"),
            ("postgresql://a?colour=red", "colour"),
        ] {
            let message = seeds(url).unwrap_err();
            assert!(message.contains(expected), "{url}: {message}");
        }
    }
}
