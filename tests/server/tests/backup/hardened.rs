//! A hardened cluster keeps its protections, its slot and its backup through each kind of change of primary,
//! although all of its files were in the directory of its first node.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pgoutput::Lsn;
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::command::{self, Finished};
use tests::connect::{Tls, connect_through, rows};
use tests::endpoint::Endpoint;
use tests::server::program;
use tests::upgrades::{Detached, process_of};
use tests::wait::{poll_async, poll_with_backoff};
use tests::{Options, Server};
use tokio_postgres::{Client, Config};

use crate::store::{self, Store};
use crate::{LIMIT, archived, sql, succeeded};

const HOST: &str = "db.example.test";
const KEY: &str = "the-archive-key-0123456789abcdef-0123456789";
const WRITES_PER_STEP: u64 = 20;
const SCHEMA: &str = "create role ann login; create role bob login; create role app login;
                      create role eve login;
                      create role intern login password 'p'; create table t (id int primary key)";

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

fn write(path: &Path, contents: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().expect("a folder")).expect("created");
    fs::write(path, contents).expect("written");
}

fn copy(from: &Path, to: &Path) {
    write(to, fs::read(from).expect("it exists"));
}

fn cert(authority: &Path, arguments: &[&str]) {
    let mut command = Command::new(program());
    let output = command.arg("cert").arg("--certs-dir").arg(authority).args(arguments).output();
    assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
}

fn status(data_dir: &Path) -> Value {
    serde_json::from_str(&command::run(data_dir, &["status", "--json"]).stdout).unwrap_or_default()
}

#[track_caller]
fn status_when(data_dir: &Path, condition: impl Fn(&Value) -> bool) -> Value {
    let found = poll_with_backoff(LIMIT, || Some(status(data_dir)).filter(&condition));
    found.unwrap_or_else(|| panic!("{:#}", status(data_dir)))
}

fn blue_green(blue: &Path, green: &Path, arguments: &[&str]) -> Finished {
    command::run(blue, &[&["blue-green"], arguments, &["--green-dir", text(green)]].concat())
}

/// Repeats the command while it is refused, as it may be for lag on a busy machine.
#[track_caller]
fn switch(blue: &Path, green: &Path, arguments: &[&str]) {
    let run = || blue_green(blue, green, arguments);
    succeeded(
        poll_with_backoff(LIMIT, || Some(run()).filter(|one| one.code != Some(1)))
            .unwrap_or_else(run),
    );
}

/// Logs in through the endpoint, and verifies its host name.
#[derive(Clone)]
struct Login {
    address: SocketAddr,
    tls: Tls,
    user: &'static str,
    password: String,
}

impl Login {
    async fn connect(&self) -> Result<Client, tokio_postgres::Error> {
        let mut config = Config::new();
        config.host(HOST).hostaddr(self.address.ip()).port(self.address.port());
        config.user(self.user).password(&self.password).dbname("postgres");
        connect_through(self.tls.clone(), &config).await
    }
}

/// Inserts 1, 2, 3 and so on, each until it is acknowledged.
async fn insert_numbers(admin: Login, acknowledged: Arc<AtomicU64>) {
    let mut client = None;
    loop {
        tokio::time::sleep(Duration::from_millis(30)).await;
        let Some(open) = &client else {
            client = admin.connect().await.ok();
            continue;
        };
        let next = acknowledged.load(Ordering::SeqCst) + 1;
        let insert = format!("insert into t values ({next}) on conflict do nothing");
        match Client::batch_execute(open, &insert).await {
            Ok(()) => acknowledged.store(next, Ordering::SeqCst),
            Err(_) => client = None,
        }
    }
}

/// Reads the slot in small steps, so that it stays far behind the writer.
#[derive(Default)]
struct Consumer {
    received: Vec<String>,
    last_commit: Option<Lsn>,
}

impl Consumer {
    /// `limit` is a number of lines, or `null`. After a failover a slot may repeat what the standby
    /// had not seen confirmed, which a consumer recognizes by the LSN.
    async fn read(&mut self, client: &Client, limit: &str) {
        let sql = format!("select lsn, data from pg_logical_slot_get_changes('s', null, {limit})");
        let mut pending = Vec::new();
        for line in rows(client, &sql).await {
            let (lsn, data) = line.split_once('|').expect("two columns");
            pending.extend(
                data.strip_prefix("table public.t: INSERT: id[integer]:").map(str::to_owned),
            );
            let lsn = Some(lsn.parse::<Lsn>().expect("an LSN"));
            if data.starts_with("COMMIT") && lsn > self.last_commit {
                self.received.append(&mut pending);
                self.last_commit = lsn;
            } else if data.starts_with("COMMIT") {
                pending.clear();
            }
        }
    }
}

