//! A sign-in ends at its next request once its role, password, token or access rule is gone.

use serde_json::json;
use tests::wait::poll;
use tests::{Options, Server, command};

use super::{Browser, LIMIT, Response};

/// One request to each route that needs a sign-in.
const ROUTES: [fn(&Browser) -> Response; 7] = [
    |page| page.submit("COMMIT", "run"),
    |page| page.get("/console/api/cluster"),
    |page| page.get("/console/api/views/databases?database=postgres"),
    |page| page.post("settle", json!({ "number": 0, "key": 0 })),
    |page| page.post("signal", json!({ "database": "postgres", "pid": 1, "signal": "cancel" })),
    |page| page.send("DELETE", "/console/api/sql", ""),
    |page| page.post("demo", json!({ "action": "heal" })),
];

fn has_ended(response: &Response) -> bool {
    response.status == 401 && response.json()["has_session_ended"] == true
}

fn set_rules(server: &Server, admin: &Browser, rules: &str) {
    let rules = format!("{rules}\nhostssl all all all scram-sha-256\n");
    std::fs::write(server.data_directory().join("pg_hba.conf"), rules).expect("written");
    assert_eq!(admin.value("SELECT pg_reload_conf()"), "t");
}

#[test]
fn console_sign_in_ends_with_its_password_or_role() {
    const CREATE: &str = "CREATE ROLE ann LOGIN PASSWORD 'secret'";
    let server = Server::start(Options::secure());
    let anonymous = Browser::at(server.http_address());
    let admin = anonymous.sign_in("admin", &server.password());
    admin.value("CREATE TABLE t (a int); GRANT ALL ON t TO PUBLIC; CREATE ROLE staff");
    for (at, change) in [
        "ALTER ROLE ann PASSWORD 'changed'".to_owned(),
        "ALTER ROLE ann PASSWORD NULL".to_owned(),
        "ALTER ROLE ann NOLOGIN".to_owned(),
        "ALTER ROLE ann VALID UNTIL '2001-01-01'".to_owned(),
        "DROP ROLE ann".to_owned(),
        format!("DROP ROLE ann; {CREATE}"),
        "ALTER ROLE ann RENAME TO renamed".to_owned(),
    ]
    .iter()
    .enumerate()
    {
        admin.value(&format!("DROP ROLE IF EXISTS ann; {CREATE}"));
        let [writer, reader] = [(); 2].map(|()| anonymous.sign_in("ann", "secret"));
        writer.value("BEGIN; INSERT INTO t VALUES (1)");
        admin.value(change);
        for response in [writer.submit("COMMIT", "run"), ROUTES[at](&reader)] {
            assert!(has_ended(&response), "{change}: {response:?}");
        }
    }
    assert_eq!(admin.value("SELECT count(*) FROM t"), "0");

    // Changes that leave the login possible keep the transaction, even at the connection limit.
    admin.value(CREATE);
    let ann = anonymous.sign_in("ann", "secret");
    ann.value("BEGIN; SET LOCAL application_name = 'kept'");
    admin.value("GRANT staff TO ann; ALTER ROLE ann CONNECTION LIMIT 1 VALID UNTIL 'infinity'");
    assert_eq!(ann.value("SHOW application_name"), "kept");
    set_rules(&server, &admin, "hostssl all bob all reject");
    assert_eq!(ann.value("SHOW application_name"), "kept");
    set_rules(&server, &admin, "hostssl all +staff all reject");
    assert!(has_ended(&ann.submit("SELECT 1", "run")));

    // A rule for the editor's database counts, although the sign-in has named another.
    admin.value("CREATE DATABASE shop");
    admin.value("CREATE ROLE cy LOGIN PASSWORD 'secret'");
    let cy = anonymous.sign_in("cy", "secret");
    assert_eq!(cy.submit_in("shop", "SELECT 1", "run").error(), "");
    set_rules(&server, &admin, "hostssl shop cy all reject");
    assert!(has_ended(&cy.submit_in("shop", "SELECT 1", "run")));
}

#[test]
fn console_sign_in_ends_with_its_token() {
    let (server, keys) = (Server::start(Options::secure()), tempfile::tempdir().expect("a folder"));
    let folder = keys.path().to_string_lossy();
    let issue = |arguments: &[&str]| {
        let all = [&["token", "--token-dir", &folder], arguments].concat();
        let finished = command::run(&server.data_directory(), &all);
        assert_eq!(finished.code, Some(0), "{finished:?}");
        finished.stdout.trim().to_owned()
    };
    issue(&["--new-key"]);
    let anonymous = Browser::at(server.http_address());
    let admin = anonymous.sign_in("admin", &server.password());
    admin.value("CREATE ROLE ann LOGIN");
    set_rules(&server, &admin, &format!("hostssl all ann all jwt jwks={folder}/jwks.json"));
    let token = issue(&["ann"]);

    let ann = anonymous.sign_in("ann", &token);
    assert_eq!(ann.value("SELECT system_user"), "jwt:ann");
    admin.value("DROP ROLE ann; CREATE ROLE ann LOGIN");
    assert!(has_ended(&ann.submit("SELECT 1", "run")));

    let ann = anonymous.sign_in("ann", &token);
    ann.value("SELECT 1");
    issue(&["--new-key", "--forget-old-keys"]);
    admin.value("SELECT pg_reload_conf()");
    let ended = poll(LIMIT, || Some(ann.submit("SELECT 1", "run")).filter(has_ended));
    assert!(ended.expect("the key is forgotten").error().contains("token"));
}
