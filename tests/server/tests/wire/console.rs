//! Tests the web console's security checks: host and origin checks, login, TLS, access rules and
//! limits.

mod editor;
mod sign_in;

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};
use tests::namespace::Namespace;
use tests::server::http_get;
use tests::wait::poll;
use tests::{Options, Server};

const LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Response {
    status: u16,
    head: String,
    body: String,
}

impl Response {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("not JSON: {self:?}"))
    }

    /// The message of a refused request, or of a run that has failed.
    fn error(&self) -> String {
        let json = self.json();
        let error = json.get("error").unwrap_or(&json["ok"]["error"]);
        error["message"].as_str().unwrap_or_default().to_owned()
    }
}

#[derive(Clone)]
struct Browser {
    address: SocketAddr,
    tls: Option<Arc<rustls::ClientConfig>>,
    headers: Vec<(&'static str, String)>,
    /// The number of the last run whose report the page has seen.
    last_run: Arc<AtomicU64>,
}

impl Browser {
    fn at(address: SocketAddr) -> Browser {
        let headers =
            vec![("Host", address.to_string()), ("Content-Type", "application/json".to_owned())];
        Browser { address, tls: None, headers, last_run: Arc::default() }
    }

    fn with(&self, name: &'static str, value: &str) -> Browser {
        let mut changed = self.clone();
        changed.headers.retain(|header| header.0 != name);
        changed.headers.push((name, value.to_owned()));
        changed
    }

    fn with_tls(&self, server: &Server) -> Browser {
        let mut roots = rustls::RootCertStore::empty();
        let ca = CertificateDer::from_pem_file(server.authority_file()).expect("a CA file");
        roots.add(ca).expect("a CA");
        #[expect(deprecated, reason = "ring is our only TLS provider")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports the default TLS versions");
        let config = config.with_root_certificates(roots).with_no_client_auth();
        Browser { tls: Some(Arc::new(config)), ..self.clone() }
    }

    /// Formats a request. It uses HTTP/1.0, so that the response body is not chunked.
    fn request(&self, method: &str, path: &str, body: &str) -> String {
        let headers = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n"));
        let (headers, length) = (headers.collect::<String>(), body.len());
        format!("{method} {path} HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}")
    }

    fn send(&self, method: &str, path: &str, body: &str) -> Response {
        fn exchange(mut stream: impl Read + Write, request: &str) -> Vec<u8> {
            // Ignore write errors: a server that refuses the request may reset the connection
            // before the whole request is sent.
            let _ = stream.write_all(request.as_bytes());
            let mut bytes = Vec::new();
            let _ = stream.read_to_end(&mut bytes);
            bytes
        }
        let (request, stream) =
            (self.request(method, path, body), TcpStream::connect(self.address));
        let stream = stream.expect("the node listens");
        stream.set_read_timeout(Some(LIMIT)).expect("a valid timeout");
        let bytes = match self.tls.clone() {
            None => exchange(stream, &request),
            Some(config) => {
                let client = rustls::ClientConnection::new(config, self.address.ip().into());
                exchange(rustls::StreamOwned::new(client.expect("a client"), stream), &request)
            }
        };
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").expect("a response");
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        Response { status: status.expect("a status"), head: head.to_owned(), body: body.to_owned() }
    }

    fn get(&self, path: &str) -> Response {
        self.send("GET", path, "")
    }

    fn post(&self, route: &str, body: Value) -> Response {
        self.send("POST", &format!("/console/api/{route}"), &body.to_string())
    }

    fn try_sign_in(&self, user: &str, password: &str) -> Response {
        self.post("session", json!({ "user": user, "password": password, "database": "postgres" }))
    }

    fn sign_in(&self, user: &str, password: &str) -> Browser {
        let response = self.try_sign_in(user, password);
        let token = response.json()["token"].as_str().map(|token| format!("Bearer {token}"));
        let page = self.with("Authorization", &token.unwrap_or_else(|| panic!("{response:?}")));
        Browser { last_run: Arc::default(), ..page }
    }

    fn submit(&self, sql: &str, mode: &str) -> Response {
        self.submit_in("postgres", sql, mode)
    }

    fn next_run(&self) -> Value {
        json!({ "number": self.last_run.load(Ordering::Relaxed) + 1, "key": 0 })
    }