struct Clients {
    consumer: Consumer,
    admin: Login,
    /// Each with whether it must be admitted.
    others: Vec<(Login, bool)>,
    acknowledged: Arc<AtomicU64>,
}

impl Clients {
    async fn catch_up(&mut self) {
        let written = self.acknowledged.load(Ordering::SeqCst);
        assert!((self.consumer.received.len() as u64) < written, "the consumer lags");
        self.consumer.read(&self.admin.connect().await.expect("a login"), "null").await;
    }

    /// Checks every protection of the primary on `data_dir`.
    async fn check(&mut self, data_dir: &Path, step: &str) {
        let wanted = self.acknowledged.load(Ordering::SeqCst) + WRITES_PER_STEP;
        let has_written =
            async || (self.acknowledged.load(Ordering::SeqCst) >= wanted).then_some(());
        assert!(poll_async(LIMIT, has_written).await.is_some(), "{step}");
        for (login, is_admitted) in &self.others {
            let error = login.connect().await.err();
            assert_eq!(error.is_none(), *is_admitted, "{step}, {}: {error:?}", login.user);
        }
        let admin = self.admin.connect().await.expect(step);
        rows(&admin, &format!("create role {step}; create extension pair; drop extension pair"))
            .await;
        self.consumer.read(&admin, "15").await;
        let log = || fs::read_to_string(data_dir.join("audit.log")).unwrap_or_default();
        let is_audited = || log().contains(&format!("create role {step}")).then_some(());
        assert!(poll_with_backoff(LIMIT, is_audited).is_some(), "{step}: {}", log());
        let status = status_when(data_dir, |status| {
            status["protection_warnings"] == json!([]) && status["backup"]["state"] == "ok"
        });
        assert_eq!(status["backup"]["encrypted"], true, "{step}");
        assert_eq!(status["backup"]["retention_seconds"], 35 * 86_400, "{step}");
    }
}

/// Starts a node whose certificates, rules, keys, extension and audit log are in its data directory.
fn start_blue(store: &Store, authority: &Path) -> Server {
    let mut blue =
        Server::prepare(Options { secure: true, adjudicators: Some(1), ..store.options() });
    let (data, own) = (blue.data_directory(), blue.data_directory().join("config"));
    for name in ["ca.crt", "node.crt", "node.key"] {
        copy(&authority.join("node-1").join(name), &data.join("certs").join(name));
    }
    copy(&authority.join("ca.crl"), &data.join("certs/ca.crl"));
    succeeded(command::run(&data, &["token", "--new-key", "--token-dir", text(&own)]));
    let rules = format!(
        "host all intern all reject\nhostssl all ann,bob,eve all cert\nhost all admin all md5\n\
         host all app all jwt map=apps jwks={}",
        text(&own.join("jwks.json"))
    );
    write(&data.join("pg_hba.conf"), rules);
    write(&data.join("pg_ident.conf"), "apps shop app");
    write(&own.join("key"), KEY);
    write(&own.join("extension/pair.control"), "default_version = '1'\ndirectory = 'scripts'");
    write(&own.join("scripts/pair--1.sql"), "create type pair as (a int, b int)");
    let options = [
        format!("--archive-key-file={}", text(&own.join("key"))),
        format!("--extension-dir={}", text(&own.join("extension"))),
        format!("--audit-log={}", text(&data.join("audit.log"))),
        "--archive-retention=35d".to_owned(),
    ];
    blue.options_mut().more.extend(options);
    blue.restart();
    blue
}

/// Kills the node, and starts it again with its command line.
#[expect(clippy::zombie_processes, reason = "`node` kills it")]
fn restart(node: &Detached) {
    let pid = process_of(&node.0).expect("it runs");
    let words = fs::read_to_string(format!("/proc/{pid}/cmdline")).expect("it runs");
    node.kill();
    let mut command = Command::new(program());
    command.args(words.split_terminator('\0').skip(1)).envs(store::options().environment);
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
    status_when(&node.0, |status| status["state"] == "ready");
}

/// The rows of `t` in a restore of `archive` to `time`.
async fn restored(archive: &str, key: &Path, time: &str, password: &str) -> Vec<String> {
    let mut server = Server::prepare(Options { secure: true, ..store::options() });
    let restore = ["restore", "--archive", archive, "--archive-key-file", text(key), "--to", time];
    succeeded(store::quorate(&server, &restore));
    server.restart();
    let mut config = Config::new();
    config.host("127.0.0.1").port(server.sql_address().port()).dbname("postgres");
    let client = connect_through(Tls::trusting(&server), config.user("admin").password(password));
    rows(&client.await.expect("a login"), "select id from t order by id").await
}

