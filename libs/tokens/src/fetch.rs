//! Reads a key set from a file or a provider, within limits on time and size.

use std::error::Error;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use reqwest::{Certificate, Client, redirect};
use serde_json::Value;
use url::Url;

use crate::key_set::KeySet;
use crate::policy::{KeyLocation, KeySource, is_issuer, is_loopback, secure_url};

/// The limit for discovery and the key set together.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAXIMUM_BYTES: usize = 256 << 10;

/// Returns the contents of a key set or a CA file that a policy names. It may block.
pub type FileReader = Arc<dyn Fn(&Path) -> io::Result<Vec<u8>> + Send + Sync>;

/// The kinds of files that a policy names.
#[derive(Clone, Copy, Debug)]
pub enum KeyFile {
    KeySet,
    Authorities,
}

impl KeyFile {
    /// Fails if a file of this kind cannot have these contents. An empty one trusts nobody.
    pub fn check(self, contents: &[u8]) -> Result<(), String> {
        if contents.trim_ascii().is_empty() {
            return Ok(());
        }
        match self {
            KeyFile::KeySet => KeySet::parse(contents).map(drop),
            KeyFile::Authorities => match Certificate::from_pem_bundle(contents) {
                Ok(all) if !all.is_empty() => Ok(()),
                Ok(_) | Err(_) => Err("it is not a PEM file of certificates".to_owned()),
            },
        }
    }
}

/// Reads a key file from this machine's disk.
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(MAXIMUM_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    match bytes.len() > MAXIMUM_BYTES {
        true => Err(io::Error::other(too_large())),
        false => Ok(exit::text::decode_lossy(&bytes).into_bytes()),
    }
}

fn too_large() -> String {
    format!("it is larger than {} KiB", MAXIMUM_BYTES >> 10)
}

/// The text of the key set. `None` if its file is empty or does not exist.
pub(crate) async fn key_set(
    source: &KeySource,
    read: &FileReader,
) -> Result<Option<Vec<u8>>, String> {
    let authorities = source.authorities.as_deref();
    let download = async {
        let url = match &source.location {
            KeyLocation::File(path) => return local_key_set(path, read.clone()).await,
            KeyLocation::Url(url) => url.clone(),
            KeyLocation::Discovery { issuer, document } => key_set_address(
                &get(document, authorities, read.clone()).await?,
                (issuer, document),
            )?,
        };
        get(&url, authorities, read.clone()).await.map(Some)
    };
    let timed_out = |_| format!("no answer within {} s", TIMEOUT.as_secs());
    tokio::time::timeout(TIMEOUT, download).await.map_err(timed_out)?
}

async fn local_key_set(path: &Path, read: FileReader) -> Result<Option<Vec<u8>>, String> {
    let path = path.to_owned();
    match runtime::spawn_blocking(move || read(&path)).await.map_err(with_causes)? {
        Ok(bytes) => Ok(Some(bytes).filter(|bytes| !bytes.trim_ascii().is_empty())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

fn key_set_address(json: &[u8], (issuer, document): (&str, &Url)) -> Result<Url, String> {
    let fields: Value = serde_json::from_slice(json).unwrap_or_default();
    let Some(address) = fields["jwks_uri"].as_str() else {
        return Err("the discovery document has no jwks_uri".to_owned());
    };
    if !fields["issuer"].as_str().is_some_and(|named| is_issuer(issuer, named)) {
        let named = fields["issuer"].to_string();
        return Err(format!("the discovery document is that of issuer {named:.200}"));
    }
    let url = secure_url(address).map_err(|reason| format!("{reason:.300}"))?;
    match is_loopback(&url) && !is_loopback(document) {
        true => Err("the jwks_uri of a remote issuer is a loopback address".to_owned()),
        false => Ok(url),
    }
}

/// Reads the CAs each time, so that a changed file takes effect. It blocks.
fn client(url: &Url, authorities: Option<&Path>, read: &FileReader) -> Result<Client, String> {
    // It fails only if a provider is installed already.
    #[expect(deprecated, reason = "ring is our only TLS provider")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut builder = Client::builder().redirect(redirect::Policy::none());
    if is_loopback(url) {
        builder = builder.no_proxy();
    }
    if let Some(path) = authorities {
        let pem = read(path).map_err(|error| format!("{}: {error}", path.display()))?;
        builder = builder.tls_certs_only(Certificate::from_pem_bundle(&pem).map_err(with_causes)?);
    } else if url.scheme() == "http" {
        builder = builder.tls_certs_only([]);
    }
    builder.build().map_err(with_causes)
}

async fn get(url: &Url, authorities: Option<&Path>, read: FileReader) -> Result<Vec<u8>, String> {
    let (target, authorities) = (url.clone(), authorities.map(Path::to_owned));
    let building = runtime::spawn_blocking(move || client(&target, authorities.as_deref(), &read));
    let request = building.await.map_err(with_causes)??.get(url.clone());
    let request = request.header("accept", "application/json, application/jwk-set+json");
    let request = request.header("user-agent", "quorate");
    let mut response = request.send().await.map_err(with_causes)?;
    if !response.status().is_success() {
        return Err(format!("{url} answered {}", response.status()));
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(with_causes)? {
        body.extend_from_slice(&chunk);
        if body.len() > MAXIMUM_BYTES {
            return Err(too_large());
        }
    }
    Ok(body)
}

fn with_causes(error: impl Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| Error::source(*cause));
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
