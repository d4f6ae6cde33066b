//! The certificate authority of a test cluster with TLS. It creates and renews certificates with
//! `quorate cert`, as an operator would. That command takes lifetimes in whole days, so
//! certificates that must expire within seconds are signed directly by this module.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use tests::Options;
use tests::server::program;

/// The id of the first node of a cluster.
pub const FOUNDER: u64 = 1;
/// The host name in every node's certificate, whatever the node's address.
pub const HOST: &str = "localhost";
const RULES_FILE: &str = "pg_hba.conf";

/// Issues the certificates of one run.
pub struct Authority {
    folder: PathBuf,
    next_number: AtomicU64,
}

impl Authority {
    /// Creates a certificate authority and the first node's certificate, in a directory below
    /// `folder`.
    pub fn create(folder: &Path) -> Authority {
        let next_number = AtomicU64::new(FOUNDER + 1);
        let authority = Authority { folder: folder.join("certificates"), next_number };
        authority.run(&["create-ca"]);
        authority.create_node(FOUNDER);
        fs::write(authority.folder.join(RULES_FILE), "hostssl all all all trust\n")
            .expect("the temporary folder is writable");
        authority
    }

    /// Creates a certificate for an unused node id, and returns that id.
    pub fn new_number(&self) -> u64 {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.create_node(number);
        number
    }

    /// Adds the options that make a node use the certificate for node id `number`, and the `trust`
    /// authentication method.
    pub fn with(&self, options: Options, number: u64) -> Options {
        Options { secure: true, ..options }
            .with(&["--certs-dir", &self.folder_of(number).to_string_lossy()])
            .with(&["--hba-file", &self.folder.join(RULES_FILE).to_string_lossy()])
    }

    /// Renews all certificates in place.
    pub fn rotate(&self) {
        self.run(&["rotate"]);
    }

    /// Replaces the certificate of node `number` with one that expires at `at`.
    pub fn expire(&self, number: u64, at: SystemTime) {
        self.sign(number, at).expect("the program's keys can sign");
    }

    fn sign(&self, number: u64, until: SystemTime) -> Result<(), Box<dyn Error>> {
        let own = self.folder_of(number);
        let signing = KeyPair::from_pem(&fs::read_to_string(self.folder.join("ca.key"))?)?;
        let issuer = Issuer::from_ca_cert_pem(&fs::read_to_string(own.join("ca.crt"))?, signing)?;
        let key = KeyPair::from_pem(&fs::read_to_string(own.join("node.key"))?)?;
        let names = [format!("node-{number}.quorate.internal"), HOST.to_owned()];
        let mut wanted = CertificateParams::new(names)?;
        wanted.distinguished_name.push(DnType::CommonName, format!("node {number}"));
        wanted.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        wanted.not_after = until.into();
        Ok(fs::write(own.join("node.crt"), wanted.signed_by(&key, &issuer)?.pem())?)
    }

    fn folder_of(&self, number: u64) -> PathBuf {
        self.folder.join(format!("node-{number}"))
    }

    fn create_node(&self, number: u64) {
        self.run(&["create-node", "--node-id", &number.to_string()]);
    }

    fn run(&self, arguments: &[&str]) {
        let mut command = Command::new(program());
        command.arg("cert").args(arguments).arg("--certs-dir").arg(&self.folder);
        let output = command.output().expect("the program can be started");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}
