//! Imports from PostgreSQL 16: what is reported first, and the comparison of both sides, and a move in
//! both directions under load.

use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tests::connect::{connect, failure, rows, sqlstate, try_connect};
use tests::postgres::Postgres;
use tests::server::program;
use tests::wait::{poll, poll_async};
use tests::{Options, Server, forming};
use tokio::task::JoinHandle;
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_mins(2);
const PASSWORD: &str = "password-of-the-source";
const READ_ONLY: &str = "25006";
const PAY: &str =
    "WITH paid AS (UPDATE accounts SET balance = balance + 1 WHERE id = 7 RETURNING id)
                   INSERT INTO payments (account) SELECT id FROM paid";
/// Has a row if the fence is closed.
const IS_CLOSED: &str =
    "SELECT 1 FROM pg_proc WHERE proname = 'refuse_writes' AND prosrc ~ 'RAISE'";
/// What an import adds to a database, apart from the fence.
const LEFTOVERS: &str = "SELECT slot_name::text FROM pg_replication_slots
    UNION ALL SELECT pubname::text FROM pg_publication UNION ALL SELECT subname::text FROM pg_subscription
    UNION ALL SELECT nspname::text FROM pg_namespace WHERE nspname = 'quorate_import'
    UNION ALL SELECT relname::text FROM pg_class WHERE relreplident = 'f'";

/// Runs `quorate import` with a pg_dump that records its arguments.
struct Importer {
    arguments: Vec<String>,
    folder: TempDir,
}

impl Importer {
    fn new(source: &Postgres, nodes: &[Server]) -> Importer {
        let folder = TempDir::new().expect("a temporary directory");
        let (wrapper, real) = (folder.path().join("pg_dump"), source.programs.join("pg_dump"));
        let script =
            format!("#!/bin/sh\necho \"$@\" >> \"$0.log\"\nexec '{}' \"$@\"\n", real.display());
        std::fs::write(&wrapper, script).expect("our directory");
        std::fs::set_permissions(&wrapper, PermissionsExt::from_mode(0o700)).expect("our file");
        let hosts: Vec<String> = nodes.iter().map(|node| node.sql_address().to_string()).collect();
        let arguments = vec![
            format!("postgresql://admin:{PASSWORD}@{}/postgres", source.server.sql_address()),
            format!("--url=postgresql://admin@{}/postgres", hosts.join(",")),
            format!("--pg-dump={}", wrapper.display()),
        ];
        Importer { arguments, folder }
    }

    fn spawn(&self, options: &[&str]) -> Child {
        let mut command = Command::new(program());
        command.args(["import", "--json"]).args(&self.arguments).args(options).env_clear();
        if !options.contains(&"--max-pause") {
            command.args(["--max-pause", "1min"]);
        }
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts")
    }

    /// Checks the exit code and that no password was shown, and returns the JSON document.
    fn wait(&self, child: Child, code: i32) -> Value {
        let output = child.wait_with_output().expect("the program ends");
        let printed =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{printed}");
        let log = self.folder.path().join("pg_dump.log");
        let shown = printed.into_owned() + &std::fs::read_to_string(log).unwrap_or_default();
        assert!(!shown.contains(PASSWORD) && !shown.contains("SCRAM-SHA-256$"), "{shown}");
        serde_json::from_slice(&output.stdout).expect("one JSON document")
    }

    fn run(&self, options: &[&str], code: i32) -> Value {
        self.wait(self.spawn(options), code)
    }
}

