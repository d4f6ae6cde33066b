//! Tests virtual generated columns, which are computed when they are read. PostgreSQL has them
//! since version 18.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

#[tokio::test]
async fn virtual_columns_are_computed_on_every_read_path() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client
        .batch_execute(
            "create table v (id int primary key, a int, b int generated always as (a * 2) virtual,
                 c text generated always as ('<' || coalesce(a::text, '') || '>'));
             insert into v (id, a) values (1, 10), (2, null)",
        )
        .await
        .expect("a table");
    for (sql, expected) in [
        ("select * from v order by id", &["1|10|20|<10>", "2|||<>"][..]),
        ("insert into v values (3, 5, default, default) returning b, v", &["10|(3,5,10,<5>)"]),
        ("select id from v where b = 20", &["1"]),
        ("select c, count(*) from v group by c order by c", &["<10>|1", "<5>|1", "<>|1"]),
        // In a NULL-extended row of an outer join, the virtual column must be NULL. Evaluating its
        // expression on that row would give a non-NULL value.
        (
            "select l, v.c from (values (1), (9)) l left join v on v.id = l.column1",
            &["(1)|<10>", "(9)|"],
        ),
        ("update v set a = b + 1 where c = '<10>' returning a, b", &["21|42"]),
        (
            "insert into v (id, a) values (1, 7) on conflict (id)
                 do update set a = v.b + excluded.b returning a, b",
            &["56|112"],
        ),
        ("delete from v where b = 10 returning c", &["<5>"]),
        ("select attname from pg_attribute where attgenerated = 'v' order by 1", &["b", "c"]),
    ] {
        assert_eq!(rows(&client, sql).await, expected, "{sql}");
    }
    client
        .batch_execute(
            "alter table v add d int generated always as (a + 1) virtual;
             alter table v add check (d < 100)",
        )
        .await
        .expect("virtual columns need no rewrite");
    assert_eq!(rows(&client, "select d from v order by id").await, ["57", ""]);
    for (sql, code) in [
        ("insert into v (id, a) values (4, 99)", "23514"),
        ("insert into v (id, b) values (4, 1)", "428C9"),
        ("update v set b = 1", "428C9"),
        ("create index on v (b)", "0A000"),
        ("alter table v add unique (d)", "0A000"),
        ("alter table v alter d set not null", "0A000"),
        ("alter table v drop column a", "2BP01"),
        ("create table w (a int generated always as (1) virtual primary key)", "0A000"),
    ] {
        assert_eq!(failure(&client, sql).await, code, "{sql}");
    }
}
