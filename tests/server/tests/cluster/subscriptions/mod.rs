//! Subscriptions. The tests in this file need no publisher.

mod needs_setup;

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

#[tokio::test(flavor = "multi_thread")]
async fn subscription_statements_check_options_privileges_and_dependencies() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let create = |rest: &str| format!("CREATE SUBSCRIPTION s CONNECTION {rest}");
    for (rest, expected) in [
        ("'user' PUBLICATION p WITH (connect = false)", "42601"),
        ("'sslkey=k' PUBLICATION p WITH (connect = false)", "0A000"),
        ("'user=u' PUBLICATION p WITH (connect = false, two_phase)", "0A000"),
        ("'user=u' PUBLICATION p WITH (connect = false, enabled)", "42601"),
        ("'user=u' PUBLICATION p WITH (connect = false, colour)", "42601"),
        ("'user=u' PUBLICATION p WITH (connect = false, slot_name = 'A b')", "42602"),
        ("'user=u' PUBLICATION p, p WITH (connect = false)", "42710"),
    ] {
        assert_eq!(failure(&client, &create(rest)).await, expected, "{rest}");
    }
    let offline = create("'user=u' PUBLICATION p WITH (connect = false)");
    rows(&client, "CREATE ROLE ann; SET ROLE ann").await;
    assert_eq!(failure(&client, &offline).await, "42501");
    let grants = "RESET ROLE; GRANT pg_create_subscription TO ann;
                  GRANT CREATE ON DATABASE postgres TO ann; SET ROLE ann";
    rows(&client, grants).await;
    assert_eq!(failure(&client, &offline).await, "2F003");
    rows(&client, &offline.replace("user=u", "user=u password=p")).await;
    for (statement, expected) in [
        ("ALTER SUBSCRIPTION s SET (password_required = false)", "42501"),
        ("ALTER SUBSCRIPTION s REFRESH PUBLICATION", "55000"),
        ("ALTER SUBSCRIPTION s DROP PUBLICATION p WITH (refresh = false)", "42P17"),
        ("ALTER SUBSCRIPTION s SKIP (lsn = 'x')", "22P02"),
        ("ALTER SUBSCRIPTION other ENABLE", "42704"),
    ] {
        assert_eq!(failure(&client, statement).await, expected, "{statement}");
    }
    let changes = "ALTER SUBSCRIPTION s ADD PUBLICATION q WITH (refresh = false);
        ALTER SUBSCRIPTION s SET (binary, slot_name = NONE); ALTER SUBSCRIPTION s RENAME TO t;
        COMMENT ON SUBSCRIPTION t IS 'orders'; RESET ROLE";
    rows(&client, changes).await;
    let query = "SELECT subname, subowner::regrole, subbinary, subslotname, subpublications,
                 obj_description(oid, 'pg_subscription') FROM pg_subscription";
    assert_eq!(rows(&client, query).await, ["t|ann|t||{p,q}|orders"]);
    assert_eq!(rows(&client, "SELECT state FROM sys.subscriptions").await, ["disabled"]);
    // pg_dump would write the grants on the columns unless they are initial privileges.
    let dumped = "SELECT attname FROM pg_attribute WHERE attacl IS NOT NULL
        AND (attrelid, attnum, attacl::text) NOT IN (SELECT objoid, objsubid, initprivs::text FROM pg_init_privs)";
    assert_eq!(rows(&client, dumped).await, [""; 0]);
    rows(&client, "REVOKE CREATE ON DATABASE postgres FROM ann").await;
    assert_eq!(failure(&client, "DROP ROLE ann").await, "2BP01");
    rows(&client, "DROP SUBSCRIPTION t; DROP SUBSCRIPTION IF EXISTS t; DROP ROLE ann").await;
}
