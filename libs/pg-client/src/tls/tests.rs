//! Tests TLS handshakes with a server whose certificate is signed by a test CA.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, NameConstraints, SigningKey, date_time_ymd,
};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedProtocolVersion};
use tokio_rustls::TlsAcceptor;
use x509_parser::asn1_rs::{Any, FromDer};

use super::*;

const HOST: &str = "db.example";

/// A certificate with its key.
struct Holder {
    issuer: Issuer<'static, KeyPair>,
    /// The certificate, followed by those that have signed it.
    chain: Vec<CertificateDer<'static>>,
    pem: String,
}

/// Makes a certificate with the common name `name`. Without a `signer` it is self-signed.
fn issue(name: &str, signer: Option<&Holder>, change: impl Fn(&mut CertificateParams)) -> Holder {
    let (key, mut parameters) = (KeyPair::generate().expect("a key"), CertificateParams::default());
    parameters.distinguished_name.push(DnType::CommonName, name);
    change(&mut parameters);
    let certificate = match signer {
        Some(signer) => parameters.signed_by(&key, &signer.issuer),
        None => parameters.self_signed(&key),
    };
    let certificate = certificate.expect("a certificate");
    let mut chain = vec![certificate.der().clone()];
    chain.extend(signer.iter().flat_map(|signer| signer.chain.clone()));
    Holder { issuer: Issuer::new(parameters, key), chain, pem: certificate.pem() }
}

fn as_ca(parameters: &mut CertificateParams) {
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn with_name(name: &'static str) -> impl Fn(&mut CertificateParams) {
    move |parameters| {
        let named = CertificateParams::new([name.to_owned()]).expect("a name");
        parameters.subject_alt_names = named.subject_alt_names;
    }
}

fn der(tag: u8, contents: &[u8]) -> Vec<u8> {
    let length = match u16::try_from(contents.len()).expect("short").to_be_bytes() {
        [0, low @ ..0x80] => vec![low],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &length[..], contents].concat()
}

fn elements(sequence: &[u8]) -> Vec<&[u8]> {
    let (mut rest, mut all) = (Any::from_der(sequence).expect("DER").1.data, Vec::new());
    while let Ok((after, _)) = Any::from_der(rest) {
        all.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    all
}

/// A certificate of X.509 version 1, as `openssl x509 -req` of OpenSSL 3.0 makes it.
fn version_1(signer: &Holder, change: impl Fn(&mut CertificateParams)) -> Holder {
    let mut holder = issue(HOST, Some(signer), change);
    let parts = elements(&holder.chain[0]);
    // The version comes first, and the extensions last.
    let signed = der(0x30, &elements(parts[0])[1..7].concat());
    let signature = [vec![0], signer.issuer.key().sign(&signed).expect("signed")].concat();
    holder.chain[0] = der(0x30, &[&signed[..], parts[1], &der(0x03, &signature)].concat()).into();
    holder
}

/// A server that shows the certificates of `shown`, and signs with the key of `holder`.
fn server_with_key(
    shown: &Holder,
    holder: &Holder,
    version: &'static SupportedProtocolVersion,
) -> Arc<ServerConfig> {
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(holder.issuer.key().serialize_der()));
    #[expect(deprecated, reason = "ring is our only TLS provider")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let key = provider.key_provider.load_private_key(key).expect("a key");
    let resolver = SingleCertAndKey::from(CertifiedKey::new(shown.chain.clone(), key));
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[version]);
    Arc::new(
        builder.expect("a version").with_no_client_auth().with_cert_resolver(Arc::new(resolver)),
    )
}

fn server(holder: &Holder) -> Arc<ServerConfig> {
    server_with_key(holder, holder, &TLS13)
}

/// Whether a handshake succeeds, over an in-memory pipe.
async fn accepts(
    server: &Arc<ServerConfig>,
    verification: Verification,
    pem: Option<&str>,
    name: &'static str,
) -> bool {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("ca.pem");
    std::fs::write(&path, pem.unwrap_or_default()).expect("a file");
    let (near, far) = tokio::io::duplex(16 * 1024);
    let (client, _server) = tokio::join!(
        handshake_for_client(near, name, verification, pem.map(|_| path.as_path())),
        TlsAcceptor::from(server.clone()).accept(far)
    );
    client.is_ok()
}

#[tokio::test]
async fn tls_verification_levels_check_chain_and_host_name() {
    let (known, other) = (issue("root", None, as_ca), issue("root", None, as_ca));
    let server = server(&issue("server", Some(&known), with_name(HOST)));
    let (known, other) = (Some(known.pem.as_str()), Some(other.pem.as_str()));
    let right = "db.example";
    let wrong = "other.example";
    let cases = [
        (Verification::Full, known, right, true),
        (Verification::Full, known, wrong, false),
        (Verification::Full, other, right, false),
        (Verification::Chain, known, right, true),
        (Verification::Chain, known, wrong, true),
        (Verification::Chain, other, right, false),
        (Verification::None, None, wrong, true),
    ];
    for (index, (verification, pem, name, expected)) in cases.into_iter().enumerate() {
        let found = accepts(&server, verification, pem, name).await;
        assert_eq!(found, expected, "case {index}: {verification:?}, {name}");
    }
}

