//! FOR UPDATE and FOR SHARE lock the rows that PostgreSQL locks, and no others.

use tests::connect::{connect, failure, sqlstate};
use tests::{Options, Server};

use super::run;

const PLAIN: &str = "create table t (id int primary key, n int)";
const PARTITIONED: &str = "create table t (id int primary key, n int) partition by range (id);
    create table t1 partition of t for values from (1) to (2);
    create table t2 partition of t default partition by list (id);
    create table t3 partition of t2 default";
const REST: &str = "insert into t values (1, 0), (2, 0), (3, 0);
    create table u (id int primary key); insert into u values (2);
    create view v as select * from t;
    create view hidden with (security_barrier) as select * from v where id > 1;
    create view two as select * from t order by id limit 2;
    create view sums as select sum(n) from t;
    create materialized view m as select * from t";

/// A statement, and the rows of `t` that it locks.
const LOCKED: [(&str, &[i32]); 23] = [
    ("select from t for update", &[1, 2, 3]),
    ("select n from t x where id = 2 for share of x", &[2]),
    ("select n from t for key share", &[]),
    ("select n from t order by id desc limit 1 for update", &[3]),
    ("select n from t order by id offset 1 limit 1 for update", &[1, 2]),
    ("select * from t order by id / 9 fetch first row with ties for update", &[1, 2, 3]),
    ("select n from v where id = 1 for no key update of v", &[1]),
    ("select n from hidden for update", &[2, 3]),
    ("select n from two for update", &[1, 2]),
    ("select n from (select * from t order by id limit 1) s for update of s", &[1]),
    ("select count(*) from (select from t where id > 1 for update) s", &[2, 3]),
    ("select n from (select * from t for key share) s where id > 0 for update", &[1, 2, 3]),
    ("(select n from t order by id limit 1) for update", &[1]),
    ("select from t join u using (id) for update", &[2]),
    ("select from t join u using (id) for update of u", &[]),
    ("select from v, u t for update of t", &[]),
    ("select from u, lateral (select from t where id = u.id limit 1) s for update", &[2]),
    ("select from u where id in (select id from t) for update", &[]),
    ("select from u where exists (select from t where id = u.id for update)", &[2]),
    ("select (select n from t where id = u.id for update) from u", &[2]),
    ("with c as (select * from t) select * from c for update", &[]),
    ("with c as (select * from t where id = 3 for update) select * from c", &[3]),
    ("update u set id = 2 where id in (select id from t where id = 2 for update)", &[2]),
];

const REFUSED: [(&str, &str); 10] = [
    ("select from v for update of t", "42P01"),
    ("select from t for update of public.t", "42601"),
    ("select from sums for update", "0A000"),
    ("select from m for update", "42809"),
    ("select from (select distinct n from t) s for update", "0A000"),
    ("select from (table t union table t) s for update", "0A000"),
    ("select from u left join t using (id) for update", "0A000"),
    ("select from (u join t using (id)) j for update of j", "0A000"),
    ("select from generate_series(1, 2) g for update of g", "0A000"),
    ("with c as (table t) select from c for update of c", "0A000"),
];

#[tokio::test]
async fn select_for_update_or_share_conflicts_only_on_the_rows_that_it_locks() {
    let mut wrong = Vec::new();
    for table in [PLAIN, PARTITIONED] {
        // `locker` keeps losing conflicts, so its reservations would delay each write by a second.
        let server = Server::start(Options::default().with(&["--disable-shortcuts=reservations"]));
        let (locker, writer) = (connect(&server).await, connect(&server).await);
        run(&writer, &format!("{table}; {REST}")).await;
        for (sql, expected) in LOCKED {
            let mut locked = Vec::new();
            for id in 1..=3 {
                // Run an empty transaction first. After a conflict, the server makes the session's
                // next transaction lock the contended row. If that next transaction were the one
                // under test, its lock would block `writer`.
                run(&locker, "select").await;
                run(&locker, &format!("begin; {sql}")).await;
                run(&writer, &format!("update t set n = n + 1 where id = {id}")).await;
                if let Err(error) = locker.batch_execute("commit").await {
                    assert_eq!(sqlstate(&error), "40001");
                    locked.push(id);
                }
            }
            if locked != expected {
                wrong.push(format!("{sql} locks {locked:?} of {table}"));
            }
        }
        for (sql, code) in REFUSED {
            assert_eq!(failure(&locker, sql).await, code, "{sql}");
        }
        run(&locker, "create role reader; grant select on t, v to reader; set role reader").await;
        assert_eq!(failure(&locker, "select from t for update").await, "42501");
        assert_eq!(failure(&locker, "select from v for update").await, "42501");
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
