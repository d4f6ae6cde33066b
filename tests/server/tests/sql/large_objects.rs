//! Tests large objects. The expected results in the tables are those of PostgreSQL 16.

use tests::connect::{config, connect, connect_as, failure, rows};
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

/// Reads and writes, by OID and through descriptors.
#[rustfmt::skip]
const CONTENTS: &[Case] = &[
    ("select lo_from_bytea(7001, repeat('abc', 2000)::bytea)", "7001"),
    ("select lo_create(7001)", "ERROR 23505"),
    ("select lo_put(7001, 2046, 'WXYZ')", ""),
    ("select encode(lo_get(7001, 2044, 8), 'escape'), length(lo_get(7001)), length(lo_get(7001, 9000, 5))", "bcWXYZbc|6000|0"),
    ("select pageno, length(data) from pg_largeobject where loid = 7001 order by 1", "0|2048 ; 1|2048 ; 2|1904"),
    ("begin", ""),
    ("select lo_open(7001, 262144), lo_open(7001, 131072)", "0|1"),
    ("select lo_lseek(1, 10000, 0), lowrite(1, 'end'), lo_tell(1)", "10000|3|10003"),
    ("select lo_lseek(0, 0, 2), lo_lseek64(1, -5, 2), loread(1, 100)", "6000|9998|\\x0000656e64"),
    ("savepoint kept", ""),
    ("select lo_truncate(1, 3), lo_truncate(1, 5)", "0|0"),
    ("select lo_get(7001)", "\\x6162630000"),
    ("select lowrite(0, 'x')", "ERROR 55000"),
    ("rollback to kept", ""),
    ("select lo_close(0), lo_open(7001, 262144), length(loread(0, 20000))", "0|0|10003"),
    ("commit", ""),
    ("select loread(0, 1)", "ERROR 42704"),
    ("select md5(lo_get(7001))", "826e195a49c84b994d4408ba86fc567b"),
    ("begin", ""),
    ("select lo_unlink(7001), lo_creat(-1) > 0", "1|t"),
    ("rollback", ""),
    ("select oid from pg_largeobject_metadata", "7001"),
    ("begin read only", ""),
    ("select lo_creat(-1)", "ERROR 25006"),
    ("rollback", ""),
    ("select lo_open(7001, 0)", "ERROR 22023"),
    ("select lo_unlink(oid) from pg_largeobject_metadata", "1"),
    ("select lo_get(7001)", "ERROR 42704"),
    ("select count(*) from pg_largeobject", "0"),
];

#[tokio::test(flavor = "multi_thread")]
async fn large_object_contents_match_postgresql() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, CONTENTS).await;
}

/// Ownership, privileges and comments.
#[rustfmt::skip]
const PRIVILEGES: &[Case] = &[
    ("create role lo_owner", ""),
    ("create role lo_reader", ""),
    ("select lo_from_bytea(7001, 'secret'), lo_create(7002)", "7001|7002"),
    ("alter large object 7001 owner to lo_owner", ""),
    ("comment on large object 7001 is 'a file'", ""),
    ("select obj_description(7001, 'pg_largeobject'), (select description from pg_description where classoid = 2613)", "a file|a file"),
    ("set role lo_reader", ""),
    ("select lo_get(7001)", "ERROR 42501"),
    ("select count(*) from pg_largeobject", "ERROR 42501"),
    ("reset role", ""),
    ("grant select on large object 7001, 7002 to lo_reader", ""),
    ("grant insert on large object 7001 to lo_reader", "ERROR 0LP01"),
    ("select oid, lomowner::regrole, lomacl from pg_largeobject_metadata where oid = 7001", "7001|lo_owner|{lo_owner=rw/lo_owner,lo_reader=r/lo_owner}"),
    ("set role lo_reader", ""),
    ("select lo_get(7001)", "\\x736563726574"),
    ("select lo_put(7001, 0, 'x')", "ERROR 42501"),
    ("select lo_unlink(7001)", "ERROR 42501"),
    ("comment on large object 7001 is 'mine'", "ERROR 42501"),
    ("reset role", ""),
    ("drop role lo_owner", "ERROR 2BP01"),
    ("drop role lo_reader", "ERROR 2BP01"),
    ("reassign owned by lo_owner to lo_reader", ""),
    ("drop owned by lo_reader", ""),
    ("drop role lo_owner, lo_reader", ""),
    ("select oid, lomacl from pg_largeobject_metadata", "7002|{admin=rw/admin}"),
    ("select count(*) from pg_description where classoid = 2613", "0"),
];

