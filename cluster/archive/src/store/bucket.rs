//! The implementation of [`Store`] with the `object_store` crate, for a local directory or an S3
//! bucket.

use std::fmt;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures::StreamExt;
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutMode};
use tokio::runtime::{Builder, Runtime};
use url::Url;

use super::requests::{Failure, Requests};
use super::{Activity, Location, Store, directory, refusal};
use crate::envelope::{HEADER, HEADER_COPY};
use crate::error::{Error, Result};

const S3_CONCURRENCY: usize = 16;
/// The assumed size in bytes of a request that lists one page of objects or deletes one batch of
/// them. The timeout of those requests is computed from this size.
const BATCH_BYTES: u64 = 512 << 10;

/// Requests run on a dedicated tokio runtime, so a caller can block on one from a thread of any
/// other runtime without a deadlock.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(1).thread_name("archive-io").enable_all().build()
});

pub struct Bucket {
    client: Arc<dyn ObjectStore>,
    prefix: Path,
    location: Location,
    /// The timeouts and retries of S3 requests; `None` if the store is a directory.
    requests: Option<Arc<Requests>>,
}

impl Bucket {
    pub fn directory(path: &std::path::Path) -> object_store::Result<Bucket> {
        Ok(Bucket {
            client: Arc::new(LocalFileSystem::new()),
            prefix: Path::from_absolute_path(path)?,
            location: Location::Directory(path.to_owned()),
            requests: None,
        })
    }

    pub fn s3(
        builder: AmazonS3Builder,
        url: &Url,
        requests: Requests,
    ) -> object_store::Result<Bucket> {
        // This fails harmlessly if a provider is already installed.
        #[expect(deprecated, reason = "ring is our only TLS provider")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        Ok(Bucket {
            client: Arc::new(builder.build()?),
            prefix: Path::from_url_path(url.path())?,
            location: Location::S3(url.clone()),
            requests: Some(Arc::new(requests)),
        })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(name.split('/').map(Into::into)).collect()
    }

    fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Result<T> {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let runtime = RUNTIME.as_ref().map_err(|error| self.failure(error))?;
        runtime.spawn(async move { sender.send(request.await).is_ok() });
        receiver.recv().map_err(|error| self.failure(&error))
    }

    fn failure(&self, error: &(dyn std::error::Error + 'static)) -> Error {
        let cause = match &self.requests {
            Some(requests) => requests.describe(error),
            None => refusal::with_cause(error),
        };
        Error::Unavailable(format!("{self}: {cause}"))
    }

    /// Whether a failed read proves that the object does not exist. On S3 the status 404 does not:
    /// a missing bucket, a proxy and the service that issues keys send it too.
    fn is_missing(&self, error: &object_store::Error) -> bool {
        match self.location {
            Location::Directory(_) => is_not_found(error),
            Location::S3(_) => refusal::has_code(error, &["NoSuchKey"]),
        }
    }

    fn s3_parts(&self, name: &str) -> (Arc<dyn ObjectStore>, Path, Arc<Requests>) {
        (self.client.clone(), self.path(name), self.requests.clone().expect("the bucket is on S3"))
    }

    /// Fails if the archive's directory is unmounted or was moved. A missing directory counts as an
    /// outage: reads must not report the archive as damaged, and writes must not recreate the
    /// directory.
    fn check_mounted(&self, name: &str) -> Result<()> {
        match &self.location {
            Location::Directory(root) if name != HEADER => self.header_file(root).map(drop),
            _ => Ok(()),
        }
    }

    fn header_file(&self, root: &std::path::Path) -> Result<std::fs::Metadata> {
        let copy = |error: io::Error| root.join(HEADER_COPY).metadata().map_err(|_| error);
        root.join(HEADER).metadata().or_else(copy).map_err(|error| self.failure(&error))
    }
}

fn is_not_found(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. })
}

type Attempt<T> = std::result::Result<T, Failure>;

async fn put(client: &dyn ObjectStore, path: &Path, bytes: Bytes) -> Attempt<bool> {
    match client.put_opts(path, bytes.into(), PutMode::Create.into()).await {
        Ok(_) => Ok(true),
        // `object_store` reports both HTTP 412 (Precondition Failed) and 409 (Conflict) as
        // `AlreadyExists`. A 412 proves that the object exists. A 409 does not, so check with a
        // HEAD request.
        Err(object_store::Error::AlreadyExists { source, .. }) => {
            let exists = source.is::<object_store::Error>() || client.head(path).await.is_ok();
            if exists { Ok(false) } else { Err(Failure::Conflict) }
        }
        Err(error) => Err(error.into()),
    }
}

