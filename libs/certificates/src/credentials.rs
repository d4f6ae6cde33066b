//! Renews a running node's certificate. Reloads the certificate, the CAs and the revocation lists
//! when their files change.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use exit::Exit;
use parking_lot::Mutex;
use transport::{CertificateStore, Security};

use crate::expiry::Chain;
use crate::own::CertifiedKeyPem;
use crate::renewal::{ROTATION_FILE, Renewal};
use crate::revocation::{CertificateId, LIST_FILE, Revoked};

/// How often the certificate files are checked for changes. Changed files are read only after they
/// have stayed the same for this long, because they are replaced one by one.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// For each certificate file: its inode, size and time of last change, or `None` if the file does
/// not exist.
type FileStamps = Vec<Option<(u64, u64, i64, i64)>>;

#[derive(Default)]
struct Watch {
    loaded: FileStamps,
    seen: FileStamps,
    failed_at: Option<Instant>,
}

#[derive(Clone)]
struct Loaded {
    chain: Chain,
    presented: CertifiedKeyPem,
    revoked: Revoked,
    /// The error of the last reload, if any file could not be loaded.
    failure: Option<String>,
}

/// Where a node's certificate comes from.
pub struct CertificateSource {
    /// Holds `ca.crt`, `node.crt` and `node.key`.
    pub folder: PathBuf,
    /// How the node renews its own certificate. Set only with `--ca-dir`.
    pub renewal: Option<Renewal>,
}

/// The TLS certificates and the list of revoked certificates that a node has loaded.
pub struct Credentials {
    pub store: Arc<CertificateStore>,
    folder: PathBuf,
    renewal: Option<Renewal>,
    /// This mutex is held during file I/O, so the HTTP status handlers must not lock it.
    watch: Mutex<Watch>,
    in_use: Mutex<Loaded>,
}

impl Credentials {
    /// Loads the node's certificates and revocations. Returns `None` if the node runs without TLS.
    pub fn open(
        source: &CertificateSource,
        security: &Security,
    ) -> Result<Option<Credentials>, Exit> {
        let Security::Tls(store) = security else { return Ok(None) };
        let folder = source.folder.clone();
        let (chain, presented) = (Chain::read(&folder)?, CertifiedKeyPem::read(&folder)?);
        let credentials = Credentials {
            store: store.clone(),
            folder,
            renewal: source.renewal.clone(),
            watch: Mutex::default(),
            in_use: Mutex::new(Loaded {
                chain,
                presented,
                revoked: Revoked::default(),
                failure: None,
            }),
        };
        credentials.load(&mut credentials.watch.lock())?;
        Ok(Some(credentials))
    }

    fn stamps(&self) -> FileStamps {
        let (folder, names) = match &self.renewal {
            Some(renewal) => {
                (&renewal.ca_directory, ["ca.crt", "ca.key", ROTATION_FILE, LIST_FILE])
            }
            None => (&self.folder, ["ca.crt", "node.crt", "node.key", LIST_FILE]),
        };
        let files = names.map(|name| folder.join(name)).into_iter();
        let found = files.chain([self.folder.join(LIST_FILE)]).map(|file| file.metadata().ok());
        found
            .map(|one| one.map(|one| (one.ino(), one.len(), one.ctime(), one.ctime_nsec())))
            .collect()
    }

    /// Whether the certificates must be reloaded, because their files have changed or a retry or
    /// renewal is due. Call it every [`POLL_INTERVAL`].
    pub fn is_outdated(&self) -> bool {
        let (stamps, mut watch) = (self.stamps(), self.watch.lock());
        let is_changed = stamps == watch.seen && stamps != watch.loaded;
        watch.seen = stamps;
        is_changed
            || match watch.failed_at {
                Some(failed_at) => failed_at.elapsed() >= RETRY_INTERVAL,
                None => self.own_renewal().is_some_and(|renewal| renewal.is_due(&self.chain().own)),
            }
    }

    /// The renewal configuration, or `None` if this node's certificate is revoked. Such a node must
    /// not issue itself a new certificate until it is restarted.
    fn own_renewal(&self) -> Option<&Renewal> {
        self.renewal.as_ref().filter(|_| !self.is_revoked())
    }

    fn is_revoked(&self) -> bool {
        let in_use = self.in_use.lock();
        in_use.revoked.contains(&in_use.chain.own.der)
    }

    /// Reloads the certificates and revocations, and returns whether all of them were loaded. A
    /// part that fails keeps its previous state and does not block the other parts.
    pub fn reload(&self) -> bool {
        let mut watch = self.watch.lock();
        let failure = self.load(&mut watch).err().map(|exit| exit.message);
        watch.failed_at = failure.is_some().then(Instant::now);
        let earlier = std::mem::replace(&mut self.in_use.lock().failure, failure.clone());
        if let Some(error) = failure.as_ref().filter(|_| failure != earlier) {
            tracing::error!(%error, "reload failed; keeping the previous certificates or revocations");
        }
        failure.is_none()
    }

