//! Client access control: certificates and `pg_hba.conf`, loaded at startup and on SIGHUP or `pg_reload_conf()`.

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use gateway::rules::{Addresses, Line, Name, Rule, parse};
use gateway::{Gateway, Rules, TlsIdentity};
use parking_lot::Mutex;
use tokio::signal::unix::Signal;
use transport::{CertificateStore, Security};
use types::{Array, Datum, oid};

use crate::cli::StartOptions;
use crate::exit::{Code, Exit, from_io};
use crate::security::issue::Kind;
use crate::security::{certificates, files};
use crate::server::certificate_folder;

/// The rules' file within the data directory.
const RULES_FILE: &str = "pg_hba.conf";

/// Certificates and rules of a node.
pub struct Access {
    /// Of connections between nodes; `None` with `--insecure`.
    store: Option<Arc<CertificateStore>>,
    certificates: PathBuf,
    rules_file: PathBuf,
    /// Without the option there need not be a file.
    is_file_named: bool,
    /// Clients come in here now.
    gateway: Mutex<Weak<Gateway>>,
    /// Loaded on first use, and again after a reload.
    https: Mutex<Option<Arc<web_console::Tls>>>,
}

/// What a gateway is started with.
pub struct ClientAccess {
    pub tls: Option<TlsIdentity>,
    pub rules: Rules,
}

impl Access {
    /// Fails if there are rules that cannot be followed.
    pub fn open(options: &StartOptions, security: &Security) -> Result<Access, Exit> {
        let access = Access {
            store: match security {
                Security::Insecure => None,
                Security::Tls(store) => Some(store.clone()),
            },
            certificates: certificate_folder(options),
            rules_file: match &options.hba_file {
                Some(file) => file.clone(),
                None => options.data_dir.join(RULES_FILE),
            },
            is_file_named: options.hba_file.is_some(),
            gateway: Mutex::default(),
            https: Mutex::default(),
        };
        if options.insecure && (access.is_file_named || access.rules_file.exists()) {
            let file = access.rules_file.display();
            let message =
                format!("--insecure disables authentication and cannot be combined with {file}");
            return Err(Exit::new(Code::Usage, message));
        }
        access.rules()?;
        Ok(access)
    }

    /// The lines of the file; `None` if there is none.
    fn lines(&self) -> Result<Option<Vec<Line>>, Exit> {
        match std::fs::read_to_string(&self.rules_file) {
            Ok(text) => Ok(Some(parse(&text))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && !self.is_file_named => {
                Ok(None)
            }
            Err(error) => Err(from_io(&self.rules_file, "read", &error)),
        }
    }

    fn rules(&self) -> Result<Rules, Exit> {
        let Some(lines) = self.lines()? else { return Ok(Rules::default()) };
        Rules::new(lines).map_err(|(line, error)| {
            let file = self.rules_file.display();
            Exit::new(Code::Usage, format!("{file}, line {line}: {error}"))
        })
    }

    /// What the files say now.
    pub fn client_access(&self) -> Result<ClientAccess, Exit> {
        let rules = self.rules()?;
        let tls = match &self.store {
            None => None,
            Some(store) => {
                let authorities = rules.want_certificates().then(|| store.authorities());
                Some(certificates::identity(&self.certificates, authorities)?)
            }
        };
        Ok(ClientAccess { tls, rules })
    }

    /// See [`certificates::expiry`].
    pub fn expiry(&self) -> Option<certificates::Expiry> {
        self.store.as_ref().and_then(|_| certificates::expiry(&self.certificates))
    }

    /// `None` without TLS.
    pub fn certificate_days_left(&self) -> Option<i64> {
        self.store
            .as_ref()
            .and_then(|_| certificates::own(&self.certificates))
            .map(|own| own.days_left)
    }

    /// From now on this gateway is told of changes.
    pub fn set_gateway(&self, gateway: &Arc<Gateway>) {
        *self.gateway.lock() = Arc::downgrade(gateway);
    }

    /// `None` before the node serves SQL and after it has drained.
    pub fn gateway(&self) -> Option<Arc<Gateway>> {
        self.gateway.lock().upgrade()
    }

    /// The node's certificate, for HTTPS; `None` with `--insecure` or if it cannot be read.
    pub fn https(&self) -> Option<Arc<web_console::Tls>> {
        self.store.as_ref()?;
        let mut https = self.https.lock();
        if https.is_none() {
            *https = self.read_https().ok();
        }
        https.clone()
    }

    fn read_https(&self) -> Result<Arc<web_console::Tls>, Exit> {
        let mut config = (*certificates::identity(&self.certificates, None)?.server).clone();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let chain =
            files::read(&self.certificates.join(Kind::Node.certificate_file()), Kind::Node)?;
        let names = chain.into_iter().next().map_or_else(Vec::new, |own| own.names);
        Ok(Arc::new(web_console::Tls { config: Arc::new(config), names }))
    }

    /// Reads everything again. After an error, which is logged, what cannot be used is as before.
    pub fn reload(&self) -> bool {
        let Some(store) = &self.store else { return true };
        if let Err(error) = store.reload() {
            tracing::error!(%error, "reload failed; keeping the previous certificates and pg_hba.conf");
            return false;
        }
        match self.client_access() {
            Ok(ClientAccess { tls, rules }) => {
                if let (Some(tls), Some(gateway)) = (tls, self.gateway.lock().upgrade()) {
                    gateway.reload(&tls, rules);
                }
                *self.https.lock() = self.read_https().ok();
                tracing::warn!("reloaded certificates and pg_hba.conf");
                true
            }
            Err(error) => {
                tracing::error!(%error, "reload failed; keeping the previous settings for client connections");
                false
            }
        }
    }

    /// `pg_hba_file_rules`: the file as it is now, which need not be in force. Without a file, what holds instead.
    pub fn shown_rules(&self) -> Vec<Vec<Datum>> {
        let read = match &self.store {
            None => Ok(None),
            Some(_) => self.lines(),
        };
        let of_file = |number: Datum| [Datum::text(self.rules_file.display().to_string()), number];
        let lines = match read {
            Ok(Some(lines)) => lines,
            Ok(None) => {
                let rule =
                    if self.store.is_none() { "host all all all trust" } else { Rules::DEFAULT };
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

/// Reads everything again at each SIGHUP.
pub async fn reload_on_hangups(access: Arc<Access>, mut hangups: Signal) {
    while hangups.recv().await.is_some() {
        access.reload();
    }
}
