//! Keeps the keys of one source current.
//!
//! One task fetches them periodically, and early if a login asks for it. After a failure the
//! previous keys stay in use. A provider's keys are also kept on disk, for a start during an outage.
//!
//! A login with an unknown key id waits for the refresh instead of failing. A provider may sign
//! with a new key at once, and a client with a made-up key id could keep a later refresh from being
//! due.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::sync::{Notify, watch};

use crate::fetch::{self, FileReader};
use crate::key_set::KeySet;
use crate::policy::{KeyLocation, KeySource};

/// How long a login waits for a refresh. It is below the time limit of a login.
const LOGIN_WAIT: Duration = Duration::from_secs(6);

struct Intervals {
    /// Logins cannot cause fetches at a shorter interval.
    least: Duration,
    after_failure: Duration,
    after_success: Duration,
}

const OF_FILES: Intervals = Intervals {
    least: Duration::from_millis(100),
    after_failure: Duration::from_secs(5),
    after_success: Duration::from_secs(5),
};
const OF_PROVIDERS: Intervals = Intervals {
    least: Duration::from_secs(3),
    after_failure: Duration::from_secs(15),
    after_success: Duration::from_mins(5),
};

pub(crate) struct Keys {
    source: KeySource,
    read: FileReader,
    /// The copy on disk; `None` if the source is a file.
    copy: Option<PathBuf>,
    set: ArcSwap<KeySet>,
    wanted: Notify,
    /// The numbers of fetches that have started and ended.
    started: AtomicU64,
    ended: watch::Sender<u64>,
    failure: Mutex<Option<String>>,
}

impl Keys {
    /// Begins with the keys that `folder` has from an earlier run.
    pub(crate) fn new(source: KeySource, folder: &Path, read: FileReader) -> Keys {
        let name = URL_SAFE_NO_PAD.encode(digest(&SHA256, source.location.to_string().as_bytes()));
        let copy = match source.location {
            KeyLocation::File(_) => None,
            KeyLocation::Url(_) | KeyLocation::Discovery { .. } => {
                Some(folder.join(format!("keys-{name}.json")))
            }
        };
        let stored = copy.as_deref().and_then(|path| fetch::read_file(path).ok());
        let set = stored.and_then(|json| KeySet::parse(&json).ok()).unwrap_or_default();
        Keys {
            source,
            read,
            copy,
            set: ArcSwap::from_pointee(set),
            wanted: Notify::new(),
            started: AtomicU64::new(0),
            ended: watch::Sender::new(0),
            failure: Mutex::default(),
        }
    }

    pub(crate) fn current(&self) -> Arc<KeySet> {
        self.set.load_full()
    }

    pub(crate) fn request_refresh(&self) {
        self.wanted.notify_one();
    }

    /// Waits until the first fetch has ended, because the copy on disk may have revoked keys.
    pub(crate) async fn first_fetch(&self) {
        if *self.ended.borrow() == 0 {
            let mut ended = self.ended.subscribe();
            drop(tokio::time::timeout(LOGIN_WAIT, ended.wait_for(|ended| *ended > 0)).await);
        }
    }

    /// Waits until the keys are as wanted, or until a fetch that starts after this call has ended.
    pub(crate) async fn refresh_until(&self, is_wanted: impl Fn(&KeySet) -> bool) {
        let before = self.started.load(Ordering::SeqCst);
        self.request_refresh();
        let mut ended = self.ended.subscribe();
        let done = async {
            drop(ended.wait_for(|ended| *ended > before || is_wanted(&self.current())).await);
        };
        // After a timeout the caller uses the keys that there are.
        let _ = tokio::time::timeout(LOGIN_WAIT, done).await;
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let (location, count) = (&self.source.location, self.current().len());
        match (&*self.failure.lock(), count) {
            (Some(cause), _) => Some(format!(
                "The token keys of {location} cannot be refreshed ({cause}); {count} known keys stay in use. Restore access to the key set."
            )),
            (None, 0) if *self.ended.borrow() > 0 => Some(format!(
                "{location} has no usable token key, so its tokens are refused. Add a key, or remove its rule from pg_hba.conf."
            )),
            (None, _) => None,
        }
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let intervals = if self.copy.is_some() { OF_PROVIDERS } else { OF_FILES };
        loop {
            let number = self.started.fetch_add(1, Ordering::SeqCst) + 1;
            let failure = self.refresh().await.err();
            let pause = match failure {
                Some(_) => intervals.after_failure,
                None => intervals.after_success,
            };
            let earlier = std::mem::replace(&mut *self.failure.lock(), failure.clone());
            if let (None, Some(error)) = (earlier, failure) {
                tracing::warn!(source = %self.source.location, error, "could not refresh token keys");
            }
            self.ended.send_replace(number);
            tokio::time::sleep(intervals.least).await;
            let _ = tokio::time::timeout(pause, self.wanted.notified()).await;
        }
    }

    async fn refresh(&self) -> Result<(), String> {
        // Removing the file revokes its keys.
        let Some(json) = fetch::key_set(&self.source, &self.read).await? else {
            self.set.store(Arc::default());
            return Ok(());
        };
        self.set.store(Arc::new(KeySet::parse(&json)?));
        let Some(path) = self.copy.clone() else { return Ok(()) };
        let stored = runtime::spawn_blocking(move || store(&path, &json)).await;
        if let Ok(Err(error)) = stored {
            tracing::warn!(%error, "could not store token keys for the next start");
        }
        Ok(())
    }
}

fn store(path: &Path, json: &[u8]) -> Result<(), exit::Exit> {
    if std::fs::read(path).is_ok_and(|stored| stored == json) {
        return Ok(());
    }
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).map_err(|error| exit::from_io(folder, "create", &error))?;
    }
    // An outdated copy could bring a revoked key back.
    exit::files::write_private(path, json).inspect_err(|_| drop(std::fs::remove_file(path)))
}