    fn load(&self, watch: &mut Watch) -> Result<(), Exit> {
        let stamps = self.stamps();
        let is_changed = !watch.loaded.is_empty() && stamps != watch.loaded;
        watch.loaded = stamps;
        let revocations = self.load_revocations();
        let names = self.chain().own.names;
        let renewed = self.own_renewal().map_or(Ok(()), |renewal| renewal.follow(&names));
        let certificates = self.load_certificates(is_changed);
        revocations.and(renewed).and(certificates)
    }

    fn load_revocations(&self) -> Result<(), Exit> {
        let shared = self.renewal.as_ref().map(|renewal| renewal.ca_directory.as_path());
        let listed = Revoked::read(shared.into_iter().chain([self.folder.as_path()]))?;
        self.revoke(listed.entries().map(|(issuer, serial)| (issuer.to_vec(), serial.to_vec())));
        Ok(())
    }

    /// Rejects these certificates too, also on the links between nodes. Nothing lifts a revocation.
    pub fn revoke(&self, entries: impl IntoIterator<Item = CertificateId>) {
        let mut in_use = self.in_use.lock();
        in_use.revoked.extend(entries);
        let revoked = in_use.revoked.clone();
        self.store.set_revoked(move |certificate| revoked.contains(certificate));
    }

    /// Loads the certificate files. If an operator has installed a new certificate (`is_changed`),
    /// the node replaces its open connections, so that the old certificate can be revoked. After an
    /// automatic renewal, the node keeps them open.
    fn load_certificates(&self, is_changed: bool) -> Result<(), Exit> {
        let (chain, presented) = (Chain::read(&self.folder)?, CertifiedKeyPem::read(&self.folder)?);
        if let Some(reason) =
            rejection_reason(&self.chain(), &chain).filter(|_| self.renewal.is_none())
        {
            let file = chain.own.file.display();
            return Err(Exit::failure(format!("{file} cannot be used: {reason}")));
        }
        let is_new = chain.own.der != self.chain().own.der;
        let loaded = match is_new && is_changed {
            true => self.store.reload(),
            false => self.store.reload_for_new_connections(),
        };
        loaded.map_err(|error| Exit::failure(error.to_string()))?;
        if is_new {
            tracing::info!(expires = %chain.own.expires, "using a new certificate");
        }
        let mut in_use = self.in_use.lock();
        (in_use.chain, in_use.presented) = (chain, presented);
        Ok(())
    }

    pub fn presented(&self) -> CertifiedKeyPem {
        self.in_use.lock().presented.clone()
    }

    pub fn chain(&self) -> Chain {
        self.in_use.lock().chain.clone()
    }

    pub fn revoked(&self) -> Revoked {
        self.in_use.lock().revoked.clone()
    }

    /// Why the last reload could not load some file.
    pub fn failure(&self) -> Option<String> {
        self.in_use.lock().failure.clone()
    }

    /// Warnings about expiry and this node's revocation. Does no I/O.
    pub fn warnings(&self) -> Vec<String> {
        let chain = self.chain();
        let mut warnings = chain.warnings(self.renewal.as_ref().map(|renewal| renewal.lifetime));
        warnings.extend(
            self.is_revoked().then(|| "this node's certificate has been revoked".to_owned()),
        );
        warnings
    }
}

/// Returns the reason why peers that accept the certificate `old` would reject `new`, or `None` if
/// they would accept it. A certificate without a node name is presented only to the SQL clients of
/// a single node, so it may have any issuer.
fn rejection_reason(old: &Chain, new: &Chain) -> Option<String> {
    let node_names = |chain: &Chain| -> Vec<String> {
        let is_of_node =
            |name: &&String| name.starts_with("node-") && name.ends_with(".quorate.internal");
        chain.own.names.iter().filter(is_of_node).cloned().collect()
    };
    if new.own.seconds_left() < 0 && old.own.seconds_left() >= 0 {
        return Some("it has expired".to_owned());
    }
    let (own, given) = (node_names(old), node_names(new));
    let (own_name, given_name) = own.first().zip(given.first())?;
    if !own.iter().any(|name| given.contains(name)) {
        return Some(format!("it is for {given_name}, and this node is {own_name}"));
    }
    (old.signer.is_some() && new.signer.is_none())
        .then(|| "no CA in ca.crt has signed it".to_owned())
}

/// Keeps renewing and reloading the certificates while a starting node waits for its cluster or its
/// primary. That wait may be longer than the certificates' lifetime.
pub async fn keep_current(source: &CertificateSource, security: &Security) -> ! {
    let mut credentials: Option<Credentials> = None;
    loop {
        match &credentials {
            // Ignore an error in opening the certificates. The node reports the error later in its
            // startup, once it has stopped waiting for its cluster.
            None => credentials = Credentials::open(source, security).ok().flatten(),
            Some(open) => {
                if open.is_outdated() {
                    open.reload();
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