async fn change_the_primary_in_every_way(store: Store) {
    let folder = TempDir::new().expect("a directory");
    let path = |name: &str| -> PathBuf { folder.path().join(name) };
    let (ca, key) = (path("ca"), path("key"));
    write(&key, KEY);
    cert(&ca, &["create-ca"]);
    cert(&ca, &["create-node", "--node-id", "1", HOST, "127.0.0.1"]);
    ["ann", "bob", "eve"].iter().for_each(|name| cert(&ca, &["create-client", name]));
    for name in ["client.crt", "client.key"] {
        copy(&ca.join("client-bob").join(name), &path("bob").join(name));
        copy(&ca.join("client-eve").join(name), &path("eve").join(name));
    }
    cert(&ca, &["revoke-client", "bob"]);
    let mut server = start_blue(&store, &ca);
    let (blue, green, third) =
        (server.data_directory(), Detached(path("green")), Detached(path("third")));
    sql(&server, SCHEMA).await;
    sql(&server, "select pg_create_logical_replication_slot('s', 'test_decoding')").await;
    sql(&server, "insert into t values (0)").await;
    let before = archived(&server).await;

    let endpoint = Endpoint::start(&server);
    let (address, tls, password) = (endpoint.writer(), Tls::trusting(&server), server.password());
    let admin = Login { address, tls, user: "admin", password };
    let token = ["token", "shop", "--valid=1h", "--token-dir"];
    let token = command::run(&blue, &[&token[..], &[text(&blue.join("config"))]].concat()).stdout;
    let with = |user, folder: PathBuf| Login {
        user,
        tls: Tls::presenting(&server, &folder),
        ..admin.clone()
    };
    let eve = with("eve", path("eve"));
    let others = vec![
        (with("ann", ca.join("client-ann")), true),
        (with("bob", path("bob")), false),
        (Login { user: "app", password: token.trim().to_owned(), ..admin.clone() }, true),
        (Login { user: "intern", password: "p".to_owned(), ..admin.clone() }, false),
    ];
    let mut clients = Clients {
        consumer: Consumer::default(),
        admin: admin.clone(),
        others,
        acknowledged: Arc::default(),
    };
    let writer = tokio::spawn(insert_numbers(admin.clone(), clients.acknowledged.clone()));
    clients.check(&blue, "at_first").await;

    let create = ["create", "--binary", text(program()), "--ca-dir", text(&ca)];
    succeeded(blue_green(&blue, &green.0, &create));
    switch(&blue, &green.0, &["switch"]);
    clients.check(&green.0, "after_switch").await;

    cert(&ca, &["revoke-client", "eve"]);
    copy(&ca.join("ca.crl"), &green.0.join("certs/ca.crl"));
    let reload = admin.connect().await.expect("a login");
    assert_eq!(rows(&reload, "select pg_reload_conf()").await, ["t"]);
    clients.others.push((eve, false));
    switch(&blue, &green.0, &["rollback"]);
    clients.check(&blue, "after_rollback").await;

    let report = succeeded(command::run(&green.0, &["cluster", "switchover", "--json"]));
    assert_eq!(report["missing"], json!([]));
    let blue_id = report["previous_primary"].as_str().expect("an id");
    succeeded(command::run(&green.0, &["cluster", "remove-standby", blue_id]));
    clients.check(&green.0, "after_switchover").await;
    server.kill();
    fs::remove_dir_all(&blue).expect("removed");
    restart(&green);
    clients.check(&green.0, "without_blue").await;

    // A new standby cannot get the unread changes of earlier primaries.
    clients.catch_up().await;
    succeeded(blue_green(&green.0, &third.0, &create));
    switch(&green.0, &third.0, &["switch", "--dry-run"]);
    green.kill();
    let failover = ["cluster", "failover", "--allow-data-loss", "--json"];
    assert_eq!(succeeded(command::run(&third.0, &failover))["missing"], json!([]));
    fs::remove_dir_all(&green.0).expect("removed");
    clients.check(&third.0, "after_failover").await;

    writer.abort();
    let client = admin.connect().await.expect("a login");
    let last = clients.acknowledged.load(Ordering::SeqCst);
    let surviving =
        rows(&client, &format!("select id from t where id <= {last} order by id")).await;
    clients.catch_up().await;
    // The writer's last insert may have committed unacknowledged.
    clients.consumer.received.retain(|id| *id != (last + 1).to_string());
    assert_eq!(clients.consumer.received, surviving);
    succeeded(command::run(&third.0, &["backup", "create", "last"]));
    let archive = status(&third.0)["backup"]["archive"].as_str().expect("a URL").to_owned();
    assert_eq!(restored(&store.url, &key, &before, &admin.password).await, ["0"]);
    assert_eq!(
        restored(&archive, &key, "last", &admin.password).await[..surviving.len()],
        surviving
    );
}

mod needs_setup {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn hardened_cluster_keeps_everything_through_each_change_of_primary() {
        change_the_primary_in_every_way(Store::s3()).await;
    }
}
