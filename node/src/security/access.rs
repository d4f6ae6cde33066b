//! Client access control: certificates and `pg_hba.conf`, loaded at startup and on SIGHUP or `pg_reload_conf()`.
//!
//! Certificates are also loaded when their files change. The rules are not: as in PostgreSQL, an edit waits for a reload.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use gateway::rules::{Addresses, Line, Name, Rule, parse};
use gateway::{Gateway, Rules, TlsIdentity};
use parking_lot::Mutex;
use tokio::signal::unix::Signal;
use transport::Security;
use types::{Array, Datum, oid};

use crate::cli::StartOptions;
use crate::exit::{Code, Exit, from_io};
use crate::security::certificates;
use crate::security::credentials::{Credentials, POLL_INTERVAL};

/// The rules' file within the data directory.
const RULES_FILE: &str = "pg_hba.conf";
const MAX_RULES_BYTES: u64 = 4 << 20;

/// Certificates and rules of a node.
pub struct Access {
    /// `None` with `--insecure`.
    credentials: Option<Credentials>,
    rules_file: PathBuf,
    /// Without the option there need not be a file.
    is_file_named: bool,
    /// Clients come in here now.
    gateway: Mutex<Weak<Gateway>>,
    /// Locked during I/O.
    reloading: Mutex<()>,
    in_force: Mutex<InForce>,
}

#[derive(Default)]
struct InForce {
    /// The text of the rules' file, if there is one.
    rules: Option<String>,
    sql: Option<TlsIdentity>,
    https: Option<Arc<web_console::Tls>>,
}

/// What a gateway is started with.
pub struct ClientAccess {
    pub tls: Option<TlsIdentity>,
    pub rules: Rules,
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
    /// Fails if there are rules that cannot be followed.
    pub fn open(options: &StartOptions, security: &Security) -> Result<Access, Exit> {
        let access = Access {
            credentials: Credentials::open(options, security)?,
            rules_file: match &options.hba_file {
                Some(file) => file.clone(),
                None => options.data_dir.join(RULES_FILE),
            },
            is_file_named: options.hba_file.is_some(),
            gateway: Mutex::default(),
            reloading: Mutex::default(),
            in_force: Mutex::default(),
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

    /// The text of the file; `None` if there is none.
    fn read_rules(&self) -> Result<Option<String>, Exit> {
        match read_limited(&self.rules_file) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound && !self.is_file_named => {
                Ok(None)
            }
            Err(error) => Err(from_io(&self.rules_file, "read", &error)),
        }
    }

    fn rules(&self, text: Option<&str>) -> Result<Rules, Exit> {
        let Some(text) = text else { return Ok(Rules::default()) };
        Rules::new(parse(text)).map_err(|(line, error)| {
            let file = self.rules_file.display();
            Exit::new(Code::Usage, format!("{file}, line {line}: {error}"))
        })
    }

    /// Gives all listeners these rules and the current certificates.
    fn enforce(&self, text: Option<String>) -> Result<(), Exit> {
        let Some(credentials) = &self.credentials else { return Ok(()) };
        let rules = self.rules(text.as_deref())?;
        let clients = rules
            .want_certificates()
            .then(|| (credentials.store.authorities(), credentials.revoked()));
        let sql = certificates::identity(credentials.presented(), clients)?;
        let mut config = (*certificates::identity(credentials.presented(), None)?.server).clone();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let https =
            web_console::Tls { config: Arc::new(config), names: credentials.chain().own.names };
        let mut in_force = self.in_force.lock();
        if let Some(gateway) = self.gateway() {
            gateway.reload(&sql, rules);
        }
        *in_force = InForce { rules: text, sql: Some(sql), https: Some(Arc::new(https)) };
        Ok(())
    }

    /// What is in force.
    pub fn client_access(&self) -> Result<ClientAccess, Exit> {
        let in_force = self.in_force.lock();
        Ok(ClientAccess {
            tls: in_force.sql.clone(),
            rules: self.rules(in_force.rules.as_deref())?,
        })
    }

    /// About the certificates that the node presents.
    pub fn certificate_warnings(&self) -> Vec<String> {
        self.credentials.as_ref().map(Credentials::warnings).unwrap_or_default()
    }

    /// Of the certificate that the node presents or of its CA, whichever expires first. `None` without TLS.
    pub fn certificate_seconds_left(&self) -> Option<i64> {
        Some(self.credentials.as_ref()?.chain().seconds_left())
    }

    /// From now on this gateway is told of changes.
    pub fn set_gateway(&self, gateway: &Arc<Gateway>) {
        let in_force = self.in_force.lock();
        *self.gateway.lock() = Arc::downgrade(gateway);
        // There may have been a change while it was opened.
        if let (Some(sql), Ok(rules)) = (&in_force.sql, self.rules(in_force.rules.as_deref())) {
            gateway.reload(sql, rules);
        }
    }

    /// `None` before the node serves SQL and after it has drained.
    pub fn gateway(&self) -> Option<Arc<Gateway>> {
        self.gateway.lock().upgrade()
    }

    /// The node's certificate, for HTTPS; `None` with `--insecure`.
    pub fn https(&self) -> Option<Arc<web_console::Tls>> {
        self.in_force.lock().https.clone()
    }

    /// Reads everything again. After an error, which is logged, what cannot be used is as before.
    pub fn reload(&self) -> bool {
        let Some(credentials) = &self.credentials else { return true };
        let _reloading = self.reloading.lock();
        let has_certificates = credentials.reload();
        if let Err(error) = self.read_rules().and_then(|text| self.enforce(text)) {
            tracing::error!(%error, "reload failed; keeping the previous settings for client connections");
            self.keep_rules();
            return false;
        }
        if has_certificates {
            tracing::warn!("reloaded certificates and pg_hba.conf");
        }
        has_certificates
    }

    /// Gives the listeners the current certificates. If these are unusable, the status says so already.
    fn keep_rules(&self) {
        let text = self.in_force.lock().rules.clone();
        if let Err(error) = self.enforce(text) {
            tracing::debug!(%error, "keeping the previous certificates for client connections");
        }
    }

    fn follow_certificates(&self) {
        if let Some(credentials) = self.credentials.as_ref().filter(|one| one.is_outdated()) {
            let _reloading = self.reloading.lock();
            credentials.reload();
            self.keep_rules();
        }
    }

    /// `pg_hba_file_rules`: the file as it is now, which need not be in force. Without a file, what holds instead.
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
                    Rules::DEFAULT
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

/// Reads everything again at each SIGHUP, and keeps the certificates current in between.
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
