//! Tests that a restore to any instant during the commit of a large transaction contains either the
//! whole transaction or none of it.

use tests::Server;
use tests::command::assert_intact;
use tests::connect::{connect, rows};

use crate::store::{Store, options};
use crate::{archived, sql};

/// Checks: D2
#[tokio::test(flavor = "multi_thread")]
async fn restore_to_the_middle_of_a_large_commit_is_atomic() {
    let store = Store::directory();
    let source = Server::start(store.options().with(&["--transaction-memory", "48KiB"]));
    let load = "create table t (id int primary key, round int, pad text);
                insert into t select g, 0, repeat('x', case g % 50 when 0 then 9000 else 4000 end)
                from generate_series(1, 1000) g";
    sql(&source, load).await;
    archived(&source).await;
    let (writer, reader) = (connect(&source).await, connect(&source).await);
    let watching = async {
        let mut last_old = None;
        loop {
            let seen = rows(&reader, "select clock_timestamp(), round from t where id = 1")
                .await
                .remove(0);
            let (time, round) = seen.split_once('|').expect("two columns");
            match round {
                "0" => last_old = Some(time.to_owned()),
                _ => return (last_old, time.to_owned()),
            }
        }
    };
    let (_, (last_old, first_new)) =
        tokio::join!(rows(&writer, "update t set round = 1"), watching);
    archived(&source).await;
    // Restore to two times during the large update. `last_old` is the time of the last read that
    // did not see the update. At that time only its staged rows exist, and perhaps its commit
    // decision. `first_new` is the time of the first read that saw the update. At that time its
    // staged rows have not yet been converted into ordinary rows.
    for (time, expected) in
        [(last_old, &["1000|0", "1000|1000"][..]), (Some(first_new), &["1000|1000"])]
    {
        let time = time.expect("the update takes longer than a read");
        let restored = store.fork(&["restore", "--to", &time], options());
        let found = sql(&restored, "select count(*), sum(round) from t").await.remove(0);
        assert!(expected.contains(&&found[..]), "{found} at {time}");
        assert_eq!(
            sql(&restored, "update t set round = 7 where id = 1000 returning round").await,
            ["7"]
        );
        assert_intact(&restored);
    }
}