/// Reads an object or a byte range of it. `requests` supplies the timeouts; if it is `None`, the
/// read has no timeout.
async fn get(
    client: &dyn ObjectStore,
    path: &Path,
    range: Option<Range<u64>>,
    requests: Option<&Requests>,
) -> Attempt<Bytes> {
    let options = GetOptions { range: range.clone().map(Into::into), ..GetOptions::default() };
    let begin = async {
        let found = client.get_opts(path, options).await;
        // A range that begins after the object's end is refused. If the HEAD request fails too, the
        // first error counts, because only that one has a body with the cause.
        if let Some(range) = range
            && found.as_ref().is_err_and(|error| !is_not_found(error))
            && client.head(path).await.is_ok_and(|object| object.size <= range.start)
        {
            return Ok(None);
        }
        found.map(Some)
    };
    let found = match requests {
        Some(requests) => requests.limit(0, begin).await??,
        None => begin.await?,
    };
    Ok(match (found, requests) {
        (None, _) => Bytes::new(),
        (Some(found), Some(requests)) => {
            requests.collect(0, found.into_stream()).await?.concat().into()
        }
        (Some(found), None) => found.bytes().await?,
    })
}

/// Returns the first failure. An object that the store refuses to delete keeps no other object from
/// being deleted.
async fn delete(client: &dyn ObjectStore, paths: Vec<Path>, requests: &Requests) -> Attempt<()> {
    let results = client.delete_stream(futures::stream::iter(paths).map(Ok).boxed());
    let results = requests.collect(BATCH_BYTES, results.map(Ok).boxed()).await?;
    results.into_iter().find_map(|result| result.err()).map_or(Ok(()), |error| Err(error.into()))
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Lists the files in a folder with their sizes. Unlike `object_store`'s listing, this includes the
/// temporary files of interrupted uploads, so that they get deleted.
fn list_directory(root: &std::path::Path, folder: &str) -> io::Result<Vec<(String, u64)>> {
    let mut found = Vec::new();
    for entry in if_found(root.join(folder).read_dir())?.into_iter().flatten() {
        let entry = entry?;
        let name = format!("{folder}/{}", entry.file_name().display());
        found.extend(if_found(entry.metadata())?.map(|metadata| (name, metadata.len())));
    }
    Ok(found)
}

impl fmt::Display for Bucket {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.location.fmt(formatter)
    }
}

impl Store for Bucket {
    fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        metrics::counter!("quorate_backup_uploaded_bytes_total").increment(bytes.len() as u64);
        if let Location::Directory(root) = &self.location {
            let created = match self.header_file(root) {
                Err(_) if name == HEADER => directory::create_first(root, name, &bytes),
                header => directory::create(root, name, &bytes, Some(&header?)),
            };
            return created.map_err(|error| self.failure(&error));
        }
        let (client, path, requests) = self.s3_parts(name);
        let created = self.run(async move {
            let attempt = || put(&*client, &path, bytes.clone());
            requests.upload(bytes.len() as u64, attempt).await
        })?;
        created.map_err(|error| self.failure(&error))
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let (client, path, requests) =
            (self.client.clone(), self.path(name), self.requests.clone());
        let read = self.run(async move {
            let attempt = || get(&*client, &path, range.clone(), requests.as_deref());
            match &requests {
                Some(requests) => requests.repeat(attempt).await,
                None => attempt().await,
            }
        })?;
        match read {
            Ok(bytes) => {
                metrics::counter!("quorate_backup_downloaded_bytes_total")
                    .increment(bytes.len() as u64);
                Ok(bytes)
            }
            Err(Failure::Store(error)) if self.is_missing(&error) => {
                self.check_mounted(name).and(Err(Error::Missing(name.to_owned())))
            }
            Err(error) => Err(self.failure(&error)),
        }
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        if let Location::Directory(root) = &self.location {
            return list_directory(root, folder).map_err(|error| self.failure(&error));
        }
        let (client, path, requests) = self.s3_parts(folder);
        let listed = self.run(async move {
            requests.repeat(|| requests.collect(BATCH_BYTES, client.list(Some(&path)))).await
        })?;
        let named =
            listed.map_err(|error| self.failure(&error))?.into_iter().filter_map(|object| {
                let name = format!("{folder}/{}", object.location.filename()?);
                (self.path(&name) == object.location).then_some((name, object.size))
            });
        Ok(named.collect())
    }

    fn delete(&self, names: Vec<String>) -> Result<()> {
        if let Location::Directory(root) = &self.location {
            let remove = |name| if_found(std::fs::remove_file(root.join(name))).map(drop);
            return names.iter().try_for_each(remove).map_err(|error| self.failure(&error));
        }
        let paths: Vec<Path> = names.iter().map(|name| self.path(name)).collect();
        let (client, _, requests) = self.s3_parts("");
        let deleted = self.run(async move {
            let attempt = || delete(&*client, paths.clone(), &requests);
            requests.repeat(attempt).await
        })?;
        deleted.map_err(|error| self.failure(&error))
    }

    fn is_metered(&self) -> bool {
        self.requests.is_some()
    }

    fn activity(&self) -> Activity {
        self.requests.as_ref().map_or(Activity::Idle, |requests| requests.activity())
    }

    fn restrict_access(&self) {
        if let Location::Directory(root) = &self.location
            && let Err(error) = directory::exclude_others(root)
        {
            tracing::warn!(%error, archive = %self, "other users may be able to read the archive");
        }
    }

    fn concurrency(&self) -> usize {
        match self.location {
            Location::Directory(_) => 1,
            Location::S3(_) => S3_CONCURRENCY,
        }
    }
}
