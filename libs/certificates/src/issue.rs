//! The certificate authority: generates keys and signs certificates and revocation lists.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use exit::files::write_private;
use exit::{Code, Exit, from_io};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams, SanType, date_time_ymd,
};
use runtime::{Clock, SystemClock};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs1KeyDer};
use x509_parser::prelude::{FromDer, X509Certificate};

/// How long a new CA is valid, in days.
pub const AUTHORITY_DAYS: u32 = 3650;
pub const DAY: Duration = Duration::from_hours(24);
/// A new certificate is valid from this long before it is issued, because other machines' clocks
/// may be behind.
const BACKDATED: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Authority,
    Node,
    Client,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Authority => "authority",
            Kind::Node => "node",
            Kind::Client => "client",
        }
    }

    pub fn certificate_file(self) -> &'static str {
        match self {
            Kind::Authority => "ca.crt",
            Kind::Node => "node.crt",
            Kind::Client => "client.crt",
        }
    }

    /// The paths of the certificate and its key.
    pub fn files(self, folder: &Path) -> [PathBuf; 2] {
        [self.certificate_file(), self.key_file()].map(|file| folder.join(file))
    }

    fn key_file(self) -> &'static str {
        match self {
            Kind::Authority => "ca.key",
            Kind::Node => "node.key",
            Kind::Client => "client.key",
        }
    }
}

/// The contents of a certificate to issue.
#[derive(Clone, Debug)]
pub struct Request {
    pub kind: Kind,
    pub subject: String,
    /// The host names and IP addresses that the certificate is to be valid for.
    pub names: Vec<String>,
    pub lifetime: Duration,
}

/// A certificate authority with its private key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// All trusted CAs in PEM format, the newest first.
    certificates: String,
    key: String,
}

/// Generates a P-256 key. The library's default, P-384, makes every handshake slower.
fn new_key() -> Result<KeyPair, Exit> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)
}

fn failed(error: impl std::fmt::Display) -> Exit {
    Exit::failure(format!("could not create a certificate: {error}"))
}

/// The time since the Unix epoch.
pub fn now() -> Duration {
    Duration::from_nanos(SystemClock::new(0).now().latest.0)
}

fn set_validity(params: &mut CertificateParams, lifetime: Duration) {
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now().saturating_sub(BACKDATED);
    params.not_after = epoch + now() + lifetime;
}

/// Reads a key in PKCS #8 format, or an RSA key in PKCS #1 format. Helm and cert-manager write the
/// latter.
fn parse_key(pem: &str) -> Result<KeyPair, rcgen::Error> {
    /// The start of a PrivateKeyInfo (RFC 5208): version 0, algorithm rsaEncryption.
    const RSA: &[u8] = b"\x02\x01\x00\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
    let Ok(key) = PrivatePkcs1KeyDer::from_pem_slice(pem.as_bytes()) else {
        return KeyPair::from_pem(pem);
    };
    // Always write a two-byte DER length, because every usable RSA key is long enough to need one.
    let tagged = |tag: u8, body: &[u8]| {
        let length = u16::try_from(body.len()).map_err(|_| rcgen::Error::CouldNotParseKeyPair)?;
        Ok::<_, rcgen::Error>([&[tag, 0x82][..], &length.to_be_bytes(), body].concat())
    };
    KeyPair::try_from(tagged(0x30, &[RSA, &tagged(0x04, key.secret_pkcs1_der())?].concat())?)
}

fn is_key_of(key: &KeyPair, certificates: &str) -> bool {
    let Ok(first) = CertificateDer::from_pem_slice(certificates.as_bytes()) else { return false };
    X509Certificate::from_der(&first).is_ok_and(|(_, parsed)| {
        parsed.public_key().subject_public_key.data[..] == *key.public_key_raw()
    })
}

