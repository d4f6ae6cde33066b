//! Tests the functions and views that programs for Aurora DSQL use.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};
use tokio_postgres::types::Type;

#[tokio::test(flavor = "multi_thread")]
async fn jobs_and_sessions_are_reported_as_in_dsql() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(&client, "create table t (a int, b int); insert into t values (1, 1), (2, 1)").await;
    let call = client.prepare_typed("call sys.wait_for_job($1)", &[Type::VARCHAR]).await;
    let call = call.expect("a text id");
    let mut job = String::new();
    for (column, succeeds, shown) in
        [("a", true, "completed|INDEX_BUILD|f"), ("b", false, "failed|INDEX_BUILD|t")]
    {
        job = rows(&client, &format!("create unique index async {column} on t ({column})"))
            .await
            .remove(0);
        let row = client.query_one(&call, &[&job]).await.expect("one row");
        assert_eq!(row.get::<_, bool>("succeeded"), succeeds);
        let query = format!(
            "select status, job_type, details is not null from sys.jobs where job_id = '{job}'"
        );
        assert_eq!(rows(&client, &query).await, [shown]);
    }
    assert_eq!(failure(&client, &format!("select sys.wait_for_job({job})")).await, "23505");
    assert_eq!(failure(&client, "call sys.wait_for_job('7')").await, "42704");
    let named =
        "select object_name, class_id::regclass from sys.jobs where object_id = 'a'::regclass";
    assert_eq!(rows(&client, named).await, ["public.a|pg_class"]);
    let others = "select sys.dsql_major_version(), count(*) from sys.iam_pg_role_mappings";
    assert_eq!(rows(&client, others).await, ["1|0"]);
    let session = "select sys.current_session_id()";
    let own = rows(&client, session).await;
    assert_eq!(rows(&client, session).await, own);
    assert_ne!(rows(&connect(&server).await, session).await, own);
}