    fn submit_in(&self, database: &str, sql: &str, mode: &str) -> Response {
        let run = self.next_run();
        self.follow("sql", json!({ "run": run, "database": database, "sql": sql, "mode": mode }))
    }

    /// Sends a request, and notes the number of the report that answers it.
    fn follow(&self, route: &str, body: Value) -> Response {
        let response = self.post(route, body);
        if let Some(number) = response.json()["ok"]["run"]["number"].as_u64() {
            self.last_run.store(number, Ordering::Relaxed);
        }
        response
    }

    fn outcome(&self, sql: &str) -> Value {
        let response = self.submit(sql, "run");
        assert!(response.json()["ok"].is_object(), "{sql}: {response:?}");
        response.json()["ok"].take()
    }

    /// Runs `sql` in the console, and returns the first column of the first row of its last result.
    fn value(&self, sql: &str) -> String {
        let outcome = self.outcome(sql);
        assert!(outcome["error"].is_null(), "{sql}: {outcome}");
        let last = outcome["results"].as_array().and_then(|results| results.last());
        last.and_then(|table| table["rows"][0][0].as_str()).unwrap_or_default().to_owned()
    }

    fn wait_for(&self, sql: &str, wanted: &str) {
        poll(LIMIT, || (self.value(sql) == wanted).then_some(())).expect(sql);
    }
}

#[test]
fn console_refuses_other_hosts_and_origins_in_secure_and_insecure_mode() {
    for options in [Options::default(), Options::secure()] {
        let server = Server::start(options);
        let password = if server.is_secure() { server.password() } else { String::new() };
        let anonymous = Browser::at(server.http_address());
        let page = anonymous.get("/");
        assert!(page.head.contains("default-src 'none'; script-src 'self';"), "{page:?}");
        assert!(!page.head.contains("unsafe") && page.body.contains("main.js"), "{page:?}");
        assert_eq!(anonymous.get("/console/assets/../../Cargo.toml").status, 404);
        for path in ["cluster", "views/sessions?database=postgres"] {
            assert_eq!(anonymous.get(&format!("/console/api/{path}")).status, 401, "{path}");
        }
        for route in ["sql", "settle", "signal", "demo"] {
            assert_eq!(anonymous.post(route, json!({})).status, 401, "{route}");
        }
        assert_eq!(anonymous.send("POST", "/console/report", "0").status, 401);

        let admin = anonymous.sign_in("admin", &password);
        for (name, value, status) in [
            ("Host", "rebound.test", 403),
            ("Origin", "http://other.test", 403),
            ("Origin", "http://127.0.0.1:1", 403),
            ("Origin", "null", 403),
            ("Sec-Fetch-Site", "same-site", 403),
            ("Content-Type", "text/plain", 415),
        ] {
            let other = admin.with(name, value);
            assert_eq!(other.try_sign_in("admin", &password).status, status, "{name}");
            assert_eq!(other.submit("CREATE TABLE forged ()", "run").status, status, "{name}");
        }
        let admin = admin.with("Origin", &format!("http://{}", server.http_address()));
        assert_eq!(admin.value("SELECT to_regclass('forged') IS NULL"), "t");
        assert_eq!(admin.post("demo", json!({ "action": "heal" })).status, 404);

        let renamed = anonymous.with("Host", "rebound.test");
        assert_eq!(renamed.get("/").status, 403);
        assert_eq!(renamed.get("/nothing").status, 404);
        check_hosts_of_status_routes(&anonymous);
    }
}

fn check_hosts_of_status_routes(anonymous: &Browser) {
    let page = anonymous.with("Host", "rebound.test:8432").with("Accept-Encoding", "gzip, deflate");
    let scraper = page.with("Accept-Encoding", "gzip");
    let routes = ["status", "topology", "endpoints", "inventory", "options", "transactions"];
    let paths = routes.map(|route| format!("/api/v1/{route}"));
    for path in paths.iter().map(String::as_str).chain(["/metrics"]) {
        assert_eq!(page.get(path).status, 403, "{path}");
        assert_eq!(page.send("HEAD", path, "").status, 403, "{path}");
        assert_eq!(scraper.get(path).status, if path == "/metrics" { 200 } else { 403 }, "{path}");
        assert_eq!(page.with("Sec-Quorate-Client", "script").get(path).status, 200, "{path}");
    }
    assert_eq!(page.get("/healthz").status, 200);
    let ready = page.get("/readyz");
    assert_eq!((ready.status, ready.body.as_str()), (200, "ready\n"));
    for (name, status) in [
        ("10.0.0.7:8432", 200),
        ("node1:8432", 200),
        ("quorate-nodes.shop.svc", 200),
        ("quorate-0.quorate-nodes.shop.svc.cluster.local.:8432", 200),
        ("host.docker.internal", 200),
        ("local.rebound.test", 403),
        ("rebound.notlocal", 403),
        ("rebound.test.", 403),
    ] {
        assert_eq!(page.with("Host", name).get("/api/v1/status").status, status, "{name}");
    }
    assert_eq!(page.with("Host", "node1:8432").get("/").status, 403, "the console is stricter");
}

#[test]
fn console_sessions_use_role_privileges_and_end_on_logout() {
    let server = Server::start(Options::secure().with(&["--qp-isolation", "process"]));
    let anonymous = Browser::at(server.http_address());
    for user in ["admin", "nobody"] {
        let refused = anonymous.try_sign_in(user, "wrong");
        let message = format!("password authentication failed for user \"{user}\"");
        assert_eq!((refused.status, refused.error()), (401, message));
    }
    assert_eq!(anonymous.try_sign_in("admin\0options", &server.password()).status, 400);
    let admin = anonymous.sign_in("admin", &server.password());
    admin.value("CREATE TABLE secrets (a int); CREATE ROLE ann LOGIN PASSWORD 'pässword'");
    let ann = anonymous.sign_in("ann", "pässword");
    assert_eq!(ann.value("RESET ROLE; RESET SESSION AUTHORIZATION; SELECT current_user"), "ann");
    for sql in ["TABLE secrets", "SET ROLE admin"] {
        assert_eq!(ann.outcome(sql)["error"]["code"], "42501", "{sql}");
    }
    let pid: i32 = admin.value("SELECT pg_backend_pid()").parse().unwrap();
    let refused =
        ann.post("signal", json!({ "database": "postgres", "pid": pid, "signal": "terminate" }));
    assert_eq!(refused.json()["error"]["code"], "42501");

    const SESSIONS: &str = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'ann'";
    assert_eq!(ann.send("DELETE", "/console/api/session", "").status, 200);
    assert_eq!(ann.get("/console/api/cluster").status, 401);
    admin.wait_for(SESSIONS, "0");
    assert!(!server.log().contains("pässword"));
}

fn sign_in_from_the_network() {
    // Use a separate network namespace. Inside it, a connection to `host` also has `host` as its
    // source address, so the client does not count as a loopback client.
    let host = Ipv4Addr::new(10, 77, 0, 1);
    let (namespace, _device) = Namespace::create(host).expect("a network namespace");
    namespace.within(|| {
        let node = Some(SocketAddr::from((host, 7000)));
        let server = Server::start(Options { node, ..Options::secure() });
        let plain = Browser::at(server.http_address());
        let page = plain.get("/");
        assert_eq!(page.status, 307);
        assert!(page.head.contains(&format!("https://{}/", server.http_address())), "{page:?}");
        assert_eq!(plain.try_sign_in("admin", &server.password()).status, 403);
        assert_eq!(http_get(server.http_address(), "/readyz").expect("an answer").0, 200);

        let secure = plain.with_tls(&server);
        assert_eq!([secure.get("/").status, secure.get("/readyz").status], [200, 200]);
        let admin = secure.sign_in("admin", &server.password());
        assert_eq!(admin.value("SELECT host(inet_client_addr())"), host.to_string());
        assert_eq!(Browser { tls: None, ..admin.clone() }.get("/console/api/cluster").status, 403);

        let try_with_rules = |rules: &str, password: &str| {
            // The sign-in of `admin` would end with its own access.
            let rules = format!("host all admin all scram-sha-256\n{rules}");
            std::fs::write(server.data_directory().join("pg_hba.conf"), rules).expect("written");
            assert_eq!(admin.value("SELECT pg_reload_conf()"), "t");
            secure.try_sign_in("ann", password)
        };
        let password = "secret".to_owned();
        admin.value("CREATE ROLE ann LOGIN PASSWORD 'secret'");
        for (rules, password, message) in [
            (
                "host all all 127.0.0.0/8 trust",
                &password[..],
                "no pg_hba.conf entry for host \"10.",
            ),
            ("host all all all trust", "wrong", "password authentication failed"),
            ("hostssl all all all cert", &password[..], "requires a valid client certificate"),
        ] {
            let refused = try_with_rules(rules, password);
            assert!(refused.status == 401 && refused.error().contains(message), "{refused:?}");
        }
        assert_eq!(try_with_rules("host all all 10.77.0.0/24 trust", &password).status, 200);
    });
}

#[test]
fn console_limits_the_size_of_requests_and_results() {
    let server = Server::start(Options::default());
    let admin = Browser::at(server.http_address()).sign_in("admin", "");
    let shown = |sql| {
        let table = admin.outcome(sql)["results"][0].take();
        (table["rows"].as_array().unwrap().len(), table["omitted_rows"].as_u64().unwrap())
    };
    assert_eq!(shown("SELECT generate_series(1, 5000)"), (1_000, 4_000));
    assert_eq!(shown("SELECT repeat('x', 1000000) FROM generate_series(1, 5)"), (2, 3));
    assert_eq!(shown("SELECT repeat('x', n) FROM (VALUES (1), (5000000), (1)) v(n)"), (1, 2));
    assert_eq!(shown("COPY (SELECT generate_series(1, 3)) TO STDOUT"), (3, 0));
    let script = admin.outcome(&("SELECT 1;".repeat(150) + "SELECT 'last'"));
    assert_eq!(script["omitted_results"], 51);
    assert_eq!(script["results"][99]["rows"][0][0], "last");
    let notices = "DO $$ BEGIN FOR n IN 1..150 LOOP RAISE NOTICE 'n'; END LOOP; END $$";
    assert_eq!(admin.outcome(notices)["omitted_notices"], 50);

    admin.value("CREATE TABLE t (a int); INSERT INTO t VALUES (1)");
    assert_eq!(admin.outcome("COPY t FROM STDIN")["error"]["code"], "57014");
    for mode in ["explain", "analyze"] {
        assert_eq!(
            admin.submit("SELECT 1; DELETE FROM t", mode).json()["ok"]["error"]["code"],
            "42601"
        );
    }
    assert!(admin.submit("SET client_encoding = LATIN1", "run").error().contains("UTF8"));
    assert_eq!(admin.submit("SELECT 1\0; DELETE FROM t", "run").status, 400);
    assert_eq!(admin.try_sign_in("admin", &"a".repeat(16 << 10)).status, 200);
    assert_eq!(admin.try_sign_in("admin", &"a".repeat(20 << 10)).status, 413);
    assert_eq!(admin.post("signal", json!({ "database": "a".repeat(5_000) })).status, 413);
    assert_eq!(admin.submit(&" ".repeat(1 << 20), "run").status, 413);
    assert_eq!(admin.value("SELECT count(*) FROM t"), "1");
}

#[test]
fn console_sums_the_commits_of_all_nodes() {
    let first = Server::start(Options::adjudicators(1));
    let second =
        Server::start(Options::default().with(&["--join", &first.node_address().to_string()]));
    let [watcher, writer] =
        [&first, &second].map(|node| Browser::at(node.http_address()).sign_in("admin", ""));
    writer.value("CREATE TABLE t (a int)");
    (0..20).for_each(|_| drop(writer.value("INSERT INTO t VALUES (1)")));
    let shown = || {
        let cluster = watcher.get("/console/api/cluster?seconds=300").json();
        let rates =
            cluster["points"].as_array()?.iter().filter_map(|point| point["writes"].as_f64());
        // Each chart point is a rate per second, and covers two seconds. The total count is
        // therefore twice the sum of the points.
        Some((rates.sum::<f64>() * 2.0).round())
    };
    watcher.value("INSERT INTO t VALUES (2)");
    assert!(poll(LIMIT, || shown().filter(|sum| *sum == 22.0)).is_some(), "{:?}", shown());
}

mod needs_setup {
    #[test]
    fn console_requires_tls_and_applies_hba_rules_for_remote_browsers() {
        tests::setup::as_root(super::sign_in_from_the_network);
    }
}