impl Authority {
    pub fn create(days: u32) -> Result<Authority, Exit> {
        let key = new_key()?;
        let mut params = CertificateParams::new(Vec::new()).map_err(failed)?;
        params.distinguished_name.push(DnType::CommonName, "Quorate cluster CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params, DAY * days);
        let certificates = params.self_signed(&key).map_err(failed)?.pem();
        let serialized = key.serialize_pem();
        Ok(Authority { issuer: Issuer::new(params, key), certificates, key: serialized })
    }

    pub fn read(directory: &Path) -> Result<Authority, Exit> {
        let read = |name: &str| {
            let file = directory.join(name);
            std::fs::read_to_string(&file).map_err(|error| match error.kind() {
                std::io::ErrorKind::NotFound if directory.join("ca.crt").exists() => Exit::new(
                    Code::Usage,
                    format!(
                        "{} not found; use the directory that has it, or if it is lost, replace the CA with `quorate cert rotate --authority`",
                        file.display()
                    ),
                ),
                std::io::ErrorKind::NotFound => Exit::new(
                    Code::Usage,
                    format!(
                        "{} not found; create a CA with `quorate cert create-ca`",
                        file.display()
                    ),
                ),
                _ => from_io(&file, "read", &error),
            })
        };
        let (certificates, key) = (read("ca.crt")?, read("ca.key")?);
        let unusable = |error: &dyn std::fmt::Display| {
            let shown = directory.display();
            Exit::new(Code::DataDirectory, format!("the CA in {shown} cannot be used: {error}"))
        };
        let pair = parse_key(&key).map_err(|error| unusable(&error))?;
        // Check that `ca.key` matches `ca.crt`. They can differ, because a CA rotation replaces the
        // two files one after the other.
        if !is_key_of(&pair, &certificates) {
            return Err(unusable(&"ca.key is not the key of the first certificate in ca.crt"));
        }
        let issuer =
            Issuer::from_ca_cert_pem(&certificates, pair).map_err(|error| unusable(&error))?;
        Ok(Authority { issuer, certificates, key })
    }

    /// The certificate of the signing CA, without older ones.
    pub fn newest_pem(&self) -> String {
        const END: &str = "-----END CERTIFICATE-----";
        match self.certificates.find(END) {
            Some(at) => format!("{}\n", &self.certificates[..at + END.len()]),
            None => self.certificates.clone(),
        }
    }

    /// Writes `ca.key` and `ca.crt`. `older` holds the previous CAs that stay trusted.
    pub fn write(&self, directory: &Path, older: &str) -> Result<(), Exit> {
        write_private(&directory.join("ca.key"), self.key.as_bytes())?;
        self.write_trusted(directory, older)
    }

    /// Writes `ca.crt`, with the newest CA certificate followed by those in `older`. It does not
    /// write the CA's key.
    pub fn write_trusted(&self, directory: &Path, older: &str) -> Result<(), Exit> {
        let all = format!("{}{older}", self.newest_pem());
        write_private(&directory.join("ca.crt"), all.as_bytes())
    }

    /// Writes this CA's list of trusted certificates to `ca.crt` in `folder`, unless the file
    /// already has that content.
    pub fn copy_trusted(&self, folder: &Path) -> Result<(), Exit> {
        let file = folder.join("ca.crt");
        if std::fs::read(&file).is_ok_and(|known| known == self.certificates.as_bytes()) {
            return Ok(());
        }
        write_private(&file, self.certificates.as_bytes())
    }

    /// Signs a certificate revocation list (CRL) and returns it in PEM format. Each new CRL needs a
    /// higher CRL number. The number of entries is used for this, because entries are never
    /// removed.
    pub fn sign_revocations(&self, revoked_certs: Vec<RevokedCertParams>) -> Result<String, Exit> {
        let this_update = date_time_ymd(1970, 1, 1) + now().saturating_sub(BACKDATED);
        let params = CertificateRevocationListParams {
            this_update,
            next_update: this_update + DAY * AUTHORITY_DAYS,
            crl_number: (revoked_certs.len() as u64).into(),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).and_then(|list| list.pem()).map_err(failed)
    }

    /// Generates a key and a certificate, replacing those in the folder.
    pub fn issue(&self, folder: &Path, request: &Request) -> Result<(), Exit> {
        self.issue_numbered(folder, request, None, write_private)
    }

    /// Issues a certificate like [`Authority::issue`]. If `serial` is given, it is used instead of
    /// a serial number derived from the key. `write` is called once to replace the key file, and
    /// then once to replace the certificate file.
    pub fn issue_numbered(
        &self,
        folder: &Path,
        request: &Request,
        serial: Option<Vec<u8>>,
        write: fn(&Path, &[u8]) -> Result<(), Exit>,
    ) -> Result<(), Exit> {
        let key = new_key()?;
        let (addresses, names): (Vec<_>, Vec<_>) =
            request.names.iter().partition(|name| name.parse::<IpAddr>().is_ok());
        let names: Vec<String> = names.into_iter().cloned().collect();
        let mut params = CertificateParams::new(names).map_err(failed)?;
        let addresses = addresses.iter().filter_map(|address| address.parse().ok());
        params.subject_alt_names.extend(addresses.map(SanType::IpAddress));
        params.distinguished_name.push(DnType::CommonName, request.subject.as_str());
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = match request.kind {
            Kind::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            _ => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        };
        params.serial_number = serial.map(Into::into);
        set_validity(&mut params, request.lifetime);
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        self.copy_trusted(folder)?;
        write(&folder.join(request.kind.key_file()), key.serialize_pem().as_bytes())?;
        let file = folder.join(request.kind.certificate_file());
        write(&file, certificate.pem().as_bytes())
    }
}
