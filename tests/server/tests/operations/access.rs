//! Access rules and revocations belong to the cluster, whichever node has their files.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tests::connect::{Tls, config, connect, connect_through, rows, sqlstate};
use tests::server::{is_ready, program};
use tests::upgrades::Detached;
use tests::wait::{poll, poll_async};
use tests::{Options, Server, command, forming, global};
use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_postgres::{Client, Config};

use crate::LIMIT;

const ADMITTED: &str = "admitted";
const REJECTED: &str = "28000";
const PASSWORDS: &str = "host all all all scram-sha-256\n";
const NO_INTERN: &str = "host all intern all reject\nhost all all all scram-sha-256\n";
const ROLES: &str = "create role intern login password 'p'; create role ann login;
                     create role bob login; create role app login";

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

fn succeed(data_directory: &Path, arguments: &[&str]) -> String {
    let finished = command::run(data_directory, arguments);
    assert_eq!(finished.code, Some(0), "{finished:?}");
    finished.stdout
}

fn cert(authority: &Path, arguments: &[&str]) {
    let mut command = Command::new(program());
    let output = command.arg("cert").arg("--certs-dir").arg(authority).args(arguments).output();
    assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
}

/// A CA and an admin password, which all nodes of a test share.
struct Site(TempDir);

impl Site {
    fn new() -> Site {
        let site = Site(TempDir::new().expect("a temporary directory"));
        cert(&site.path("ca"), &["create-ca"]);
        fs::write(site.path("password"), "secret").expect("written");
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Makes a copy of the CA that no node watches.
    fn offline_authority(&self) -> PathBuf {
        let offline = self.path("offline");
        fs::create_dir(&offline).expect("created");
        for name in ["ca.crt", "ca.key"] {
            fs::copy(self.path("ca").join(name), offline.join(name)).expect("copied");
        }
        offline
    }

    fn options(&self) -> Options {
        let (ca, password) = (self.path("ca"), self.path("password"));
        Options::secure().with(&["--ca-dir", text(&ca), "--admin-password-file", text(&password)])
    }

    async fn first_node(&self, more: &[&str]) -> Server {
        let first = Server::start(Options { adjudicators: Some(1), ..self.options() }.with(more));
        connect(&first).await.batch_execute(ROLES).await.expect("roles");
        first
    }

    fn join(&self, member: &Server, more: &[&str]) -> Server {
        forming::join(member, vec![self.options().with(more)]).remove(0)
    }
}

async fn attempt(address: SocketAddr, tls: &Tls, user: &str, password: &str) -> String {
    let mut config = Config::new();
    config.host(address.ip().to_string()).port(address.port()).dbname("postgres");
    match connect_through(tls.clone(), config.user(user).password(password)).await {
        Ok(_) => ADMITTED.to_owned(),
        Err(error) => sqlstate(&error),
    }
}

async fn log_in(server: &Server, user: &str, password: &str) -> String {
    attempt(server.sql_address(), &Tls::trusting(server), user, password).await
}

async fn until_intern_is(expected: &str, server: &Server) {
    let is_expected = async || (log_in(server, "intern", "p").await == expected).then_some(());
    assert!(poll_async(LIMIT, is_expected).await.is_some(), "{expected}: {}", server.log());
}

fn rules_file(server: &Server) -> PathBuf {
    server.data_directory().join("pg_hba.conf")
}

async fn reload(server: &Server) -> String {
    rows(&connect(server).await, "select pg_reload_conf()").await.remove(0)
}

async fn set_rules(server: &Server, rules: &str) -> String {
    fs::write(rules_file(server), rules).expect("written");
    reload(server).await
}

#[track_caller]
fn until_file_is(expected: &str, server: &Server) {
    let read = || fs::read_to_string(rules_file(server)).unwrap_or_default();
    assert!(poll(LIMIT, || (read() == expected).then_some(())).is_some(), "{}", read());
}

fn warnings(server: &Server) -> String {
    forming::status(server)["protection_warnings"].to_string()
}

#[track_caller]
fn until_warned(text: &str, server: &Server) {
    let is_warned = || warnings(server).contains(text).then_some(());
    assert!(poll(LIMIT, is_warned).is_some(), "{text}: {}", warnings(server));
}

/// The clients of a cluster that rejects `intern` and has revoked the certificate of `bob`.
struct Clients {
    plain: Tls,
    ann: Tls,
    bob: Tls,
    token: String,
}

impl Clients {
    /// Checks the first logins of a new node, without waiting.
    async fn check(&self, way: &str, address: SocketAddr) {
        assert_eq!(attempt(address, &self.plain, "intern", "p").await, REJECTED, "{way}");
        assert_ne!(attempt(address, &self.bob, "bob", "").await, ADMITTED, "{way}");
        assert_eq!(attempt(address, &self.ann, "ann", "").await, ADMITTED, "{way}");
        // A restored cluster has another audience.
        let is_admitted = attempt(address, &self.plain, "app", &self.token).await == ADMITTED;
        assert_eq!(is_admitted, !["clone", "restore"].contains(&way), "{way}");
    }
}

/// Puts the rules, a map, a key set and a revocation list into the directory of `first` alone.
async fn harden(site: &Site, first: &Server) -> Clients {
    let (offline, data) = (site.offline_authority(), first.data_directory());
    let [ann, bob] = ["ann", "bob"].map(|name| {
        cert(&offline, &["create-client", name]);
        Tls::presenting(first, &offline.join(format!("client-{name}")))
    });
    succeed(&data, &["token", "--new-key", "--token-dir", text(&data)]);
    let token = succeed(&data, &["token", "shop", "--valid=1h", "--token-dir", text(&data)]);
    fs::write(data.join("pg_ident.conf"), "apps shop app").expect("written");
    let rules = "hostssl all ann,bob all cert\nhost all app all jwt jwks=jwks.json map=apps\n";
    assert_eq!(set_rules(first, &format!("{rules}{NO_INTERN}")).await, "t");
    assert_eq!(attempt(first.sql_address(), &bob, "bob", "").await, ADMITTED);
    cert(&offline, &["revoke-client", "bob"]);
    fs::copy(offline.join("ca.crl"), data.join("certs/ca.crl")).expect("copied");
    assert_eq!(reload(first).await, "t");
    Clients { plain: Tls::trusting(first), ann, bob, token: token.trim().to_owned() }
}

#[track_caller]
fn until_member(id: u64, server: &Server) {
    let is_back = || forming::voters(server).contains(&id) && is_ready(server.http_address());
    assert!(poll(LIMIT, || is_back().then_some(())).is_some(), "{}", server.log());
    forming::wait_formed(server, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_new_node_refuses_a_rejected_role_and_a_revoked_certificate() {
    let site = Site::new();
    let archive = site.path("archive");
    let first = site.first_node(&["--archive", text(&archive)]).await;
    let data = first.data_directory();
    succeed(&data, &["backup", "create", "before"]);
    let clients = harden(&site, &first).await;
    succeed(&data, &["backup", "create", "after"]);

    for (way, to) in [("clone", "after"), ("restore", "before")] {
        let mut node = Server::prepare(site.options());
        succeed(&node.data_directory(), &[way, "--archive", text(&archive), "--to", to]);
        node.restart();
        clients.check(way, node.sql_address()).await;
    }
    for (way, more) in [("standby", &[][..]), ("seeded", &["--seed-from", text(&archive)])] {
        clients.check(way, global::standby(&first, site.options().with(more)).sql_address()).await;
    }
    let green = Detached(site.path("green"));
    let create = ["blue-green", "create", "--binary", text(program()), "--green-dir"];
    succeed(&data, &[&create[..], &[text(&green.0)]].concat());
    let status: Value = serde_json::from_str(&succeed(&green.0, &["status", "--json"])).unwrap();
    clients.check("green", status["sql_addr"].as_str().unwrap().parse().unwrap()).await;
    drop(green);

    let (mut second, mut third) = (site.join(&first, &[]), site.join(&first, &[]));
    clients.check("join", third.sql_address()).await;
    forming::wait_formed(&first, 3);
    third.kill();
    fs::remove_dir_all(third.data_directory()).expect("removed");
    third.spawn();
    until_member(4, &third);
    clients.check("replaced disk", third.sql_address()).await;
    second.kill();
    fs::remove_dir_all(second.data_directory().join("journal")).expect("removed");
    for name in ["journal.end", "access.json", "access.json.copy", "pg_hba.conf"] {
        // An earlier release has only some of these.
        let _ = fs::remove_file(second.data_directory().join(name));
    }
    second.spawn();
    until_member(5, &second);
    clients.check("rejoin", second.sql_address()).await;
    for role in ["reader", "gateway"] {
        clients.check(role, site.join(&first, &["--role", role]).sql_address()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_edit_changes_the_rules_and_it_applies_without_a_quorum() {
    let (site, shown) = (Site::new(), "select user_name from pg_hba_file_rules");
    let mut first = site.first_node(&[]).await;
    assert_eq!(set_rules(&first, NO_INTERN).await, "t");
    let stale = site.path("stale.conf");
    fs::write(&stale, PASSWORDS).expect("written");
    let mut second = site.join(&first, &["--hba-file", text(&stale)]);
    let mut witness = site.join(&first, &["--role", "witness"]);
    forming::wait_formed(&first, 3);
    until_warned("stale.conf is outdated", &second);
    until_file_is(NO_INTERN, &witness);
    assert_eq!(rows(&connect(&second).await, shown).await, ["{intern}", "{all}"]);

    // The rule for a lost password opens one node, and is no edit of its outdated file.
    let trust = "hostssl all admin 127.0.0.1/32 trust\n";
    for (rules, expected) in
        [(format!("{trust}{PASSWORDS}"), ADMITTED), (PASSWORDS.into(), "28P01")]
    {
        fs::write(&stale, rules).expect("written");
        assert_eq!(reload(&second).await, "f");
        assert_eq!(log_in(&second, "admin", "lost").await, expected);
        assert_eq!(log_in(&first, "admin", "lost").await, "28P01");
        assert_eq!(log_in(&second, "intern", "p").await, REJECTED);
    }

    let edited = format!("# edited\n{PASSWORDS}");
    fs::write(&stale, &edited).expect("written");
    assert_eq!(reload(&second).await, "t");
    until_intern_is(ADMITTED, &first).await;
    until_file_is(&edited, &first);

    second.kill();
    witness.kill();
    fs::write(rules_file(&first), NO_INTERN).expect("written");
    first.signal(Signal::HUP);
    until_warned("needs a quorum", &first);
    assert_ne!(log_in(&first, "intern", "p").await, ADMITTED);
    first.kill();
    fs::remove_file(rules_file(&first)).expect("removed");
    first.spawn();
    second.restart();
    until_intern_is(REJECTED, &second).await;
    until_file_is(NO_INTERN, &first);
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_and_revocations_of_a_witness_or_a_standby_apply_everywhere() {
    let site = Site::new();
    let east = site.first_node(&[]).await;
    let west = global::standby(&east, site.options());
    let witnesses = [&east, &west].map(|node| site.join(node, &["--role", "witness"]));
    assert_eq!(set_rules(&west, NO_INTERN).await, "t");
    until_intern_is(REJECTED, &east).await;
    let rules = format!("hostssl all ann,bob all cert\n{PASSWORDS}");
    for (number, witness) in witnesses.iter().enumerate() {
        let edited = format!("# witness {number}\n{rules}");
        fs::write(rules_file(witness), &edited).expect("written");
        witness.signal(Signal::HUP);
        [&east, &west].into_iter().for_each(|node| until_file_is(&edited, node));
    }

    let offline = site.offline_authority();
    for (name, node) in [("ann", &west), ("bob", &witnesses[1])] {
        cert(&offline, &["create-client", name]);
        let tls = Tls::presenting(&east, &offline.join(format!("client-{name}")));
        let is_refused = async || attempt(east.sql_address(), &tls, name, "").await != ADMITTED;
        assert!(!is_refused().await);
        cert(&offline, &["revoke-client", name]);
        let list = node.data_directory().join("certs/ca.crl");
        fs::copy(offline.join("ca.crl"), list).expect("copied");
        assert!(poll_async(LIMIT, async || is_refused().await.then_some(())).await.is_some());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_on_a_standby_outlasts_an_outage_of_the_primary_and_a_failover() {
    let site = Site::new();
    let mut east = site.first_node(&[]).await;
    let west = global::standby(&east, site.options());
    let edit_alone = |rules: &str| {
        fs::write(rules_file(&west), rules).expect("written");
        west.signal(Signal::HUP);
    };
    east.kill();
    edit_alone(NO_INTERN);
    until_intern_is(REJECTED, &west).await;
    until_warned("needs a quorum of the primary", &west);
    east.restart();
    until_intern_is(REJECTED, &east).await;

    east.kill();
    edit_alone(PASSWORDS);
    until_intern_is(ADMITTED, &west).await;
    global::failover(&west);
    east.spawn();
    until_file_is(PASSWORDS, &east);
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_standby_cannot_set_the_rules() {
    let site = Site::new();
    let mut east = site.first_node(&[]).await;
    assert_eq!(set_rules(&east, NO_INTERN).await, "t");
    let mut west = global::standby(&east, site.options());
    let cluster = forming::status(&west)["cluster_id"].as_str().expect("an id").to_owned();
    west.kill();
    succeed(&east.data_directory(), &["cluster", "remove-standby", &cluster]);
    // The standby has its edit before it can learn of its removal.
    east.kill();
    fs::write(rules_file(&west), PASSWORDS).expect("written");
    west.restart();
    east.restart();
    until_warned("This standby was removed", &west);
    assert_eq!(reload(&west).await, "f");
    assert_eq!(log_in(&east, "intern", "p").await, REJECTED);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_key_file_does_not_reach_other_nodes() {
    let site = Site::new();
    let first = site.first_node(&[]).await;
    let (clients, data) = (harden(&site, &first).await, first.data_directory());
    fs::write(data.join("jwks.json"), "{\"keys\": [").expect("written");
    assert_eq!(reload(&first).await, "f");
    fs::write(data.join("new.json"), "<html>").expect("written");
    let rules = format!("host all app all jwt jwks=new.json\n{PASSWORDS}");
    assert_eq!(set_rules(&first, &rules).await, "f");
    until_warned("new.json", &first);
    clients.check("join", site.join(&first, &["--role", "gateway"]).sql_address()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unedited_rules_of_a_new_standby_apply_only_there_and_a_switchover_refuses_them() {
    let site = Site::new();
    let east = site.first_node(&[]).await;
    let file = site.path("west.conf");
    fs::write(&file, NO_INTERN).expect("written");
    let west = global::standby(&east, site.options().with(&["--hba-file", text(&file)]));
    until_warned("had it before it joined", &west);
    assert_eq!(log_in(&west, "intern", "p").await, REJECTED);
    assert_eq!(log_in(&east, "intern", "p").await, ADMITTED);
    let planned = || global::run(&west, &["switchover", "--dry-run", "--timeout=4s"]).1;
    let is_refused = |report: &Value| {
        report["outcome"] == "refused"
            && report["message"].to_string().contains("--allow-different access-rules")
    };
    assert!(poll(LIMIT, || Some(planned()).filter(is_refused)).is_some(), "{}", planned());
    assert!(is_refused(&global::run(&west, &["switchover", "--timeout=20s"]).1));

    assert_eq!(set_rules(&east, &format!("# again\n{NO_INTERN}")).await, "t");
    until_file_is(&format!("# again\n{NO_INTERN}"), &west);
    assert!(poll(LIMIT, || (planned()["outcome"] == "dry_run").then_some(())).is_some());
    global::switchover(&west);
    fs::write(&file, PASSWORDS).expect("written");
    assert_eq!(reload(&west).await, "t");
    until_intern_is(ADMITTED, &east).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn finalizing_an_upgrade_leaves_no_node_less_protected() {
    let (site, held) = (Site::new(), ["--finalize-after=never"]);
    let mut open = site.first_node(&held).await;
    crate::versions::restart_at_oldest_version(&mut open, tests::upgrades::OLDEST_FORMAT);
    let (mut strict, plain) = (site.join(&open, &held), site.join(&open, &held));
    forming::wait_formed(&open, 3);
    assert_eq!(set_rules(&strict, NO_INTERN).await, "t");
    assert_eq!(set_rules(&open, "host all all all trust\n").await, "t");
    succeed(&open.data_directory(), &["cluster", "finalize"]);
    let differ = || [&open, &strict].iter().any(|node| warnings(node).contains("the upgrade"));
    assert!(poll(LIMIT, || differ().then_some(())).is_some());
    strict.kill();
    strict.restart();
    assert_eq!(log_in(&open, "intern", "wrong").await, ADMITTED);
    until_intern_is(REJECTED, &strict).await;
    assert_ne!(log_in(&plain, "intern", "wrong").await, ADMITTED);

    // A new node admits only what all admit, unless it has the file of one of them.
    let new = site.join(&open, &["--role", "gateway"]);
    until_warned("admits only the clients that all", &new);
    assert_eq!(log_in(&new, "intern", "p").await, REJECTED);
    assert_eq!(log_in(&new, "admin", "wrong").await, "28P01");
    assert_eq!(log_in(&new, "admin", "secret").await, ADMITTED);
    let file = site.path("open.conf");
    fs::copy(rules_file(&open), &file).expect("copied");
    let like_open = site.join(&open, &["--role", "gateway", "--hba-file", text(&file)]);
    assert_eq!(log_in(&like_open, "intern", "wrong").await, ADMITTED);

    assert_eq!(set_rules(&strict, &format!("# for all\n{NO_INTERN}")).await, "t");
    for node in [&open, &plain, &like_open] {
        until_intern_is(REJECTED, node).await;
    }
    assert_eq!(set_rules(&strict, PASSWORDS).await, "t");
    until_intern_is(ADMITTED, &new).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_that_is_loaded_late_does_not_undo_a_later_one() {
    let site = Site::new();
    let first = site.first_node(&[]).await;
    assert_eq!(set_rules(&first, PASSWORDS).await, "t");
    let mut second = site.join(&first, &["--role", "gateway"]);
    second.kill();
    fs::write(rules_file(&second), format!("# while down\n{PASSWORDS}")).expect("written");
    // A login lets the file system's clock advance.
    assert_eq!(log_in(&first, "intern", "p").await, ADMITTED);
    assert_eq!(set_rules(&first, NO_INTERN).await, "t");
    // A volume's files may get their owner and mode again at each mount.
    let mode = fs::metadata(rules_file(&second)).expect("readable").permissions();
    fs::set_permissions(rules_file(&second), mode).expect("set");
    second.restart();
    assert_eq!(log_in(&second, "intern", "p").await, REJECTED);
    until_file_is(NO_INTERN, &second);

    let forgotten = format!("# not loaded\n{PASSWORDS}");
    fs::write(rules_file(&second), &forgotten).expect("written");
    assert_eq!(log_in(&first, "intern", "p").await, REJECTED);
    assert_eq!(set_rules(&first, &format!("# later\n{NO_INTERN}")).await, "t");
    assert_eq!(reload(&second).await, "f");
    until_warned("was saved before the cluster's version", &second);
    assert_eq!(log_in(&second, "intern", "p").await, REJECTED);
    assert_eq!(set_rules(&second, &forgotten).await, "t");
    until_intern_is(ADMITTED, &first).await;

    // A file that was prepared before a draft counts from its reload.
    let prepared = rules_file(&first).with_extension("reviewed");
    fs::write(&prepared, NO_INTERN).expect("written");
    second.kill();
    fs::write(rules_file(&second), format!("# a draft\n{PASSWORDS}")).expect("written");
    assert_eq!(log_in(&first, "intern", "p").await, ADMITTED);
    fs::rename(prepared, rules_file(&first)).expect("moved");
    assert_eq!(reload(&first).await, "t");
    second.restart();
    assert_eq!(log_in(&second, "intern", "p").await, REJECTED);
}

#[tokio::test(flavor = "multi_thread")]
async fn older_draft_does_not_undo_a_key_file_that_is_moved_into_place() {
    let site = Site::new();
    let first = site.first_node(&[]).await;
    let (clients, data) = (harden(&site, &first).await, first.data_directory());
    let mut second = site.join(&first, &["--role", "gateway"]);
    let leaked = fs::read_to_string(data.join("jwks.json")).expect("readable");
    let prepared = site.path("new-keys");
    succeed(&data, &["token", "--new-key", "--token-dir", text(&prepared)]);
    assert_eq!(log_in(&second, "app", &clients.token).await, ADMITTED);
    second.kill();
    fs::write(second.data_directory().join("jwks.json"), format!("{leaked}\n")).expect("written");
    assert_eq!(log_in(&first, "app", &clients.token).await, ADMITTED);
    fs::rename(prepared.join("jwks.json"), data.join("jwks.json")).expect("moved");
    assert_eq!(reload(&first).await, "t");
    second.restart();
    until_warned("jwks.json is outdated", &second);
    for node in [&first, &second] {
        assert_ne!(log_in(node, "app", &clients.token).await, ADMITTED);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revocation_ends_the_sessions_of_its_certificate_on_every_node() {
    let site = Site::new();
    let first = site.first_node(&[]).await;
    let second = site.join(&first, &["--role", "gateway"]);
    let offline = site.offline_authority();
    let rules = format!("hostssl all ann,bob all cert\n{PASSWORDS}");
    assert_eq!(set_rules(&first, &rules).await, "t");
    until_file_is(&rules, &second);
    let mut sessions = Vec::new();
    for name in ["ann", "bob"] {
        cert(&offline, &["create-client", name]);
        for node in [&first, &second] {
            let tls = Tls::presenting(node, &offline.join(format!("client-{name}")));
            sessions.push(connect_through(tls, config(node).user(name)).await.expect("admitted"));
        }
    }
    sessions[3].batch_execute("begin").await.expect("begun");
    cert(&offline, &["revoke-client", "bob"]);
    fs::copy(offline.join("ca.crl"), first.data_directory().join("certs/ca.crl")).expect("copied");
    let (of_ann, of_bob) = sessions.split_at(2);
    let are_ended = async || of_bob.iter().all(Client::is_closed).then_some(());
    assert!(poll_async(LIMIT, are_ended).await.is_some());
    for session in of_ann {
        assert_eq!(rows(session, "select current_user").await, ["ann"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_client_of_a_proxy_needs_no_password_with_a_certificate_in_its_name() {
    let site = Site::new();
    let node = site.first_node(&[]).await;
    cert(&site.path("ca"), &["create-client", "ann"]);
    let ann = Tls::presenting(&node, &site.path("ca/client-ann"));
    for (check, expected) in [("verify-full", ADMITTED), ("verify-ca", "28P01")] {
        let rules = format!("hostssl all ann all trust clientcert={check}\n{PASSWORDS}");
        assert_eq!(set_rules(&node, &rules).await, "t");
        let proxy = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = proxy.local_addr().expect("bound");
        let mut upstream = TcpStream::connect(node.sql_address()).await.expect("connected");
        tokio::spawn(async move {
            upstream.write_all(b"PROXY UNKNOWN\r\n").await?;
            copy_bidirectional(&mut proxy.accept().await?.0, &mut upstream).await
        });
        assert_eq!(attempt(address, &ann, "ann", "wrong").await, expected, "{check}");
    }
}
