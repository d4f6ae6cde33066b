//! Client access control: certificates and `pg_hba.conf`, loaded at startup and on SIGHUP or
//! `pg_reload_conf()`.
//!
//! Certificates are also loaded when their files change. The rules are not: as in PostgreSQL, an
//! edit waits for a reload.

mod rule_files;

use std::sync::{Arc, Weak};

use audit::{Class, Event};
use certificates::credentials::{Credentials, POLL_INTERVAL};
use certificates::expiry::Chain;
use certificates::own::acceptor;
use certificates::revocation::Revoked;
use exit::Exit;
use gateway::{Gateway, HbaRules, TlsIdentity};
use parking_lot::Mutex;
use replication::Replication;
use tokens::{GlobalDatabase, Verifier};
use tokio::signal::unix::Signal;
use tokio::sync::Notify;
use transport::Security;

use self::rule_files::RuleFiles;
use crate::cli::StartOptions;
use crate::server::identity::certificate_source;

/// The folder in the data directory that keeps the public keys of identity providers.
const PROVIDER_KEYS: &str = "provider-keys";

/// The TLS certificates and `pg_hba.conf` rules that control client access to a node.
pub struct Access {
    /// The node's certificates; `None` with `--insecure`.
    credentials: Option<Credentials>,
    pub rule_files: RuleFiles,
    pub tokens: Arc<Verifier>,
    pub audit: Arc<audit::Log>,
    /// The gateway that currently accepts clients.
    gateway: Mutex<Weak<Gateway>>,
    /// This lock serializes reloads. It is held during file I/O.
    reloading: Mutex<()>,
    active: Mutex<Active>,
    /// The warnings about the active rules, and why the last reload has failed.
    rule_warnings: Mutex<(Vec<String>, Option<String>)>,
    /// Notified at each reload.
    pub reloaded: Notify,
}

#[derive(Default)]
struct Active {
    rules: HbaRules,
    sql: Option<TlsIdentity>,
    https: Option<Arc<web_console::Tls>>,
}

/// The TLS certificate and `pg_hba.conf` rules with which a gateway is started.
pub struct ClientAccess {
    pub tls: Option<TlsIdentity>,
    pub rules: HbaRules,
}

impl Access {
    /// Loads the `pg_hba.conf` rules and the certificates, and fails if either is invalid.
    pub fn open(
        options: &StartOptions,
        security: &Security,
        audit: Arc<audit::Log>,
    ) -> Result<Access, Exit> {
        let access = Access {
            credentials: Credentials::open(&certificate_source(options), security)?,
            rule_files: RuleFiles::new(options)?,
            tokens: Arc::new(Verifier::new(options.data_dir.join(PROVIDER_KEYS))),
            audit,
            gateway: Mutex::default(),
            reloading: Mutex::default(),
            active: Mutex::default(),
            rule_warnings: Mutex::default(),
            reloaded: Notify::new(),
        };
        access.load_rules(false)?;
        Ok(access)
    }

    /// Binds tokens to the global database, whose id a standby keeps through a failover.
    pub fn set_replication(&self, replication: &Arc<Replication>) {
        let replication = Arc::clone(replication);
        self.tokens.set_database(move || {
            let id = replication.global_id();
            GlobalDatabase {
                id: id.to_string(),
                is_restored: data_directory::origin::is_restored(id),
            }
        });
    }

    fn load_rules(&self, is_reload: bool) -> Result<(), Exit> {
        let rules = self.rule_files.load(is_reload)?;
        let warnings = rules.warnings();
        let policies =
            |rules: &HbaRules| Vec::from_iter(rules.token_rules().map(|one| one.policy.clone()));
        let active = || policies(&self.active.lock().rules);
        // While the rules change, a login may match the old or the new ones.
        self.tokens.configure([active(), policies(&rules)].concat());
        let enforced = self.enforce(rules);
        self.tokens.configure(active());
        enforced.map(|()| *self.rule_warnings.lock() = (warnings, None))
    }

    /// Applies these rules and the current certificates to the SQL and HTTPS listeners.
    fn enforce(&self, rules: HbaRules) -> Result<(), Exit> {
        let Some(credentials) = &self.credentials else { return Ok(()) };
        let clients = rules
            .use_client_certificates()
            .then(|| (credentials.store.authorities(), credentials.revoked()));
        let presented = credentials.presented();
        let server = acceptor(&presented, clients, "postgresql")?;
        let acceptor = acceptor(&presented, None, "http/1.1")?;
        let sql = TlsIdentity { server, certificate_pem: presented.certificate_pem };
        let https = web_console::Tls { acceptor, names: credentials.chain().own.names };
        let mut active = self.active.lock();
        if let Some(gateway) = self.gateway() {
            gateway.reload(&sql, rules.clone());
        }
        *active = Active { rules, sql: Some(sql), https: Some(Arc::new(https)) };
        Ok(())
    }

    /// The active TLS identity and rules.
    pub fn client_access(&self) -> ClientAccess {
        let active = self.active.lock();
        ClientAccess { tls: active.sql.clone(), rules: active.rules.clone() }
    }

    pub fn certificate_warnings(&self) -> Vec<String> {
        self.credentials.iter().flat_map(Credentials::warnings).collect()
    }

    /// The certificates and revocations in force; `None` with `--insecure`.
    pub fn certificates(&self) -> Option<(Chain, Revoked)> {
        self.credentials.as_ref().map(|own| (own.chain(), own.revoked()))
    }

    pub fn certificate_failure(&self) -> Option<String> {
        let error = self.credentials.as_ref()?.failure()?;
        Some(format!(
            "The node could not reload certificates: {error}. The previous ones apply until the file is put back or corrected."
        ))
    }

    pub fn rule_warnings(&self) -> Vec<String> {
        let (warnings, failure) = self.rule_warnings.lock().clone();
        let failure = failure.map(|error| {
            format!("The last reload failed ({error}), so the previous access rules apply. Correct that, and reload.")
        });
        failure.into_iter().chain(warnings).collect()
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
        if let Some(sql) = &active.sql {
            gateway.reload(sql, active.rules.clone());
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
        self.reloaded.notify_one();
        let Some(credentials) = &self.credentials else { return true };
        let _reloading = self.reloading.lock();
        let has_certificates = credentials.reload();
        let loaded = self.load_rules(true);
        let detail = loaded.as_ref().err().map(|error| error.message.as_str());
        self.audit.record(&Event { detail, ..Event::new(Class::Operator, "RELOAD") });
        if let Err(error) = loaded {
            self.rule_warnings.lock().1 = Some(error.message.clone());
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
        let rules = self.active.lock().rules.clone();
        if let Err(error) = self.enforce(rules) {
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
