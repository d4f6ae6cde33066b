//! Trusts the CAs of the file `AWS_CA_BUNDLE`, in addition to those of the system.
//!
//! The file is read again whenever a connection fails, so the store can change its CA.

use std::path::PathBuf;

use async_trait::async_trait;
use object_store::aws::AmazonS3Builder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{Certificate, ClientConfigKey, ClientOptions};
use parking_lot::Mutex;

/// The builder can only replace its client options as a whole, so the certificates are added when
/// it creates a client.
#[derive(Debug)]
struct Connector(PathBuf);

pub(super) fn apply(builder: AmazonS3Builder, path: PathBuf) -> AmazonS3Builder {
    builder.with_http_connector(Connector(path))
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let pem = std::fs::read(&self.0).map_err(|error| error.to_string());
        // This option is set for an endpoint without TLS, which needs no file.
        let is_plain = options.get_config_value(&ClientConfigKey::NoSystemCertificates);
        match pem.and_then(|pem| Trust::new(pem, options)) {
            Ok(trust) => Ok(HttpClient::new(Client {
                path: self.0.clone(),
                options: options.clone(),
                trust: Mutex::new(trust),
            })),
            Err(_) if is_plain.as_deref() == Some("true") => {
                ReqwestConnector::default().connect(options)
            }
            Err(reason) => {
                let source = format!("AWS_CA_BUNDLE {}: {reason}", self.0.display()).into();
                Err(object_store::Error::Generic { store: "S3", source })
            }
        }
    }
}

/// The contents of the file, and a client that trusts them.
#[derive(Debug)]
struct Trust {
    pem: Vec<u8>,
    client: HttpClient,
}

impl Trust {
    fn new(pem: Vec<u8>, options: &ClientOptions) -> Result<Trust, String> {
        let found = Certificate::from_pem_bundle(&pem).map_err(|error| error.to_string())?;
        if found.is_empty() {
            return Err("the file contains no certificate".to_owned());
        }
        let options = found.into_iter().fold(options.clone(), ClientOptions::with_root_certificate);
        let client = ReqwestConnector::default().connect(&options);
        Ok(Trust { pem, client: client.map_err(|error| error.to_string())? })
    }
}

#[derive(Debug)]
struct Client {
    path: PathBuf,
    options: ClientOptions,
    trust: Mutex<Trust>,
}

impl Client {
    /// Keeps the known CAs if the file is unusable, as it can be while it is written.
    fn reload(&self) {
        let mut trust = self.trust.lock();
        if let Ok(pem) = std::fs::read(&self.path)
            && pem != trust.pem
            && let Ok(renewed) = Trust::new(pem, &self.options)
        {
            *trust = renewed;
        }
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let client = self.trust.lock().client.clone();
        let response = client.execute(request).await;
        // `object_store` repeats a request whose connection has failed.
        if response.as_ref().is_err_and(|error| error.kind() == HttpErrorKind::Connect) {
            self.reload();
        }
        response
    }
}
