//! Trusts the CAs of the file `AWS_CA_BUNDLE`, in addition to those of the system.

use std::path::PathBuf;

use object_store::aws::AmazonS3Builder;
use object_store::client::{HttpClient, HttpConnector, ReqwestConnector};
use object_store::{Certificate, ClientConfigKey, ClientOptions};

/// The builder can only replace its client options as a whole, so the certificates are added when
/// it creates a client.
#[derive(Debug)]
struct Connector(PathBuf);

pub(super) fn apply(builder: AmazonS3Builder, path: PathBuf) -> AmazonS3Builder {
    builder.with_http_connector(Connector(path))
}

impl Connector {
    fn certificates(&self) -> Result<Vec<Certificate>, String> {
        let pem = std::fs::read(&self.0).map_err(|error| error.to_string())?;
        match Certificate::from_pem_bundle(&pem) {
            Ok(found) if found.is_empty() => Err("the file contains no certificate".to_owned()),
            found => found.map_err(|error| error.to_string()),
        }
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut options = options.clone();
        // This option is set for an endpoint without TLS, which needs no file.
        let is_plain = options.get_config_value(&ClientConfigKey::NoSystemCertificates);
        match self.certificates() {
            Ok(found) => {
                options = found.into_iter().fold(options, ClientOptions::with_root_certificate)
            }
            Err(_) if is_plain.as_deref() == Some("true") => {}
            Err(reason) => {
                let source = format!("AWS_CA_BUNDLE {}: {reason}", self.0.display()).into();
                return Err(object_store::Error::Generic { store: "S3", source });
            }
        }
        ReqwestConnector::default().connect(&options)
    }
}
