//! Finds the chain from a node's certificate to its CA, and computes when that chain expires.

use std::path::Path;
use std::time::Duration;

use exit::Exit;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;

use crate::files::{self, CertificateInfo};
use crate::issue::{DAY, Kind, now};

/// The node's status shows a warning if a certificate expires within this period.
const WARNING_PERIOD: Duration = DAY.saturating_mul(30);

#[derive(Clone)]
pub struct Chain {
    pub own: CertificateInfo,
    intermediates: Vec<CertificateInfo>,
    /// The trusted CAs, the newest first.
    pub authorities: Vec<CertificateInfo>,
    /// The index in `authorities` of the CA that signed the chain.
    pub signer: Option<usize>,
}

impl Chain {
    /// Reads `node.crt` and `ca.crt` in the folder.
    pub fn read(folder: &Path) -> Result<Chain, Exit> {
        let read = |kind: Kind| files::read(&folder.join(kind.certificate_file()), kind);
        let (mut intermediates, authorities) = (read(Kind::Node)?, read(Kind::Authority)?);
        let own = intermediates.remove(0);
        let signer = authorities.iter().position(|one| is_signed_by(&own, &intermediates, one));
        Ok(Chain { own, intermediates, authorities, signer })
    }

    /// The intermediate certificates and the CA that signed the chain. If the signer is unknown,
    /// all trusted CAs are included, because clients may rely on any of them.
    fn issuers(&self) -> impl Iterator<Item = &CertificateInfo> {
        let signers = self.signer.map_or(0..self.authorities.len(), |index| index..index + 1);
        self.intermediates.iter().chain(&self.authorities[signers])
    }

    /// The number of seconds until the earliest expiry of any certificate in the chain.
    pub fn seconds_left(&self) -> i64 {
        self.issuers().map(CertificateInfo::seconds_left).fold(self.own.seconds_left(), i64::min)
    }

    /// Returns warnings about certificates that expire soon. If the node renews its own
    /// certificate, `renewed_for` is that certificate's lifetime. The node's certificate then
    /// causes a warning only if its renewal is overdue.
    pub fn warnings(&self, renewed_for: Option<Duration>) -> Vec<String> {
        let is_near = |found: &CertificateInfo, period: Duration| {
            found.seconds_left() < period.as_secs().cast_signed()
        };
        let period = renewed_for.map_or(WARNING_PERIOD, |whole| WARNING_PERIOD.min(whole / 4));
        let own = is_near(&self.own, period).then(|| match renewed_for {
            Some(_) => format!("{}, and the node has not renewed it", describe(&self.own)),
            None => renewal_advice(&self.own),
        });
        let issuers = self.issuers().filter(|found| is_near(found, WARNING_PERIOD)).map(|found| {
            let advice = "replace the CA, beginning with quorate cert rotate --authority";
            format!("the CA \"{}\" in {}: {advice}", found.subject, describe(found))
        });
        own.into_iter().chain(issuers).collect()
    }
}

fn describe(found: &CertificateInfo) -> String {
    let tense = if found.seconds_left() < 0 { "expired" } else { "expires" };
    format!("{} {tense} on {}", found.file.display(), found.expires)
}

pub fn renewal_advice(own: &CertificateInfo) -> String {
    format!("{}: renew it with quorate cert rotate", describe(own))
}

/// Whether `authority` signed the certificate `own`, even if `own` has expired. Signatures are
/// verified because comparing names is not enough: successive CAs have the same name.
fn is_signed_by(
    own: &CertificateInfo,
    intermediates: &[CertificateInfo],
    authority: &CertificateInfo,
) -> bool {
    let mut roots = RootCertStore::empty();
    let (Ok(()), Ok(parsed)) =
        (roots.add(authority.der.clone()), ParsedCertificate::try_from(&own.der))
    else {
        return false;
    };
    let last_valid = Duration::from_secs(own.not_after.max(0).cast_unsigned());
    let at = UnixTime::since_unix_epoch(now().min(last_valid));
    let between: Vec<CertificateDer<'_>> =
        intermediates.iter().map(|one| one.der.clone()).collect();
    #[expect(deprecated, reason = "ring is our only TLS provider")]
    let algorithms = rustls::crypto::ring::default_provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &between, at, algorithms).is_ok()
}