#[tokio::test]
async fn version_1_certificate_needs_its_key_even_if_it_is_not_verified() {
    let root = issue("root", None, as_ca);
    let holder = version_1(&root, |_| {});
    for version in [&TLS12, &TLS13] {
        for (signer, expected) in [(&holder, true), (&root, false)] {
            let server = server_with_key(&holder, signer, version);
            assert_eq!(accepts(&server, Verification::None, None, HOST).await, expected);
        }
    }
}

/// The strongest level at which a client that trusts `trusted` accepts the certificate for [`HOST`].
async fn level(holder: &Holder, trusted: &Holder) -> Verification {
    for level in [Verification::Full, Verification::Chain] {
        if accepts(&server(holder), level, Some(&trusted.pem), HOST).await {
            return level;
        }
    }
    Verification::None
}

#[tokio::test]
async fn certificates_of_the_postgresql_manual_are_verified() {
    let (root, own) = (issue("root", None, as_ca), issue(HOST, None, as_ca));
    let middle = issue("middle", Some(&root), as_ca);
    assert_eq!(level(&own, &own).await, Verification::Full);
    let named = |name| issue(name, Some(&root), |_| {});
    for (index, (holder, expected)) in [
        (version_1(&root, |_| {}), Verification::Full),
        (version_1(&middle, |_| {}), Verification::Full),
        (named("DB.example"), Verification::Full),
        (named("*.example"), Verification::Full),
        (named("*.db.example"), Verification::Chain),
        (named("d*.example"), Verification::Chain),
        (issue(HOST, Some(&root), with_name("192.0.2.1")), Verification::Full),
        (issue(HOST, Some(&root), with_name("other.example")), Verification::Chain),
        (issue("other.example", Some(&root), as_ca), Verification::Chain),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(level(&holder, &root).await, expected, "case {index}");
    }
}

#[tokio::test]
async fn certificates_that_libpq_refuses_are_refused() {
    let root = issue("root", None, as_ca);
    let below = |change: &dyn Fn(&mut CertificateParams)| {
        issue("middle", Some(&root), |parameters| {
            as_ca(parameters);
            change(parameters);
        })
    };
    let expire =
        |parameters: &mut CertificateParams| parameters.not_after = date_time_ymd(2001, 1, 1);
    let constrained = below(&|parameters| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("other.example".to_owned())];
        parameters.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    let last = below(&|parameters| parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)));
    let signers = [
        &issue("root", None, as_ca),
        &below(&expire),
        &below(&|parameters| parameters.is_ca = IsCa::NoCa),
        &below(&|parameters| parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature]),
        &below(&|one| one.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]),
        &issue("deeper", Some(&last), as_ca),
        &constrained,
    ];
    for (index, signer) in signers.into_iter().enumerate() {
        assert_eq!(
            level(&version_1(signer, |_| {}), &root).await,
            Verification::None,
            "case {index}"
        );
    }
    assert_eq!(level(&version_1(&root, expire), &root).await, Verification::None);
    assert_eq!(level(&version_1(&last, |_| {}), &last).await, Verification::None);
    assert_eq!(
        level(&issue(HOST, None, as_ca), &issue(HOST, None, as_ca)).await,
        Verification::None
    );
    assert_ne!(level(&issue(HOST, Some(&constrained), |_| {}), &root).await, Verification::Full);
}

#[tokio::test]
async fn failed_handshake_falls_back_to_plaintext_only_with_a_warning() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("bound").port();
    let info = crate::conninfo::Conninfo::parse(&format!("host=127.0.0.1 port={port} user=u"));
    let serve = async {
        // The second answer is AuthenticationOk and ReadyForQuery.
        let mut streams = Vec::new();
        for answer in [&b"Sthis is not TLS"[..], b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I"] {
            let (mut stream, _) = listener.accept().await.expect("a client");
            stream.write_all(answer).await.expect("written");
            streams.push(stream);
        }
        streams
    };
    let info = info.expect("valid");
    let (dialed, _streams) = tokio::join!(crate::dial::connect(&info, &[], 1_000), serve);
    let warning = dialed.expect("connected").warning;
    assert!(warning.is_some_and(|warning| warning.contains("is not encrypted")));
}

#[test]
fn missing_or_empty_ca_file_is_reported() {
    let error = configuration(Verification::Full, None, named_file::read).expect_err("no file");
    assert!(error.to_string().contains("--ca-file"));
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("empty.pem");
    assert!(configuration(Verification::Full, Some(&path), named_file::read).is_err());
    std::fs::write(&path, "").expect("a file");
    let error =
        configuration(Verification::Full, Some(&path), named_file::read).expect_err("empty");
    assert!(error.to_string().contains("contains no certificate"));
}
