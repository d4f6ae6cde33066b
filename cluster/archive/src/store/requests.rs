//! Time limits and retries of S3 requests.
//!
//! A download times out when no data arrives for a while. The progress of an upload cannot be
//! observed, so its timeout is computed from its size and the expected upload rate. That rate is
//! adjusted from earlier uploads. TCP's own timeouts end a connection to a host that is down or has
//! stopped reading.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt};
use object_store::client::HttpError;
use parking_lot::Mutex;

use super::Activity;
use super::refusal::{self, Secrets};

/// The initial and the minimum expected upload rate, in bytes per second. The initial rate is also
/// the maximum.
const FIRST_RATE: u64 = 128 << 10;
const MIN_RATE: u64 = 1 << 10;
/// Uploads smaller than this are not used to estimate the upload rate.
const LARGE_BYTES: u64 = 64 << 10;
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// The maximum number of attempts for a request that S3 throttles or answers with 409 Conflict.
/// These attempts take about two minutes in total, including the pauses and the S3 client's own
/// retries.
const THROTTLED_ATTEMPTS: u32 = 14;
const BROKEN_ATTEMPTS: u32 = 4;
/// The codes with which S3 refuses keys that have just expired, or were read while a program wrote
/// them. The next attempt reads the keys again.
const WRONG_KEYS: [&str; 5] = [
    "ExpiredToken",
    "InvalidToken",
    "TokenRefreshRequired",
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
];

/// The expected upload rate in bytes per second. It is global, because all archives that a process
/// opens share one network link.
pub static UPLOAD_RATE: AtomicU64 = AtomicU64::new(FIRST_RATE);

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("the request timed out after {} s", .0.as_secs())]
    Timeout(Duration),
    /// S3's 409, which means "try again".
    #[error("409 Conflict: the write met another operation on the same object")]
    Conflict,
    #[error(transparent)]
    Store(#[from] object_store::Error),
}

impl Failure {
    /// Whether the error is a timeout, throttling or a temporary server error.
    fn is_throttled(error: &object_store::Error) -> bool {
        matches!(refusal::status(error), Some(408 | 429 | 500 | 502..=504))
            || refusal::has_code(error, &["RequestTimeout"])
    }

    fn is_broken(error: &object_store::Error) -> bool {
        refusal::causes(error).any(|cause| cause.is::<HttpError>())
    }
}

pub struct Requests {
    /// How long an S3 request may make no progress before it times out.
    silence: Duration,
    rate: &'static AtomicU64,
    /// Whether any request to the store has succeeded. If none has, the store is probably
    /// misconfigured, so only throttling, temporary server errors and 409 Conflict are retried.
    has_answered: AtomicBool,
    begun: AtomicU64,
    /// The requests in flight, each with its last failure.
    running: Mutex<BTreeMap<u64, Option<String>>>,
    secrets: Arc<Secrets>,
}

impl Requests {
    pub fn new(silence: Duration, rate: &'static AtomicU64, secrets: Arc<Secrets>) -> Requests {
        let (has_answered, begun, running) = Default::default();
        Requests { silence, rate, has_answered, begun, running, secrets }
    }

    /// Describes a failure without the keys of these requests.
    pub fn describe(&self, failure: &(dyn std::error::Error + 'static)) -> String {
        self.secrets.describe(failure)
    }

    pub fn activity(&self) -> Activity {
        let running = self.running.lock();
        match running.values().flatten().next() {
            Some(failure) => Activity::Failing(failure.clone()),
            None if running.is_empty() => Activity::Idle,
            None => Activity::Running,
        }
    }

    /// Runs a request that transfers `bytes` and reports no progress while it runs. Its timeout is
    /// the expected transfer time plus `self.silence`, which is how long any request may go without
    /// progress.
    pub async fn limit<T>(
        &self,
        bytes: u64,
        request: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let transfer = Duration::from_millis(bytes * 1_000 / self.rate.load(Ordering::Relaxed));
        let limit = self.silence + transfer;
        tokio::time::timeout(limit, request).await.map_err(|_| Failure::Timeout(limit))
    }

    /// Collects a stream, with a timeout for each batch of `batch_bytes`.
    pub async fn collect<T>(
        &self,
        batch_bytes: u64,
        mut stream: BoxStream<'static, object_store::Result<T>>,
    ) -> Result<Vec<T>, Failure> {
        let mut items = Vec::new();
        while let Some(item) = self.limit(batch_bytes, stream.next()).await? {
            items.push(item?);
        }
        Ok(items)
    }

    /// Runs a request without a large body, with retries.
    pub async fn repeat<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        self.run(false, attempt).await
    }

    /// Runs an upload with retries. A large upload is also retried after a broken connection,
    /// because the archiver would otherwise have to restart the whole snapshot for one failed file.
    pub async fn upload<T, F>(&self, bytes: u64, attempt: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let is_large = bytes >= LARGE_BYTES;
        let timed = || {
            let request = attempt();
            async move {
                let begun = runtime::clock::counter_nanos();
                let done = self.limit(bytes, request).await.and_then(|done| done);
                let millis = runtime::clock::counter_nanos().abs_diff(begun) / 1_000_000;
                let rate = match &done {
                    // After a successful upload, assume that the next one runs at half of the
                    // measured rate. That leaves bandwidth for a concurrent upload.
                    Ok(_) => Some(bytes * 1_000 / millis.max(1) / 2),
                    Err(Failure::Timeout(_)) => Some(self.rate.load(Ordering::Relaxed) / 4),
                    Err(Failure::Conflict | Failure::Store(_)) => None,
                };
                if let Some(rate) = rate.filter(|_| is_large) {
                    self.rate.store(rate.clamp(MIN_RATE, FIRST_RATE), Ordering::Relaxed);
                }
                done
            }
        };
        self.run(is_large, timed).await
    }

    async fn run<T, F>(&self, survives_breaks: bool, attempt: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let (mut attempts, mut pause) = (0, FIRST_PAUSE);
        let id = self.begun.fetch_add(1, Ordering::Relaxed);
        self.running.lock().insert(id, None);
        let done = loop {
            let failure = match attempt().await {
                Ok(done) => {
                    self.has_answered.store(true, Ordering::Relaxed);
                    break Ok(done);
                }
                Err(failure) => failure,
            };
            attempts += 1;
            let allowed = match &failure {
                Failure::Conflict => THROTTLED_ATTEMPTS,
                Failure::Store(error) if Failure::is_throttled(error) => THROTTLED_ATTEMPTS,
                _ if !self.has_answered.load(Ordering::Relaxed) => 1,
                Failure::Timeout(_) => BROKEN_ATTEMPTS,
                Failure::Store(error) if refusal::has_code(error, &WRONG_KEYS) => BROKEN_ATTEMPTS,
                Failure::Store(error) if survives_breaks && Failure::is_broken(error) => {
                    BROKEN_ATTEMPTS
                }
                Failure::Store(_) => 1,
            };
            if attempts >= allowed {
                break Err(failure);
            }
            metrics::counter!("quorate_backup_retries_total").increment(1);
            // A 409 Conflict on the first attempt is normal, so it is not shown as a failure in the
            // backup status.
            if attempts > 1 || !matches!(failure, Failure::Conflict) {
                self.running.lock().insert(id, Some(self.describe(&failure)));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(MAX_PAUSE);
        };
        self.running.lock().remove(&id);
        done
    }
}
