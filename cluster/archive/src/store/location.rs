//! Archive URLs. They are stored and displayed, so they must not contain credentials.

use std::fmt;
use std::path::{Component, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use object_store::{ClientConfigKey, RetryConfig};
use serde::{Deserialize, Serialize};
use url::{Position, Url};

use super::bucket::Bucket;
use super::refusal::Secrets;
use super::requests::{Requests, UPLOAD_RATE};
use super::{Store, ca_bundle, profile};
use crate::error::{Error, Result};

/// This parameter is stored and sent as the URL's fragment. Backup needs no cluster version, and
/// binaries up to 0.6.0 refuse an unknown parameter. They ignore a fragment, and send no checksum.
const NO_CHECKSUM: &str = "checksum=off";

/// A directory, or `s3://BUCKET/PREFIX` with the optional parameters `endpoint`, `region`,
/// `credentials=instance` and `checksum=off`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Location {
    /// An absolute path.
    Directory(PathBuf),
    S3(Url),
}

/// The error for an invalid URL. It does not quote the URL, which may contain a secret.
fn invalid(reason: impl fmt::Display) -> Error {
    Error::Invalid(format!("invalid archive URL: {reason}"))
}

fn parse_url(text: &str) -> Result<Url> {
    let url = Url::parse(text).map_err(invalid)?;
    if text.contains('@') && url.scheme() != "file" {
        return Err(invalid("put credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"));
    }
    Ok(url)
}

fn check_endpoint(text: &str) -> Result<()> {
    match parse_url(text)?.scheme() {
        "http" | "https" => Ok(()),
        _ => Err(invalid("the endpoint must begin with http:// or https://")),
    }
}

/// Converts `path` to an absolute archive location. Any `..` is resolved now, because the working
/// directory may be deleted while the archive is still in use.
fn directory(path: PathBuf) -> Result<Location> {
    let mut resolved = PathBuf::new();
    for component in std::path::absolute(path).map_err(invalid)?.components() {
        if component == Component::ParentDir {
            resolved = resolved.canonicalize().unwrap_or(resolved);
            resolved.pop();
        } else {
            resolved.push(component);
        }
    }
    Ok(Location::Directory(resolved))
}

impl FromStr for Location {
    type Err = Error;

    fn from_str(text: &str) -> Result<Location> {
        if !text.contains("://") && !text.starts_with("s3:") {
            return directory(text.into());
        }
        let mut url = parse_url(text)?;
        if url.scheme() == "file" {
            return directory(url.to_file_path().map_err(|()| invalid("expected file:///PATH"))?);
        }
        if url.scheme() != "s3" || !url.has_host() || url.port().is_some() {
            return Err(invalid("expected a directory or s3://BUCKET/PREFIX"));
        }
        for (name, value) in url.query_pairs() {
            match (&*name, &*value) {
                ("endpoint", endpoint) => check_endpoint(endpoint)?,
                ("region", _) | ("credentials", "instance") | ("checksum", "off") => {}
                _ => {
                    return Err(invalid(
                        "the parameters are endpoint, region, credentials=instance and checksum=off",
                    ));
                }
            }
        }
        if url.query_pairs().any(|pair| pair.0 == "checksum") {
            let pairs = url.query().unwrap_or_default().split('&');
            let others = pairs.filter(|pair| *pair != NO_CHECKSUM).collect::<Vec<_>>().join("&");
            url.set_query((!others.is_empty()).then_some(&*others));
            url.set_fragment(Some(NO_CHECKSUM));
        }
        let path = url.path().trim_end_matches('/').to_owned();
        url.set_path(&path);
        Ok(Location::S3(url))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(path) => path.display().fmt(formatter),
            Location::S3(url) if url.fragment() == Some(NO_CHECKSUM) => {
                let separator = if url.query().is_some() { '&' } else { '?' };
                write!(formatter, "{}{separator}{NO_CHECKSUM}", &url[..Position::AfterQuery])
            }
            Location::S3(url) => url.fmt(formatter),
        }
    }
}

impl TryFrom<String> for Location {
    type Error = Error;

    fn try_from(text: String) -> Result<Location> {
        text.parse()
    }
}

impl From<Location> for String {
    fn from(location: Location) -> String {
        match location {
            Location::Directory(_) => location.to_string(),
            Location::S3(url) => url.into(),
        }
    }
}

impl Location {
    /// Builds a client without contacting the store. S3 credentials come from the environment.
    pub fn connect(&self) -> Result<Arc<dyn Store>> {
        Ok(Arc::new(match self {
            Location::Directory(path) => Bucket::directory(path).map_err(invalid)?,
            Location::S3(url) => {
                let mut builder = AmazonS3Builder::from_env();
                let secrets = Arc::<Secrets>::default();
                if !has_credentials(&builder)
                    && !url.query_pairs().any(|pair| pair.0 == "credentials")
                {
                    builder =
                        profile::apply(builder, |name| std::env::var(name).ok(), secrets.clone())?;
                }
                if let Some(path) =
                    std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty())
                {
                    builder = ca_bundle::apply(builder, path.into());
                }
                connect_s3(builder, url, &UPLOAD_RATE, secrets)?
            }
        }))
    }
}

