//! Opens single-node data directories that were written by release 0.1.0 and by builds between
//! releases.

use tests::command::{self, assert_intact};
use tests::connect::{connect, failure, rows};
use tests::wait::poll;
use tests::{Options, Server, global, golden};

#[tokio::test]
async fn format_3_directory_is_readable_and_writable() {
    let server = golden::open("format-3", Options::default());
    let client = connect(&server).await;
    let one = r#"1|ONE|1.50|2020-02-29 12:00:00+00|{"a": [1]}|{x,y}|high|3"#;
    assert_eq!(rows(&client, "select * from high").await, [one]);
    let insert = "insert into kinds (name) values ('one'), ('two') on conflict do nothing returning name, id > 2";
    assert_eq!(rows(&client, insert).await, ["TWO|t"]);
}

#[tokio::test]
async fn sql_objects_in_a_data_directory_of_format_3_work_before_upgrade_finalization() {
    let server = golden::open("format-3-objects", Options::default());
    works_as_in_the_release(server, &["filler", "objects"]).await;
}

#[tokio::test]
async fn sql_objects_in_a_data_directory_of_format_4_work_after_upgrade_finalization() {
    let server = golden::open("format-4-objects", Options::default());
    finalize(&server);
    works_as_in_the_release(server, &["homes", "filler", "objects"]).await;
}

#[tokio::test]
async fn sql_objects_in_a_data_directory_of_format_5_still_work() {
    let server = golden::open("format-5-objects", Options::default());
    works_as_in_the_release(server, &["homes", "filler", "objects", "objects-5"]).await;
}

/// Legacy roles are those that the first release created.
#[tokio::test]
async fn createrole_can_manage_legacy_roles_without_admin_option() {
    let server = golden::open("format-3-objects", Options::default());
    let client = connect(&server).await;
    rows(&client, "create role manager createrole; create role recent; set role manager").await;
    rows(&client, "alter role clerk connection limit 6; grant staff to recent").await;
    assert_eq!(rows(&client, "select pg_has_role('recent', 'staff', 'member')").await, ["t"]);
    assert_eq!(failure(&client, "alter role recent connection limit 6").await, "42501");
}

/// The script `bodies.sql` has the functions, and the objects that must not affect them.
#[tokio::test]
async fn body_stored_as_text_ignores_the_objects_of_its_caller() {
    const CALL: &str = "select listed(), is_one(2), is_a('b'), all_as_text(2, 'b'),
        current_setting('search_path')";
    const EXPECTED: [&str; 1] = ["OPEN|f|f2|OPENff2|own, pg_catalog, public"];
    let mut server =
        golden::open("format-3-bodies", Options::default().with(&["--log-level=info"]));
    let migrations = |server: &Server| server.log().matches("migrated stored definitions").count();
    let call = async |server: &Server| {
        let caller = connect(server).await;
        let capture = "create temp table doc (z int); create domain pg_temp.text as int;
            set search_path = own, pg_catalog, public";
        rows(&caller, capture).await;
        rows(&caller, CALL).await
    };
    assert_eq!(call(&server).await, EXPECTED);
    poll(global::LIMIT, || (migrations(&server) > 0).then_some(())).expect("three are bound");
    assert_eq!(call(&server).await, EXPECTED);

    finalize(&server);
    server.kill();
    let before = migrations(&server);
    server.restart();
    poll(global::LIMIT, || (migrations(&server) > before).then_some(())).expect("all are bound");
    rows(&connect(&server).await, "alter table app.doc rename body to title").await;
    assert_eq!(call(&server).await, EXPECTED);
}

fn finalize(server: &Server) {
    let finished = command::run(&server.data_directory(), &["cluster", "finalize"]);
    assert_eq!(finished.code, Some(0), "{finished:?}");
}

async fn works_as_in_the_release(mut server: Server, scripts: &[&str]) {
    let checked = &assert_intact(&server)["checked"];
    assert!(checked["storage_bytes"].as_u64() > Some(0), "the archive has an SSTable: {checked}");
    golden::assert_answers(&server, scripts).await;
    finalize(&server);
    server.kill();
    server.restart();
    let later = rows(&connect(&server).await, "select * from shop.later order by 1").await;
    assert_eq!(later, ["1|6", "3|0"]);
    assert_intact(&server);
}
