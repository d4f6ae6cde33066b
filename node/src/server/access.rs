//! Client access control: certificates and `pg_hba.conf`, loaded at startup and on SIGHUP or
//! `pg_reload_conf()`.
//!
//! Certificates are also loaded when their files change. The rules are not: as in PostgreSQL, an
//! edit waits for a reload.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use certificates::credentials::{Credentials, POLL_INTERVAL};
use certificates::own::server_config;
use exit::{Code, Exit, from_io};
use gateway::hba::{Addresses, Line, Name, Rule, parse};
use gateway::{Gateway, HbaRules, TlsIdentity};
use parking_lot::Mutex;
use tokio::signal::unix::Signal;
use transport::Security;
use types::{Array, Datum, oid};

use crate::cli::StartOptions;
use crate::server::identity::certificate_source;

/// The default rules file in the data directory.
const RULES_FILE: &str = "pg_hba.conf";
const MAX_RULES_BYTES: u64 = 4 << 20;

/// The TLS certificates and `pg_hba.conf` rules that control client access to a node.
pub struct Access {
    /// The node's certificates; `None` with `--insecure`.
    credentials: Option<Credentials>,
    rules_file: PathBuf,
    /// Whether `--hba-file` was given. Otherwise the file is optional.
    is_file_named: bool,
    /// The gateway that currently accepts clients.
    gateway: Mutex<Weak<Gateway>>,
    /// This lock serializes reloads. It is held during file I/O.
    reloading: Mutex<()>,
    active: Mutex<Active>,
}

#[derive(Default)]
struct Active {
    /// The text of the rules file, if there is one.
    rules: Option<String>,
    sql: Option<TlsIdentity>,
    https: Option<Arc<web_console::Tls>>,
}

/// The TLS certificate and `pg_hba.conf` rules with which a gateway is started.
pub struct ClientAccess {
    pub tls: Option<TlsIdentity>,
    pub rules: HbaRules,
}

fn read_limited(file: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(MAX_RULES_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_RULES_BYTES {
        return Err(io::Error::other(format!("it is larger than {} MiB", MAX_RULES_BYTES >> 20)));
    }
    String::from_utf8(bytes).map_err(io::Error::other)
}

impl Access {
    /// Loads the `pg_hba.conf` rules and the certificates, and fails if either is invalid.
    pub fn open(options: &StartOptions, security: &Security) -> Result<Access, Exit> {
        let access = Access {
            credentials: Credentials::open(&certificate_source(options), security)?,
            rules_file: match &options.hba_file {
                Some(file) => file.clone(),
                None => options.data_dir.join(RULES_FILE),
            },
            is_file_named: options.hba_file.is_some(),
            gateway: Mutex::default(),
            reloading: Mutex::default(),
            active: Mutex::default(),
        };
        if options.insecure && (access.is_file_named || access.rules_file.exists()) {
            let file = access.rules_file.display();
            let message =
                format!("--insecure disables authentication and cannot be combined with {file}");
            return Err(Exit::new(Code::Usage, message));
        }
        access.enforce(access.read_rules()?)?;
        Ok(access)
    }

    /// The text of the `pg_hba.conf` rules file. `None` if the file does not exist and was not
    /// named explicitly by an option.
    fn read_rules(&self) -> Result<Option<String>, Exit> {
        match read_limited(&self.rules_file) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound && !self.is_file_named => {
                Ok(None)
            }
            Err(error) => Err(from_io(&self.rules_file, "read", &error)),
        }
    }

    fn rules(&self, text: Option<&str>) -> Result<HbaRules, Exit> {
        let Some(text) = text else { return Ok(HbaRules::default()) };
        HbaRules::new(parse(text)).map_err(|(line, error)| {
            let file = self.rules_file.display();
            Exit::new(Code::Usage, format!("{file}, line {line}: {error}"))
        })
    }

    /// Applies these rules and the current certificates to the SQL and HTTPS listeners.
    fn enforce(&self, text: Option<String>) -> Result<(), Exit> {
        let Some(credentials) = &self.credentials else { return Ok(()) };
        let rules = self.rules(text.as_deref())?;
        let clients = rules
            .use_client_certificates()
            .then(|| (credentials.store.authorities(), credentials.revoked()));
        let presented = credentials.presented();
        let server = Arc::new(server_config(&presented, clients)?);
        let mut config = server_config(&presented, None)?;
        let sql = TlsIdentity { server, certificate_pem: presented.certificate_pem };
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let https =
            web_console::Tls { config: Arc::new(config), names: credentials.chain().own.names };
        let mut active = self.active.lock();
        if let Some(gateway) = self.gateway() {
            gateway.reload(&sql, rules);
        }
        *active = Active { rules: text, sql: Some(sql), https: Some(Arc::new(https)) };
        Ok(())
    }

    /// The active TLS identity and rules.
    pub fn client_access(&self) -> Result<ClientAccess, Exit> {
        let active = self.active.lock();
        Ok(ClientAccess { tls: active.sql.clone(), rules: self.rules(active.rules.as_deref())? })
    }

    /// Warnings about the certificates that the node presents.
    pub fn certificate_warnings(&self) -> Vec<String> {
        self.credentials.as_ref().map(Credentials::warnings).unwrap_or_default()
    }

    /// The seconds until the node's certificate or its CA expires, whichever is first. `None`
    /// without TLS.
    pub fn certificate_seconds_left(&self) -> Option<i64> {
        Some(self.credentials.as_ref()?.chain().seconds_left())
    }

    /// Registers the gateway, so that later reloads of the certificates and rules are passed to it.
    pub fn set_gateway(&self, gateway: &Arc<Gateway>) {
        let active = self.active.lock();
        *self.gateway.lock() = Arc::downgrade(gateway);
        // A reload may have happened while the gateway was starting.
        if let (Some(sql), Ok(rules)) = (&active.sql, self.rules(active.rules.as_deref())) {
            gateway.reload(sql, rules);
        }
    }

    /// The running gateway; `None` before the node serves SQL and after it has drained.
    pub fn gateway(&self) -> Option<Arc<Gateway>> {
        self.gateway.lock().upgrade()
    }

    /// The node's certificate, for HTTPS; `None` with `--insecure`.
    pub fn https(&self) -> Option<Arc<web_console::Tls>> {
        self.active.lock().https.clone()
    }

    /// Reloads the certificates and rules, and returns whether both succeeded. A part that fails is
    /// logged and keeps its previous state.
    pub fn reload(&self) -> bool {
        let Some(credentials) = &self.credentials else { return true };
        let _reloading = self.reloading.lock();
        let has_certificates = credentials.reload();
        if let Err(error) = self.read_rules().and_then(|text| self.enforce(text)) {
            tracing::error!(%error, "reload failed; keeping the previous settings for client connections");
            self.apply_certificates();
            return false;
        }
        if has_certificates {
            tracing::warn!("reloaded certificates and pg_hba.conf");
        }
        has_certificates
    }

    /// Applies the current certificates and keeps the active `pg_hba.conf` rules. A failure is only
    /// logged at debug level, because the node's status already warns of unusable certificates.
    fn apply_certificates(&self) {
        let text = self.active.lock().rules.clone();
        if let Err(error) = self.enforce(text) {
            tracing::debug!(%error, "keeping the previous certificates for client connections");
        }
    }

    fn follow_certificates(&self) {
        if let Some(credentials) = self.credentials.as_ref().filter(|one| one.is_outdated()) {
            let _reloading = self.reloading.lock();
            credentials.reload();
            self.apply_certificates();
        }
    }

    /// Returns the rows of `pg_hba_file_rules`. They show the file's current contents, which may
    /// not have been loaded yet. If there is no file, the only row is the default rule.
    pub fn shown_rules(&self) -> Vec<Vec<Datum>> {
        let read = match &self.credentials {
            None => Ok(None),
            Some(_) => self.read_rules().map(|text| text.as_deref().map(parse)),
        };
        let of_file = |number: Datum| [Datum::text(self.rules_file.display().to_string()), number];
        let lines = match read {
            Ok(Some(lines)) => lines,
            Ok(None) => {
                let rule = if self.credentials.is_none() {
                    "host all all all trust"
                } else {
                    HbaRules::DEFAULT
                };
                let Some(Ok(rule)) = parse(rule).pop().map(|line| line.rule) else {
                    return Vec::new();
                };
                return vec![row(Some(1), [Datum::Null, Datum::Null], Ok(&rule))];
            }
            Err(error) => return vec![row(None, of_file(Datum::Null), Err(&error.message))],
        };
        let mut correct = 0;
        let rows = lines.iter().map(|Line { number, rule }| {
            correct += i32::from(rule.is_ok());
            let place = of_file(integer(*number));
            row(rule.is_ok().then_some(correct), place, rule.as_ref().map_err(String::as_str))
        });
        rows.collect()
    }
}

