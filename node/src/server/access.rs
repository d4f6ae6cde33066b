//! Client access control: enforces the node's certificates, and its copy of the cluster's
//! [rules and revocations](data_directory::access).
//!
//! | source of a change | is read |
//! | --- | --- |
//! | `pg_hba.conf`, `pg_ident.conf` | at startup, and on SIGHUP or `pg_reload_conf()`, as in PostgreSQL |
//! | certificates, `ca.crl` | also when the files change |
//! | the key files of token rules | whenever the token verifier refreshes its keys |
//! | the [`cluster`]'s stored record | before each login, and periodically |
//!
//! Every change goes through [`Access::update`], which enforces the result and makes it durable.

mod cluster;
mod rule_files;
mod settled;
mod state;
mod views;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

use audit::{Class, Event};
use certificates::credentials::{Credentials, POLL_INTERVAL};
use certificates::expiry::Chain;
use certificates::own::acceptor;
use certificates::revocation::Revoked;
use data_directory::access::{FILE, Record};
use exit::Exit;
use gateway::{Gateway, HbaRules, TlsIdentity};
use membership::Identity;
use parking_lot::Mutex;
use replication::Replication;
use tokens::{GlobalDatabase, Verifier};
use tokio::runtime::Handle;
use tokio::signal::unix::Signal;
use tokio::sync::Notify;
use transport::Security;
use types::Datum;

use self::cluster::Cluster;
pub use self::cluster::{CurrentAccess, follow_cluster};
use self::rule_files::RuleFiles;
use self::state::{Followed, Standing, State};
use crate::cli::StartOptions;
use crate::server::identity::certificate_source;

/// The folder in the data directory that keeps the public keys of identity providers.
const PROVIDER_KEYS: &str = "provider-keys";