#[tokio::test(flavor = "multi_thread")]
async fn large_object_privileges_match_postgresql() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, PRIVILEGES).await;
    old_snapshots_follow_present_privileges(&server).await;
}

async fn old_snapshots_follow_present_privileges(server: &Server) {
    let (admin, clerk) = (connect(server).await, connect(server).await);
    let objects =
        "create role clerk; select lo_from_bytea(oid, 'a') from generate_series(7101, 7106) oid;
        grant all on large object 7101, 7105, 7106 to clerk; alter large object 7102 owner to clerk";
    rows(&admin, objects).await;
    rows(&clerk, "set role clerk").await;
    let open = connect(server).await;
    rows(
        &open,
        "set role clerk; commit; begin isolation level repeatable read; select lo_get(7101)",
    )
    .await;
    let snapshot = rows(&open, "select pg_export_snapshot(); savepoint s").await.remove(0);
    let then = rows(&admin, "select now()").await.remove(0);
    let changes = "revoke all on large object 7101 from clerk; alter large object 7102 owner to admin;
        grant select on large object 7103 to clerk; select lo_put(7106, 0, 'b'), lo_unlink(7104), lo_unlink(7105)";
    rows(&admin, changes).await;
    // The privileges on a new object do not apply to an earlier one with the same OID.
    rows(&clerk, "select lo_create(7104)").await;

    let reads = ["select lo_get(7101)", "select lo_open(7102, 262144)", "select lo_get(7104)"];
    let writes = [
        "select lo_put(7101, 0, 'c')",
        "select lo_unlink(7102)",
        "alter large object 7102 owner to clerk",
    ];
    for sql in reads.iter().chain(&writes) {
        assert_eq!(failure(&open, sql).await, "42501", "{sql}");
        rows(&open, "rollback to s").await;
    }
    let past = format!("begin as of system time '{then}'");
    let imported =
        format!("begin isolation level repeatable read; set transaction snapshot '{snapshot}'");
    for begin in [&past, &imported] {
        let deleted = (*begin == past).then_some("select lo_get(7105)");
        for sql in reads.into_iter().chain(["select lo_get(7103)"]).chain(deleted) {
            rows(&clerk, begin).await;
            assert_eq!(rows(&clerk, "select lo_get(7106)").await, [r"\x61"]);
            assert_eq!(failure(&clerk, sql).await, "42501", "{begin}; {sql}");
            rows(&clerk, "rollback").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_objects_belong_to_a_database_and_are_copied_from_its_template() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let open = async |name: &str| {
        connect_as(&server, config(&server).dbname(name)).await.expect("the database exists")
    };
    rows(&client, "create database source").await;
    rows(&open("source").await, "select lo_from_bytea(7001, 'ab')").await;
    assert_eq!(failure(&client, "select lo_get(7001)").await, "42704");
    rows(&client, "create database target template source").await;
    rows(&client, "drop database source").await;
    assert_eq!(rows(&open("target").await, "select lo_get(7001)").await, [r"\x6162"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_object_functions_refuse_server_files() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    assert_eq!(failure(&client, "select lo_import('input.bin')").await, "0A000");
    assert_eq!(failure(&client, "select lo_export(1, 'output.bin')").await, "0A000");
}