fn integer(number: usize) -> Datum {
    Datum::Int4(i32::try_from(number).unwrap_or(i32::MAX))
}

fn texts<'a>(texts: impl Iterator<Item = &'a str>) -> Datum {
    Datum::Array(Arc::new(Array::from_elements(oid::TEXT, texts.map(Datum::text).collect())))
}

fn row(number: Option<i32>, [file, line]: [Datum; 2], rule: Result<&Rule, &str>) -> Vec<Datum> {
    let mut row = vec![number.map_or(Datum::Null, Datum::Int4), file, line];
    match rule {
        Ok(rule) => {
            let names = |names: &[Name]| texts(names.iter().map(|name| name.text.as_str()));
            let [address, mask] = match rule.addresses {
                Addresses::All if rule.connection == "local" => [Datum::Null, Datum::Null],
                Addresses::All => [Datum::text("all"), Datum::Null],
                Addresses::Network { address, mask } => {
                    [address, mask].map(|part| Datum::text(part.to_string()))
                }
            };
            let option = rule.client_certificate.option();
            row.extend([
                Datum::text(rule.connection),
                names(&rule.databases),
                names(&rule.users),
                address,
                mask,
                Datum::text(rule.method),
                option.map_or(Datum::Null, |option| texts(std::iter::once(option))),
                Datum::Null,
            ]);
        }
        Err(error) => {
            row.extend(std::iter::repeat_n(Datum::Null, 7));
            row.push(Datum::text(error));
        }
    }
    row
}

/// Reloads the node's access configuration, including its certificates and `pg_hba.conf`, at each
/// SIGHUP. In between, it polls the certificate files for changes.
pub async fn reload_on_hangups(access: Arc<Access>, mut hangups: Signal) {
    loop {
        let is_hangup = match tokio::time::timeout(POLL_INTERVAL, hangups.recv()).await {
            Ok(None) => return,
            received => received.is_ok(),
        };
        let access = access.clone();
        let work = move || {
            if is_hangup {
                access.reload();
            } else {
                access.follow_certificates();
            }
        };
        if runtime::spawn_blocking(work).await.is_err() {
            return;
        }
    }
}
