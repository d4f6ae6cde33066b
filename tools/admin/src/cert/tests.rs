//! Tests of `quorate cert`: creation, file permissions, rotation, renewal, revocation and invalid
//! input.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use certificates::expiry::Chain;
use certificates::renewal::Renewal;
use transport::{CertificateFiles, CertificateStore};

use super::*;

fn certs(directory: &Path, command: CertCommand) -> Result<(), Exit> {
    run(CertOptions { certs_dir: directory.to_owned(), command })
}

fn node(node_id: u64, hosts: &[&str]) -> CertCommand {
    let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
    CertCommand::CreateNode { node_id, hosts, days: 30, lifetime: None }
}

fn rotate_with(authority: bool, forget_old: bool) -> CertCommand {
    CertCommand::Rotate { authority, forget_old, days: 90, lifetime: None }
}

#[test]
fn certificates_are_created_listed_and_rotated() {
    let home = tempfile::tempdir().expect("a directory");
    let directory = &home.path().join("certs");
    let none = certs(directory, node(3, &[])).expect_err("no authority");
    assert!(none.message.contains("create-ca"), "{}", none.message);
    certs(directory, CertCommand::CreateCa { days: 100 }).expect("created");
    assert!(certs(directory, CertCommand::CreateCa { days: 100 }).is_err(), "never overwritten");
    certs(directory, node(3, &["db.example.com", "10.0.0.7", "writer.quorate.internal"]))
        .expect("created");
    assert!(certs(directory, node(3, &[])).is_err(), "never overwritten");
    let client = |user: &str| CertCommand::CreateClient { user: user.to_owned(), days: 7 };
    certs(directory, client("app")).expect("created");
    for wrong in ["", "a/b", "a.b"] {
        assert!(certs(directory, client(wrong)).is_err(), "{wrong}");
    }
    for wrong in ["node-4.quorate.internal", "Node-4.Quorate.internal.", "a b", ""] {
        assert!(certs(directory, node(5, &[wrong])).is_err(), "{wrong}");
    }
    let files = [
        "ca.crt",
        "ca.key",
        "node-3/ca.crt",
        "node-3/node.crt",
        "node-3/node.key",
        "client-app/client.key",
    ];
    for file in files {
        let mode =
            std::fs::metadata(directory.join(file)).expect("the file exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }
    let found = files::all(directory).expect("readable");
    // The number of whole days left depends on whether a second has passed since the certificate
    // was issued.
    let is_about = |days_left: i64, days: i64| days_left == days || days_left == days - 1;
    let kinds: Vec<_> = found.iter().map(|found| (found.kind, found.subject.as_str())).collect();
    let expected =
        [(Kind::Authority, "Quorate cluster CA"), (Kind::Client, "app"), (Kind::Node, "node 3")];
    assert_eq!(kinds, expected);
    for (found, days) in found.iter().zip([100, 7, 30]) {
        assert!(is_about(found.days_left, days), "{found}");
    }
    let names = found[2].names.clone();
    for name in ["node-3.quorate.internal", "db.example.com", "10.0.0.7", "::1"] {
        assert!(names.contains(&name.to_owned()), "{names:?}");
    }
    let store = CertificateStore::open(CertificateFiles::of_directory(&directory.join("node-3")));
    let store = store.expect("the transport loads it");

    let key = || std::fs::read(directory.join("node-3/node.key")).expect("the file exists");
    let trusted = |file: &str| {
        let text = std::fs::read_to_string(directory.join(file)).expect("the file exists");
        text.matches("BEGIN").count()
    };
    let before = key();
    certs(directory, rotate_with(true, false)).expect("a new authority");
    assert_eq!(
        (trusted("ca.crt"), trusted("node-3/ca.crt"), trusted("client-app/ca.crt")),
        (2, 2, 2)
    );
    assert_eq!(before, key(), "certificates come in the next step");
    store.reload().expect("the old certificate with both authorities");
    certs(directory, rotate_with(false, false)).expect("renewed");
    assert_ne!(before, key());
    let found = files::all(directory).expect("readable");
    let renewed = found.last().expect("the node");
    assert!(is_about(renewed.days_left, 90), "{renewed}");
    let (mut old_names, mut new_names) = (names, renewed.names.clone());
    old_names.sort();
    new_names.sort();
    assert_eq!(old_names, new_names);
    store.reload().expect("the new certificate");
    certs(directory, rotate_with(false, true)).expect("forgotten");
    assert_eq!((trusted("ca.crt"), trusted("node-3/ca.crt")), (1, 1));
    store.reload().expect("one authority");
    assert_eq!(store.node(), Some(3));
}

#[test]
fn cert_rotate_reports_a_damaged_file_and_writes_nothing() {
    let home = tempfile::tempdir().expect("a directory");
    let directory = home.path();
    certs(directory, CertCommand::CreateCa { days: 100 }).expect("created");
    certs(directory, node(1, &[])).expect("created");
    std::fs::write(directory.join("node-1/node.crt"), "nonsense").expect("written");
    let damaged = certs(directory, rotate_with(true, false)).expect_err("damaged");
    assert!(damaged.message.contains("node-1/node.crt"), "{}", damaged.message);
    let authorities = std::fs::read_to_string(directory.join("ca.crt")).expect("the file exists");
    assert_eq!(authorities.matches("BEGIN").count(), 1, "nothing was written");
}

#[test]
fn certificate_renewal_switches_to_a_new_ca_only_after_peers_trust_it() {
    for skips_second_step in [false, true] {
        let home = tempfile::tempdir().expect("a directory");
        let (directory, folder) = (&home.path().join("ca"), home.path().join("own"));
        certs(directory, CertCommand::CreateCa { days: 5 }).expect("created");
        let renewal = Renewal { ca_directory: directory.clone(), folder, lifetime: DAY * 8 };
        let names = [transport::node_name(1)];
        let chain = || Chain::read(&renewal.folder).expect("readable");
        let follow = || renewal.follow(&names).map(|()| chain()).expect("followed");
        renewal.issue_at_start(&names).expect("issued");
        let first = follow();
        let warnings = first.warnings(Some(renewal.lifetime));
        assert!(warnings.len() == 1 && warnings[0].starts_with("the CA"), "{warnings:?}");
        assert_eq!(first.warnings(None).len(), 2);
        assert!((4 * 86_400..=5 * 86_400).contains(&first.seconds_left()));

        certs(directory, rotate_with(true, false)).expect("a new authority");
        assert_eq!((follow().signer, chain().own.der), (Some(1), first.own.der.clone()));
        renewal.issue_at_start(&names).expect("kept");
        assert_eq!(chain().own.der, first.own.der, "a restart keeps the old CA's certificate");
        assert_eq!(chain().warnings(Some(renewal.lifetime)), warnings);
        if !skips_second_step {
            certs(directory, rotate_with(false, false)).expect("requested");
            let second = follow();
            assert_eq!((second.signer, second.own.der), (Some(0), follow().own.der));
        }
        certs(directory, rotate_with(false, true)).expect("forgotten");
        assert_eq!(follow().signer, Some(0));
        assert_eq!(chain().warnings(Some(renewal.lifetime)), [""; 0]);
    }
}

#[test]
fn revoked_node_certificate_is_in_every_crl_and_can_be_reissued() {
    let home = tempfile::tempdir().expect("a directory");
    let directory = home.path();
    certs(directory, CertCommand::CreateCa { days: 100 }).expect("created");
    let revoke = |id| certs(directory, CertCommand::RevokeNode { node_id: Some(id), file: None });
    let own =
        |id: u64| Chain::read(&directory.join(format!("node-{id}"))).expect("readable").own.der;
    for id in [1, 2] {
        certs(directory, node(id, &[])).expect("created");
    }
    let old = own(2);
    revoke(2).expect("revoked");
    assert!(revoke(3).expect_err("unknown").message.contains("--file"));
    certs(directory, node(2, &[])).expect("replaced");
    let revoked = revocation::Revoked::read([directory.join("node-1").as_path()]).expect("copied");
    assert_eq!([old, own(1), own(2)].map(|one| revoked.contains(&one)), [true, false, false]);
}

#[test]
fn revocation_covers_all_renewals_of_self_issued_certificate() {
    let home = tempfile::tempdir().expect("a directory");
    let (directory, folder) = (&home.path().join("ca"), home.path().join("own"));
    certs(directory, CertCommand::CreateCa { days: 100 }).expect("created");
    let renewal = Renewal { ca_directory: directory.clone(), folder, lifetime: DAY };
    let names = [transport::node_name(1)];
    let own = || Chain::read(&renewal.folder).expect("readable").own.der;
    renewal.issue_at_start(&names).expect("issued");
    let first = own();
    certs(directory, rotate_with(false, false)).expect("requested");
    renewal.follow(&names).expect("renewed");
    let second = own();
    assert_ne!(first, second);
    let file = Some(renewal.folder.join("node.crt"));
    certs(directory, CertCommand::RevokeNode { node_id: None, file }).expect("revoked");
    renewal.issue_at_start(&names).expect("issued after a restart");
    let revoked = revocation::Revoked::read([directory.as_path()]).expect("readable");
    assert_eq!([first, second, own()].map(|one| revoked.contains(&one)), [true, true, false]);
}

#[test]
fn certificate_renewal_overwrites_in_place_when_temporary_files_cannot_be_created() {
    let home = tempfile::tempdir().expect("a directory");
    let (directory, folder) = (&home.path().join("ca"), home.path().join("own"));
    certs(directory, CertCommand::CreateCa { days: 100 }).expect("created");
    let renewal = Renewal { ca_directory: directory.clone(), folder, lifetime: DAY };
    let names = [transport::node_name(1), "a-name-that-makes-the-old-file-longer".to_owned()];
    renewal.issue_at_start(&names).expect("issued");
    for file in Kind::Node.files(&renewal.folder) {
        std::fs::create_dir_all(exit::files::temporary_path(&file))
            .expect("the temporary path is blocked");
    }
    let renewal = Renewal { lifetime: DAY * 4, ..renewal };
    renewal.follow(&names[..1]).expect("renewed");
    assert!(Chain::read(&renewal.folder).expect("readable").own.days_left >= 3);
    CertificateStore::open(CertificateFiles::of_directory(&renewal.folder)).expect("the key fits");
}

#[test]
fn ca_is_replaced_without_its_lost_key() {
    let home = tempfile::tempdir().expect("a directory");
    let directory = &home.path().join("certs");
    certs(directory, CertCommand::CreateCa { days: 100 }).expect("created");
    certs(directory, node(1, &[])).expect("created");
    let signer = || Chain::read(&directory.join("node-1")).expect("readable").signer;
    // The second key is lost in the middle of a rotation.
    for older in [1, 2] {
        std::fs::remove_file(directory.join("ca.key")).expect("removable");
        let refused = certs(directory, node(2, &[])).expect_err("no key");
        assert!(refused.message.contains("rotate --authority"), "{}", refused.message);
        certs(directory, rotate_with(true, false)).expect("a new CA");
        assert_eq!(signer(), Some(older));
    }
    certs(directory, rotate_with(false, false)).expect("reissued");
    certs(directory, rotate_with(false, true)).expect("forgotten");
    assert_eq!(signer(), Some(0));
}