/// The TLS certificates and `pg_hba.conf` rules that control client access to a node.
pub struct Access {
    /// The node's certificates; `None` with `--insecure`.
    credentials: Option<Credentials>,
    data_dir: PathBuf,
    rule_files: RuleFiles,
    pub tokens: Arc<Verifier>,
    pub audit: Arc<audit::Log>,
    /// The gateway that currently accepts clients.
    gateway: Mutex<Weak<Gateway>>,
    /// Set once the node can read the cluster's rows. Never set with `--insecure`.
    cluster: OnceLock<Cluster>,
    /// This lock serializes all changes. It is held during file I/O.
    state: Mutex<State>,
    /// What the last change has made of `state`, for those who must not block.
    standing: Mutex<Standing>,
    active: Mutex<Active>,
    /// Why the last reload has failed.
    reload_failure: Mutex<Option<String>>,
    /// Notified at each reload.
    pub reloaded: Notify,
    runtime: Handle,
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
        identity: &Identity,
        security: &Security,
        audit: Arc<audit::Log>,
    ) -> Result<Arc<Access>, Exit> {
        let credentials = Credentials::open(&certificate_source(options), security)?;
        let rule_files = RuleFiles::new(options)?;
        let access = Arc::new_cyclic(|weak: &Weak<Access>| {
            let weak = weak.clone();
            let read = move |path: &Path| -> io::Result<Vec<u8>> {
                weak.upgrade().ok_or(io::ErrorKind::NotFound)?.key_file(path)
            };
            Access {
                credentials,
                data_dir: options.data_dir.clone(),
                rule_files,
                tokens: Arc::new(Verifier::new(
                    options.data_dir.join(PROVIDER_KEYS),
                    Arc::new(read),
                )),
                audit,
                gateway: Mutex::default(),
                cluster: OnceLock::new(),
                state: Mutex::new(State::open(&options.data_dir, identity)),
                standing: Mutex::default(),
                active: Mutex::default(),
                reload_failure: Mutex::default(),
                reloaded: Notify::new(),
                runtime: Handle::current(),
            }
        });
        if access.credentials.is_some() {
            access.update(|state| {
                access.rule_files.load(state, false)?;
                access.add_revocations(state);
                Ok(())
            })?;
        }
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

    /// Changes the state. If that succeeds, enforces the result, and stores it. It blocks.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> Result<T, Exit>) -> Result<T, Exit> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let result = change(state)?;
        if !state.is_enforced() {
            state::forget_unused_files(&mut state.copy.record);
            self.enforce_record(state)?;
            state.mark_enforced();
            // The copy is stored first, so that a crash cannot make a rewritten file look edited.
            self.save(state);
            self.rule_files.rewrite(state);
        }
        self.save(state);
        *self.standing.lock() = state.standing();
        Ok(result)
    }

    /// A failure is only logged, because a node with a full disk must still enforce its rules. The
    /// next update tries again.
    fn save(&self, state: &mut State) {
        if state.copy == state.saved {
            return;
        }
        match FILE.write_json(&self.data_dir, &state.copy) {
            Ok(()) => state.saved = state.copy.clone(),
            Err(error) => tracing::debug!(%error, "could not store the access rules"),
        }
    }

    /// Adds the entries of the node's revocation lists to its copy of the record.
    fn add_revocations(&self, state: &mut State) {
        let revoked = self.credentials.as_ref().map(Credentials::revoked).unwrap_or_default();
        for (issuer, serial) in revoked.entries() {
            state.copy.record.revoke(issuer, serial);
        }
    }

    fn enforce_record(&self, state: &State) -> Result<(), Exit> {
        if let Some(credentials) = &self.credentials {
            credentials.revoke(state.copy.record.revocations());
        }
        let rules = state.rules();
        let policies =
            |rules: &HbaRules| Vec::from_iter(rules.token_rules().map(|one| one.policy.clone()));
        let active = || policies(&self.active.lock().rules);
        // While the rules change, a login may match the old or the new ones.
        self.tokens.configure([active(), policies(&rules)].concat());
        let enforced = self.enforce(rules);
        self.tokens.configure(active());
        enforced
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

    /// Takes over what is newer in the cluster's record. It blocks.
    fn absorb(&self, stored: Record, followed: Followed) -> Result<(), Exit> {
        self.update(|state| {
            state.absorb(stored, followed);
            Ok(())
        })
    }

    /// The contents in force of a key file that the rules name. It blocks.
    fn key_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let text = self.update(|state| Ok(self.rule_files.key_file(state, path)));
        text.map_err(|exit| io::Error::other(exit.message))?.map(String::into_bytes)
    }

    /// The active TLS identity and rules.
    pub fn client_access(&self) -> ClientAccess {
        let active = self.active.lock();
        ClientAccess { tls: active.sql.clone(), rules: active.rules.clone() }
    }

    /// Whether the certificate, in DER, is revoked.
    pub fn is_revoked(&self, certificate: &[u8]) -> bool {
        self.credentials.as_ref().is_some_and(|own| own.revoked().contains(&certificate.into()))
    }

    /// Whether the cluster stores the rules, and whether this node has just the stored ones.
    pub fn sharing(&self) -> node_inventory::describe::Sharing {
        self.standing.lock().sharing
    }

    /// The rows of `pg_hba_file_rules`. It blocks.
    pub fn shown_rules(&self) -> Vec<Vec<Datum>> {
        match self.credentials {
            Some(_) => views::rules(self.rule_files.shown_rules(&self.state.lock())),
            None => views::rules(views::Shown::Default("host all all all trust")),
        }
    }

    /// The rows of `pg_ident_file_mappings`. It blocks.
    pub fn shown_mappings(&self) -> Vec<Vec<Datum>> {
        views::mappings(self.rule_files.shown_maps(&self.state.lock()))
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
        let failure = self.reload_failure.lock().clone().map(|error| {
            format!("The last reload failed ({error}), so the previous access rules apply. Correct that, and reload.")
        });
        let is_removed = self.cluster.get().is_some_and(Cluster::is_removed_standby);
        let mut warnings = Vec::from_iter(failure);
        warnings.extend(self.standing.lock().warnings(is_removed));
        warnings.extend(self.active.lock().rules.warnings());
        warnings
    }

    /// Warnings about the node's files that are outdated, or would prevent a restart. It blocks.
    pub fn file_warnings(&self) -> Vec<String> {
        if self.credentials.is_none() {
            return Vec::new();
        }
        self.update(|state| Ok(self.rule_files.examine(state))).unwrap_or_default()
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

    /// Reloads the certificates and rules, and passes an edit on to the cluster. Returns whether the
    /// node's files are now in force on the whole cluster. A part that fails is logged and keeps its
    /// previous state. It blocks.
    pub fn reload(self: &Arc<Self>) -> bool {
        let Some(credentials) = &self.credentials else {
            self.reloaded.notify_one();
            return true;
        };
        let files = self.rule_files.paths(&self.state.lock());
        self.block_on(settled::until_settled(&files));
        let cluster = self.cluster.get();
        // An edit must outrank every text that this node has received.
        if let Some(cluster) = cluster {
            self.block_on(cluster.try_follow(self));
        }
        let mut has_certificates = false;
        let loaded = self.update(|state| {
            has_certificates = credentials.reload();
            self.add_revocations(state);
            state.enforce_again();
            Ok(self.rule_files.load(state, true))
        });
        let failure = loaded.flatten().err().map(|exit| exit.message);
        let detail = failure.as_deref();
        self.audit.record(&Event { detail, ..Event::new(Class::Operator, "RELOAD") });
        match &failure {
            Some(error) => {
                tracing::error!(%error, "reload failed; keeping the previous settings for client connections");
            }
            None if has_certificates => tracing::warn!("reloaded certificates and pg_hba.conf"),
            None => {}
        }
        let is_loaded = has_certificates && failure.is_none();
        *self.reload_failure.lock() = failure;
        if let Some(cluster) = cluster {
            self.block_on(cluster.publish(self));
        }
        let are_files_current = self.file_warnings().is_empty();
        self.reloaded.notify_one();
        is_loaded && are_files_current && self.standing.lock().is_stored()
    }

    fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::task::block_in_place(|| self.runtime.block_on(work))
    }

    fn follow_certificates(&self) {
        let Some(credentials) = self.credentials.as_ref().filter(|one| one.is_outdated()) else {
            return;
        };
        let applied = self.update(|state| {
            credentials.reload();
            self.add_revocations(state);
            self.enforce(self.client_access().rules)
        });
        // The node's status already warns of unusable certificates.
        if let Err(error) = applied {
            tracing::debug!(%error, "keeping the previous certificates for client connections");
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