/// A client that makes payments until its database refuses writes.
struct Payer {
    paid: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl Payer {
    async fn start(server: &Server) -> Payer {
        let (client, paid) = (connect(server).await, Arc::new(AtomicU64::new(0)));
        let count = paid.clone();
        let task = tokio::spawn(async move {
            loop {
                match client.batch_execute(PAY).await {
                    Ok(()) => drop(count.fetch_add(1, Ordering::Relaxed)),
                    Err(error) if sqlstate(&error) == READ_ONLY => return,
                    Err(error) => {
                        assert!(matches!(&*sqlstate(&error), "40001" | "57P03"), "{error:?}")
                    }
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        let has_paid = poll(LIMIT, || (paid.load(Ordering::Relaxed) > 0).then_some(()));
        assert!(has_paid.is_some(), "the database accepts no payment");
        Payer { paid, task }
    }

    /// The number of acknowledged payments.
    async fn refused(self) -> u64 {
        self.task.await.expect("only expected errors");
        self.paid.load(Ordering::Relaxed)
    }
}

async fn shop() -> (Postgres, Client) {
    let source = Postgres::start(&["wal_level=logical", "wal_retrieve_retry_interval=100ms"]);
    let client = connect(&source.server).await;
    client.batch_execute(include_str!("shop.sql")).await.expect("a valid script");
    (source, client)
}

async fn wait_for_row(client: &Client, query: &str) {
    let found = poll_async(LIMIT, || async { rows(client, query).await.pop() }).await;
    assert!(found.is_some(), "no row of: {query}");
}

async fn assert_payments(client: &Client, count: u64) {
    let query = "SELECT sum(balance) FROM accounts UNION ALL SELECT count(*) FROM payments
                 UNION ALL SELECT count(*) FROM history";
    assert_eq!(rows(client, query).await, vec![count.to_string(); 3]);
}

fn assert_equal_tables(report: &Value) {
    let tables = report["tables"].as_array().expect("a list");
    assert_eq!(tables.len(), 4, "{report:#}");
    assert!(tables.iter().all(|table| table["source"] == table["target"]), "{report:#}");
}

/// The severity and object of each finding that is not a warning, sorted.
fn obstacles(report: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let findings = report["findings"].as_array().expect("a list").iter();
    let findings = findings.filter(|finding| finding["severity"] != "warning");
    let mut found: Vec<_> = findings
        .map(|finding| text(&finding["severity"]) + " " + &text(&finding["object"]))
        .collect();
    found.sort();
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn import_moves_a_written_database_and_back_while_nodes_are_killed() {
    let (source, postgres) = shop().await;
    let mut nodes = forming::nodes(3, &Options::adjudicators(1));
    let import = Importer::new(&source, &nodes);
    let payer = Payer::start(&source.server).await;

    // The command is killed once, and the node that it uses is killed during its second run.
    let mut first = import.spawn(&["--replica-identity-full"]);
    wait_for_row(&postgres, "SELECT 1 FROM pg_publication").await;
    first.kill().and_then(|()| first.wait()).expect("our child");
    assert_eq!(failure(&connect(&nodes[1]).await, "DELETE FROM payments").await, READ_ONLY);
    let second = import.spawn(&[]);
    wait_for_row(&postgres, "SELECT 1 FROM pg_replication_slots WHERE active").await;
    nodes[0].kill();
    assert_equal_tables(&import.wait(second, 0));
    nodes[0].restart();
    forming::wait_formed(&nodes[0], 3);
    let quorate = connect(&nodes[2]).await;
    assert_eq!(failure(&quorate, "DELETE FROM payments").await, READ_ONLY);
    for query in [
        "SELECT rolpassword FROM pg_authid WHERE rolname LIKE 'Ann%'",
        "SELECT rolconfig FROM pg_roles WHERE rolname LIKE 'Ann%'",
        "SELECT has_table_privilege('Ann O''Neil', 'accounts', 'SELECT')",
        "SELECT indexdef FROM pg_indexes WHERE schemaname = 'public' ORDER BY indexname",
        "SELECT conname, convalidated FROM pg_constraint WHERE conrelid IN ('rest'::regclass, 'payments'::regclass) ORDER BY 1",
        "TABLE totals",
    ] {
        assert_eq!(rows(&quorate, query).await, rows(&postgres, query).await, "{query}");
    }

    assert_eq!(import.run(&["--cut-over", "--stream-back"], 0)["writer"], "target");
    let mut paid = payer.refused().await;
    assert_payments(&quorate, paid).await;
    assert_eq!(import.run(&["--abort"], 2)["writer"], "target");

    // PostgreSQL has subscribed through the first node. The payer's ids come from the copied sequence.
    nodes[0].kill();
    let is_writable = || async {
        try_connect(&nodes[2]).await.ok()?.batch_execute("COMMENT ON TABLE rest IS 'x'").await.ok()
    };
    assert!(poll_async(LIMIT, is_writable).await.is_some());
    let payer = Payer::start(&nodes[2]).await;
    assert_equal_tables(&import.run(&["--verify"], 0));
    assert_eq!(import.run(&["--retreat"], 0)["writer"], "source");
    paid += payer.refused().await;
    assert_payments(&postgres, paid).await;
    assert_equal_tables(&import.run(&["--verify"], 0));
    postgres.batch_execute(PAY).await.expect("the source is writable, and its sequence is set");
    assert_eq!(import.run(&["--verify"], 1)["ok"], false);

    import.run(&["--abort"], 0);
    for client in [&postgres, &quorate] {
        wait_for_row(client, &format!("SELECT 1 WHERE NOT EXISTS ({LEFTOVERS})")).await;
        assert!(
            rows(client, "SELECT 1 FROM pg_trigger WHERE tgname LIKE 'quorate%'").await.is_empty()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn import_reports_obstacles_first_and_undoes_a_blocked_cut_over() {
    let (source, postgres) = shop().await;
    let nodes = [Server::start(Options::default())];
    let (import, quorate) = (Importer::new(&source, &nodes), connect(&nodes[0]).await);
    let unsupported =
        "CREATE EXTENSION seg; SELECT lo_create(0); CREATE UNLOGGED TABLE cache (a int);
        CREATE TABLE places (at circle[]); INSERT INTO places VALUES (ARRAY[circle '1,2,3']);
        CREATE RULE ignore AS ON DELETE TO history DO INSTEAD NOTHING";
    postgres.batch_execute(unsupported).await.expect("valid statements");
    let expected = [
        "error table public.history",
        "unsupported comment EXTENSION seg",
        "unsupported extension seg",
        "unsupported large objects",
        "unsupported rule public.history ignore",
        "unsupported table public.cache",
        "unsupported table public.places",
    ];
    assert_eq!(obstacles(&import.run(&["--skip-unsupported"], 1)), expected);
    assert_eq!(obstacles(&import.run(&["--replica-identity-full"], 1)), expected[1..]);
    import.run(&["--dry-run", "--skip-unsupported", "--replica-identity-full"], 0);
    assert_eq!(rows(&postgres, LEFTOVERS).await, [""; 0]);
    let created = "SELECT rolname FROM pg_roles WHERE rolname = 'readers'
                   UNION SELECT tablename FROM pg_tables WHERE schemaname IN ('public', 'quorate_import')";
    assert_eq!(rows(&quorate, created).await, [""; 0]);
    import.run(&["--skip-unsupported", "--replica-identity-full"], 0);

    postgres.batch_execute("ALTER TABLE accounts ADD extra int").await.expect("a new column");
    assert!(import.run(&["--cut-over"], 1)["error"].to_string().contains("extra"));
    quorate.batch_execute("ALTER TABLE accounts ADD extra int").await.expect("a new column");

    // PostgreSQL cannot subscribe, which is found before the pause.
    import.run(
        &["--cut-over", "--no-verify", "--stream-back", "--target-conninfo", "dbname=none"],
        1,
    );
    postgres.batch_execute(PAY).await.expect("the source is still writable");

    // There and back, after which the target follows again.
    import.run(&["--cut-over", "--stream-back"], 0);
    quorate.batch_execute(PAY).await.expect("the target is writable");
    assert_eq!(import.run(&["--retreat", "--stream-back"], 0)["stage"], "streaming");

    // An open transaction holds the pause until the command is killed.
    let open = connect(&source.server).await;
    open.batch_execute(&format!("BEGIN; {PAY}")).await.expect("the fence is open");
    let mut killed = import.spawn(&["--cut-over", "--no-verify"]);
    wait_for_row(&postgres, IS_CLOSED).await;
    killed.kill().and_then(|()| killed.wait()).expect("our child");
    assert_eq!(import.run(&["--status"], 0)["stage"], "switching");
    let undone = import.run(&["--cut-over", "--no-verify", "--max-pause", "2s"], 1);
    assert_eq!((&undone["stage"], &undone["writer"]), (&"streaming".into(), &"source".into()));
    postgres.batch_execute("DELETE FROM rest").await.expect("the source is writable again");

    // A transaction that commits during the pause reaches the target. A disabled fence is repaired.
    rows(&postgres, "ALTER TABLE rest DISABLE TRIGGER USER").await;
    let last = import.spawn(&["--cut-over", "--no-verify"]);
    wait_for_row(&postgres, IS_CLOSED).await;
    // As a streamed TRUNCATE … RESTART IDENTITY would.
    rows(&quorate, "SELECT setval(pg_get_serial_sequence('payments', 'id'), 1, false)").await;
    open.batch_execute("COMMIT").await.expect("the fence lets it commit");
    assert_eq!(import.wait(last, 0)["stage"], "detached");
    assert_payments(&quorate, 3).await;
    import.run(&["--retreat"], 2);
    import.run(&["--finish"], 0);
    assert_eq!(rows(&postgres, LEFTOVERS).await, [""; 0]);
    assert_eq!(failure(&postgres, "TRUNCATE history").await, READ_ONLY);
    assert_eq!(failure(&postgres, "DELETE FROM rest").await, READ_ONLY);
    quorate.batch_execute(PAY).await.expect("the target is writable, and its sequence is set");
}

#[tokio::test(flavor = "multi_thread")]
async fn import_refuses_to_lose_tables_to_gain_privileges_or_to_have_two_writers() {
    let source = Postgres::start(&["wal_level=logical"]);
    let nodes = [Server::start(Options::default())];
    let (postgres, quorate) = (connect(&source.server).await, connect(&nodes[0]).await);
    let import = Importer::new(&source, &nodes);
    let schema = "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE old (id int PRIMARY KEY);
        CREATE TABLE notes (note json); CREATE ROLE ops; CREATE ROLE alice IN ROLE ops;
        CREATE FUNCTION unplanned() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$BEGIN
          ASSERT current_user = 'alice' OR current_setting('application_name') <> 'quorate import'; RETURN true; END$$;
        CREATE TABLE owned (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) STORED);
        CREATE INDEX ON owned (id) WHERE unplanned(); INSERT INTO owned VALUES (1);
        ALTER FUNCTION unplanned OWNER TO alice; ALTER TABLE owned OWNER TO alice";
    rows(&postgres, schema).await;
    rows(&quorate, "CREATE ROLE ops SUPERUSER").await;
    assert_eq!(obstacles(&import.run(&["--replica-identity-full"], 1)), ["error role ops"]);
    rows(&quorate, "ALTER ROLE ops RENAME TO operators").await;
    import.run(&["--replica-identity-full"], 0);
    let refused = import.run(&["--cut-over", "--stream-back"], 1);
    assert_eq!(obstacles(&refused), ["unsupported table public.notes"]);

    // One table replaces another, so their number stays the same.
    let create = |name: &str| format!("CREATE TABLE {name} (id int PRIMARY KEY)");
    rows(&quorate, &create("new")).await;
    rows(&postgres, &format!("DROP TABLE old; {}; INSERT INTO new VALUES (1)", create("new")))
        .await;
    import.run(&[], 0);
    assert_eq!(failure(&quorate, "DELETE FROM new").await, READ_ONLY);
    rows(&quorate, "DROP TABLE old").await;

    // A table appears during the pause. A first switch installs the triggers, which needs locks.
    let cut_over = ["--cut-over", "--no-verify"];
    let open = connect(&source.server).await;
    for client in [&postgres, &quorate] {
        rows(client, "ALTER TABLE owned ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY").await;
    }
    let back = ["--cut-over", "--stream-back", "--skip-unsupported", "--trust-table-owners"];
    assert!(obstacles(&import.run(&back[..3], 1)).contains(&"error --stream-back".to_owned()));
    import.run(&back, 0);
    import.run(&["--retreat", "--stream-back", "--no-verify"], 0);
    rows(&quorate, &create("late")).await;
    rows(&open, &format!("BEGIN; INSERT INTO t VALUES (1); {}", create("late"))).await;
    let switch = import.spawn(&["--cut-over", "--no-verify", "--accept", "table public.late"]);
    wait_for_row(&postgres, IS_CLOSED).await;
    rows(&open, "INSERT INTO late VALUES (1); COMMIT").await;
    assert!(import.wait(switch, 1)["error"].to_string().contains("public.late"));
    import.run(&cut_over[1..], 0);
    assert_eq!(rows(&quorate, "TABLE late").await, ["1"]);

    // A cut-over loses its lock, and a second command undoes it.
    rows(&open, "BEGIN; INSERT INTO t VALUES (2)").await;
    let switch = import.spawn(&cut_over);
    wait_for_row(&postgres, IS_CLOSED).await;
    rows(&postgres, "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory'")
        .await;
    import.run(&cut_over[1..], 0);
    rows(&open, "COMMIT").await;
    assert!(import.wait(switch, 1)["error"].to_string().contains("taken over"));
    assert_eq!(failure(&quorate, "DELETE FROM t").await, READ_ONLY);

    // Without its subscription, the import does not copy the rows a second time.
    let name = rows(&quorate, "SELECT subname FROM pg_subscription").await.remove(0);
    rows(&quorate, &format!("DROP SUBSCRIPTION {name}")).await;
    assert!(import.run(&[], 1)["error"].to_string().contains("--abort"));
    import.run(&["--abort"], 0);
    assert_eq!(rows(&postgres, LEFTOVERS).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn switch_refuses_to_leave_new_large_objects_and_unlogged_rows_behind() {
    let source = Postgres::start(&["wal_level=logical"]);
    let nodes = [Server::start(Options::default())];
    let (postgres, quorate) = (connect(&source.server).await, connect(&nodes[0]).await);
    let import = Importer::new(&source, &nodes);
    let refusal = |options: &[&str]| import.run(options, 1)["error"].to_string();
    rows(&postgres, "CREATE TABLE documents (id serial PRIMARY KEY, body oid)").await;
    import.run(&[], 0);

    let (cut_over, store) = (
        ["--cut-over", "--stream-back", "--skip-unsupported"],
        "INSERT INTO documents (body) VALUES (lo_from_bytea(0, 'x'))",
    );
    for client in [&quorate, &postgres] {
        rows(client, "CREATE UNLOGGED TABLE cache (id int PRIMARY KEY)").await;
    }
    rows(&postgres, "INSERT INTO cache VALUES (1)").await;
    assert!(refusal(&cut_over[..2]).contains("unlogged table public.cache of the source"));
    rows(&postgres, store).await;
    assert!(refusal(&cut_over[..2]).contains("large objects of the source"));
    let lost = ["error large objects", "error rows of public.cache"];
    assert_eq!(obstacles(&import.run(&cut_over, 1)), lost);
    let accepted = ["--accept", "large objects", "--accept", "rows of public.cache"];
    import.run(&[&cut_over[..2], &accepted].concat(), 0);
    assert_eq!(rows(&postgres, "SELECT subsynccommit FROM pg_subscription").await, ["on"]);

    rows(&quorate, "INSERT INTO cache VALUES (2)").await;
    assert!(refusal(&["--retreat"]).contains("unlogged table public.cache of the target"));
    rows(&quorate, store).await;
    assert!(refusal(&["--retreat"]).contains("large objects of the target"));
    import.run(&[&["--retreat"], &accepted[..]].concat(), 0);
    assert_eq!(rows(&postgres, "SELECT count(*) FROM documents").await, ["2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn cut_over_refuses_differences_until_they_are_corrected_or_accepted() {
    let source = Postgres::start(&["wal_level=logical", "timezone=Asia/Tokyo"]);
    let nodes = [Server::start(Options::default())];
    let (postgres, quorate) = (connect(&source.server).await, connect(&nodes[0]).await);
    let import = Importer::new(&source, &nodes);
    postgres.batch_execute(include_str!("differences.sql")).await.expect("a valid script");

    // Only what the report lists is skipped, and a function that the copy could not call is an error.
    let listed = [
        "error constraint public.small limited",
        "error function public.outer_check(integer)",
        "error table public.by_codes",
        "error table public.by_vector",
        "error table public.by_word",
        "error table public.doubled",
        "unsupported constraint public.pages pages_doc_key",
        "unsupported constraint public.pages pages_many_key",
        "unsupported constraint public.pages pages_tags_key",
        "unsupported constraint public.pages pages_url_id_key",
    ];
    assert_eq!(obstacles(&import.run(&["--dry-run"], 1)), listed);
    rows(&postgres, "ALTER FUNCTION outer_check SET search_path = public; DROP TABLE doubled")
        .await;
    rows(&postgres, "DROP TABLE by_codes, by_vector, by_word").await;
    rows(&postgres, "ALTER DOMAIN small VALIDATE CONSTRAINT limited").await;
    let failed = import.run(&["--skip-unsupported", "--no-verify"], 1);
    assert!(failed["error"].to_string().contains("links_url_key"), "{failed:#}");
    import.run(&["--no-verify", "--accept", "constraint public.links links_url_key"], 0);
    assert_eq!(
        rows(&quorate, "SELECT convalidated FROM pg_constraint WHERE contype = 'f'").await,
        ["f"]
    );

    let both = "CREATE VIEW named AS SELECT id FROM notes WHERE body IN ('a', 'b')";
    rows(&quorate, both).await;
    let changes = "DROP TABLE events_1; ALTER SEQUENCE ids RENAME TO numbers; GRANT SELECT ON notes TO PUBLIC;
        CREATE UNIQUE INDEX by_body ON notes (body); ALTER ROLE app SET DateStyle = dmy; INSERT INTO notes VALUES (3, 'c')";
    rows(&postgres, &format!("{both}; {changes}")).await;
    let expected = [
        "error index public.by_body",
        "error sequence public.ids",
        "error sequence public.numbers",
        "error setting datestyle of role app",
        "error table public.events_1",
        "error table public.notes",
    ];
    assert_eq!(obstacles(&import.run(&["--cut-over"], 1)), expected);
    let repairs = "DROP TABLE events_1; ALTER SEQUENCE ids RENAME TO numbers; GRANT SELECT ON notes TO PUBLIC;
        ALTER ROLE app SET DateStyle = dmy; SET session_replication_role = replica;
        UPDATE notes SET body = 'other' WHERE id = 2; DELETE FROM notes WHERE id = 1";
    rows(&quorate, repairs).await;
    let report = import.run(&["--verify", "--accept", "index public.by_body"], 1);
    let tables = report["tables"].as_array().expect("a list").iter();
    let different: Vec<_> =
        tables.filter(|table| table["equal"] == false).map(|table| &table["differences"]).collect();
    let expected = serde_json::json!([
        {"key": "(\"id\") = (1)", "extra_on": "source", "columns": []},
        {"key": "(\"id\") = (2)", "extra_on": null, "columns": ["\"body\""]},
    ]);
    assert_eq!(different, [&expected]);
    import.run(&["--recopy", "notes", "--no-verify"], 0);
    import.run(&["--cut-over"], 0);
    assert_eq!(rows(&quorate, "SELECT body FROM notes ORDER BY id").await, ["a", "b", "c"]);
    assert_eq!(rows(&connect(&nodes[0]).await, "SHOW TimeZone").await, ["Asia/Tokyo"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn consent_to_skip_does_not_cover_what_changes_afterwards() {
    let source = Postgres::start(&["wal_level=logical"]);
    let nodes = [Server::start(Options::default())];
    let (postgres, quorate) = (connect(&source.server).await, connect(&nodes[0]).await);
    let mut import = Importer::new(&source, &nodes);
    let refusal = |options: &[&str]| import.run(options, 1)["error"].to_string();
    let schema = "CREATE TABLE shapes (id int PRIMARY KEY, b box); CREATE TABLE areas (b box);
        INSERT INTO shapes VALUES (1, '(1,1),(0,0)'); INSERT INTO areas SELECT b FROM shapes;
        CREATE TABLE mails (id int PRIMARY KEY, address text); CREATE INDEX by_address ON mails (address);
        INSERT INTO mails VALUES (1, repeat('a', 5000)); CREATE SEQUENCE numbers;
        CREATE TABLE t (id serial PRIMARY KEY, mail int REFERENCES mails); INSERT INTO t VALUES (-1);
        ALTER TABLE t ADD CONSTRAINT positive CHECK (id > 0) NOT VALID; CREATE TABLE keyless (a int);
        CREATE TABLE again (id int PRIMARY KEY); INSERT INTO again VALUES (1);
        CREATE ROLE app; ALTER ROLE app SET default_text_search_config = 'public.missing'";
    rows(&postgres, schema).await;
    import.run(&["--skip-unsupported", "--replica-identity-full", "--no-verify"], 0);
    assert!(refusal(&["--recopy", "t"]).contains("NOT VALID"));
    assert_eq!(rows(&quorate, "SELECT id FROM t").await, ["-1"]);

    let changes = "ALTER TABLE shapes ALTER b TYPE text; ALTER TABLE areas RENAME TO regions;
        DROP INDEX by_address; DELETE FROM mails; CREATE UNIQUE INDEX by_address ON mails (lower(address));
        ALTER SEQUENCE numbers OWNED BY mails.id; ALTER TABLE t DISABLE TRIGGER ALL;
        ALTER ROLE app SET default_transaction_read_only = on; ALTER ROLE app SET role = pg_read_all_data;
        ALTER ROLE app SET default_text_search_config = simple";
    rows(&postgres, changes).await;
    rows(&quorate, "CREATE TABLE shapes (id int PRIMARY KEY, b text)").await;
    assert!(refusal(&["--cut-over"]).contains("public.regions"));
    let expected = [
        "error disabled constraints of table public.t",
        "error index public.by_address",
        "error rows of public.shapes",
        "error sequence public.numbers",
        "error setting default_text_search_config of role app",
        "error setting default_transaction_read_only of role app",
        "error setting role of role app",
    ];
    let refused = import.run(&["--cut-over", "--accept", "table public.regions"], 1);
    assert_eq!(obstacles(&refused), expected);

    rows(&postgres, "DROP TABLE again; CREATE TABLE again (id int PRIMARY KEY)").await;
    rows(&postgres, "INSERT INTO again VALUES (2)").await;
    assert!(refusal(&["--no-verify"]).contains("--recopy public.again"));
    import.run(&["--recopy", "shapes", "--recopy", "again", "--no-verify"], 0);
    let copied = "SELECT b FROM shapes UNION ALL SELECT id::text FROM again ORDER BY 1";
    assert_eq!(rows(&quorate, copied).await, ["(1,1),(0,0)", "2"]);

    // The slot is inactive, as if the target were lost, and --abort names another database.
    let name = rows(&quorate, "SELECT subname FROM pg_subscription").await.remove(0);
    rows(&quorate, &format!("ALTER SUBSCRIPTION {name} DISABLE")).await;
    wait_for_row(&postgres, "SELECT 1 FROM pg_replication_slots WHERE NOT active").await;
    import.arguments.push("--database=other".to_owned());
    import.run(&["--abort"], 0);
    assert_eq!(rows(&postgres, "SELECT slot_name FROM pg_replication_slots").await, [""; 0]);
    import.arguments.pop();
    rows(&postgres, "ALTER TABLE keyless RENAME TO renamed").await;
    assert!(import.run(&["--abort"], 0)["findings"].to_string().contains("public.keyless"));
}

#[tokio::test(flavor = "multi_thread")]
async fn import_adds_nothing_to_other_publications_and_streams_for_restricted_owners() {
    let source = Postgres::start(&["wal_level=logical", "wal_retrieve_retry_interval=100ms"]);
    let nodes = [Server::start(Options::default())];
    let (postgres, quorate) = (connect(&source.server).await, connect(&nodes[0]).await);
    let import = Importer::new(&source, &nodes);
    let schema =
        "CREATE ROLE app; CREATE SCHEMA closed; CREATE TABLE closed.audit (id int PRIMARY KEY);
        ALTER TABLE closed.audit OWNER TO app; REVOKE INSERT, DELETE ON closed.audit FROM app;
        INSERT INTO closed.audit VALUES (1), (2); CREATE PUBLICATION others FOR ALL TABLES";
    rows(&postgres, schema).await;
    import.run(&["--no-verify"], 0);
    rows(&postgres, "DELETE FROM closed.audit WHERE id = 1").await;
    for client in [&postgres, &quorate] {
        rows(client, "ALTER DATABASE postgres SET array_nulls = off").await;
    }
    let refused = import.run(&["--cut-over", "--stream-back"], 1);
    assert_eq!(obstacles(&refused), ["error setting array_nulls"]);
    for client in [&postgres, &quorate] {
        rows(client, "ALTER ROLE admin SET array_nulls = on").await;
    }
    import.run(&["--cut-over", "--stream-back"], 0);
    rows(&quorate, "CREATE PUBLICATION others FOR ALL TABLES").await;
    rows(&quorate, "DELETE FROM closed.audit WHERE id = 2; INSERT INTO closed.audit VALUES (3)")
        .await;
    import.run(&["--retreat", "--no-verify"], 0);
    for client in [&postgres, &quorate] {
        let published = "SELECT tablename FROM pg_publication_tables WHERE pubname = 'others'";
        assert_eq!(rows(client, published).await, ["audit"]);
        assert_eq!(rows(client, "TABLE closed.audit").await, ["3"]);
        assert_eq!(
            rows(client, "SELECT has_table_privilege('app', 'closed.audit', 'DELETE')").await,
            ["f"]
        );
    }
}

fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).expect("our child");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_switch_without_the_cluster_reopens_the_source_unless_another_has_cut_over() {
    let source = Postgres::start(&["wal_level=logical"]);
    let mut nodes = [Server::start(Options::default())];
    let (postgres, open) = (connect(&source.server).await, connect(&source.server).await);
    let import = Importer::new(&source, &nodes);
    rows(&postgres, "CREATE TABLE t (id int PRIMARY KEY)").await;
    import.run(&["--no-verify"], 0);
    // A first switch installs the triggers, which an open transaction would block.
    import.run(&["--cut-over", "--stream-back", "--no-verify"], 0);
    import.run(&["--retreat", "--stream-back", "--no-verify"], 0);
    let cut_over = ["--cut-over", "--no-verify"];
    rows(&open, "BEGIN; INSERT INTO t VALUES (1)").await;

    let switch = import.spawn(&cut_over);
    wait_for_row(&postgres, IS_CLOSED).await;
    nodes[0].kill();
    signal(&switch, Signal::INT);
    wait_for_row(&postgres, &format!("SELECT 1 WHERE NOT EXISTS ({IS_CLOSED})")).await;
    rows(&postgres, "INSERT INTO t VALUES (2)").await;
    nodes[0].restart();
    assert_eq!(import.wait(switch, 1)["stage"], "streaming");

    // The command stalls and loses its lock, and a second one cuts over.
    let stalled = import.spawn(&cut_over);
    wait_for_row(&postgres, IS_CLOSED).await;
    signal(&stalled, Signal::STOP);
    rows(&postgres, "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory'")
        .await;
    rows(&open, "COMMIT").await;
    let second = import.spawn(&cut_over).wait_with_output().expect("the program ends");
    nodes[0].kill();
    signal(&stalled, Signal::INT);
    signal(&stalled, Signal::CONT);
    assert!(second.status.success(), "{second:?}");
    assert!(import.wait(stalled, 1)["error"].to_string().contains("taken over"));
    assert_eq!(failure(&postgres, "INSERT INTO t VALUES (3)").await, READ_ONLY);
    nodes[0].restart();
    let quorate = connect(&nodes[0]).await;
    assert_eq!(rows(&quorate, "INSERT INTO t VALUES (3); SELECT count(*) FROM t").await, ["3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn extension_is_imported_at_its_version_with_its_configuration() {
    let script = "CREATE TABLE unit (id serial PRIMARY KEY); INSERT INTO unit VALUES (-1), (-2);";
    let marks =
        "SELECT pg_extension_config_dump('unit', ''), pg_extension_config_dump('unit_id_seq', '')";
    let folder = TempDir::new().expect("a temporary directory");
    std::fs::write(folder.path().join("units.control"), "default_version = 2").expect("writable");
    std::fs::write(folder.path().join("units--1.sql"), [script, marks].concat()).expect("writable");
    let options = Options::default().with(&["--extension-dir", &folder.path().to_string_lossy()]);
    let (source, nodes) = (Postgres::start(&["wal_level=logical"]), [Server::start(options)]);
    // PostgreSQL 16 reads extensions only from its installation, so this one is registered by hand.
    let register = "INSERT INTO pg_extension VALUES
          (99999, 'units', 10, 2200, false, '1', '{unit,unit_id_seq}'::regclass[]::oid[], ARRAY['', '']);
        ALTER EXTENSION units ADD TABLE unit; ALTER EXTENSION units ADD SEQUENCE unit_id_seq;
        DELETE FROM unit WHERE id = -2; INSERT INTO unit DEFAULT VALUES";
    rows(&connect(&source.server).await, &[script, register].concat()).await;
    let import = Importer::new(&source, &nodes);
    // The rows of another member would be lost.
    let postgres = connect(&source.server).await;
    rows(&postgres, "CREATE TABLE queue AS SELECT 1 AS id; ALTER EXTENSION units ADD TABLE queue")
        .await;
    assert!(import.run(&[], 1).to_string().contains("is not a configuration table"));
    rows(&postgres, "TRUNCATE queue").await;
    import.run(&[], 0);
    rows(&postgres, "INSERT INTO queue VALUES (2)").await;
    assert!(import.run(&["--cut-over"], 1).to_string().contains("rows of extension table"));
    rows(&postgres, "TRUNCATE queue").await;
    import.run(&["--cut-over"], 0);
    let query = "INSERT INTO unit DEFAULT VALUES; SELECT id FROM unit ORDER BY id";
    assert_eq!(rows(&connect(&nodes[0]).await, query).await, ["-1", "1", "2"]);
}