/// Builds the S3 store. In the `object_store` crate, `AWS_TIMEOUT` limits the duration of a whole
/// request. Here it limits only how long a request may go without progress.
pub(super) fn connect_s3(
    builder: AmazonS3Builder,
    url: &Url,
    rate: &'static AtomicU64,
    secrets: Arc<Secrets>,
) -> Result<Bucket> {
    for setting in [Setting::AccessKeyId, Setting::SecretAccessKey, Setting::Token] {
        secrets.add(&builder.get_config_value(&setting).unwrap_or_default());
    }
    let timeout = Setting::Client(ClientConfigKey::Timeout);
    let silence =
        humantime::parse_duration(&builder.get_config_value(&timeout).unwrap_or_default())
            .map_err(|error| Error::Invalid(format!("invalid AWS_TIMEOUT: {error}")))?;
    let builder = configure(builder, url)?.with_config(timeout, "1day");
    Bucket::s3(builder, url, Requests::new(silence, rate, secrets)).map_err(invalid)
}

fn has_credentials(builder: &AmazonS3Builder) -> bool {
    let has = |setting| builder.get_config_value(&setting).is_some_and(|value| !value.is_empty());
    has(Setting::AccessKeyId) && has(Setting::SecretAccessKey)
        || has(Setting::WebIdentityTokenFile) && has(Setting::RoleArn)
        || has(Setting::ContainerCredentialsRelativeUri)
        || has(Setting::ContainerCredentialsFullUri)
            && has(Setting::ContainerAuthorizationTokenFile)
}

fn configure(mut builder: AmazonS3Builder, url: &Url) -> Result<AmazonS3Builder> {
    let parameter = |name| url.query_pairs().find(|pair| pair.0 == name).map(|pair| pair.1);
    // Without credentials, `object_store` would contact the instance metadata service. Allow that
    // only if the URL asks for it.
    if !has_credentials(&builder) && parameter("credentials").is_none() {
        return Err(Error::Invalid(format!(
            "no S3 credentials for {url}: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or add the \
             parameter credentials=instance to use the instance's role"
        )));
    }
    for (name, setting) in [("endpoint", Setting::S3Endpoint), ("region", Setting::Region)] {
        if let Some(value) = parameter(name) {
            builder = builder.with_config(setting, value);
        }
    }
    let endpoints = [Setting::S3Endpoint, Setting::Endpoint];
    if let Some(endpoint) = endpoints.iter().find_map(|setting| builder.get_config_value(setting)) {
        check_endpoint(&endpoint)?;
        let is_plain = endpoint.starts_with("http://");
        builder = builder.with_allow_http(is_plain).with_config(
            Setting::Client(ClientConfigKey::NoSystemCertificates),
            is_plain.to_string(),
        );
    }
    // A bucket with Object Lock refuses an upload without a checksum. The signature needs this hash
    // anyway.
    if url.fragment() != Some(NO_CHECKSUM) && builder.get_config_value(&Setting::Checksum).is_none()
    {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    let retry = RetryConfig {
        max_retries: 4,
        retry_timeout: Duration::from_secs(10),
        ..Default::default()
    };
    Ok(builder.with_bucket_name(url.host_str().unwrap_or_default()).with_retry(retry))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Accepted URLs are normalized. The error for a rejected URL does not repeat its secret.
    #[test]
    fn archive_url_parser_accepts_only_supported_urls_without_secrets() {
        for (text, expected) in [
            ("/nowhere/a/../b/", "/nowhere/b"),
            ("file:///nowhere/a%20b", "/nowhere/a b"),
            ("s3://b/p/?endpoint=http://127.0.0.1:1", "s3://b/p?endpoint=http://127.0.0.1:1"),
        ] {
            assert_eq!(text.parse::<Location>().expect(text).to_string(), expected);
        }
        for text in [
            "",
            "gs://b",
            "s3:/b",
            "s3://k:hush@b",
            "s3://b?key=hush",
            "s3://b?checksum=hush",
            "s3://b?endpoint=http://k:hush@h",
        ] {
            assert!(!text.parse::<Location>().expect_err(text).to_string().contains("hush"));
        }
    }

    #[test]
    fn checksum_parameter_is_stored_in_a_form_that_earlier_binaries_accept() {
        for (text, stored) in [
            ("s3://b/p?checksum=off", "s3://b/p#checksum=off"),
            ("s3://b/p?region=north&checksum=off", "s3://b/p?region=north#checksum=off"),
        ] {
            let location: Location = text.parse().expect(text);
            assert_eq!(location.to_string(), text);
            assert_eq!(String::from(location.clone()), stored);
            assert_eq!(stored.parse::<Location>(), Ok(location));
        }
    }

    #[test]
    fn aws_instance_credentials_are_used_only_if_the_archive_url_asks_for_them() {
        let accepts = |builder, url: &str| configure(builder, &url.parse().expect("a URL")).is_ok();
        let key = AmazonS3Builder::new().with_access_key_id("key");
        assert!(!accepts(AmazonS3Builder::new(), "s3://b") && !accepts(key.clone(), "s3://b"));
        assert!(accepts(key.with_secret_access_key("secret"), "s3://b"));
        assert!(accepts(AmazonS3Builder::new(), "s3://b?credentials=instance"));
    }
}
