//! Tests that database objects created through one node can be used through the other nodes.

use tests::Server;
use tests::connect::{connect, failure, rows};

use super::{run, value};

const SCHEMA: &str = "
    create extension hstore; create extension ltree; create extension fuzzystrmatch;
    create collation numbers (provider = icu, locale = 'en-u-kn');
    create type mood as enum ('sad', 'glad');
    create table item (id int primary key, name text collate numbers, tags hstore, path ltree,
        during int4range, m mood default 'glad', at timestamptz default '2024-03-04 00:00');
    create table part (weight int check (weight > 0)) inherits (item);
    create index on part using gin (tags); create index on part using gist (path);
    create index on part using gist (during); create index on part using brin (id);
    create unique index on part (soundex(name), weight);
    create view glad as select id, name from item where m = 'glad'";

pub(super) async fn assert_schema_objects_defined_on_one_node_work_on_every_node(
    servers: &[Server],
) {
    let clients = futures::future::join_all(servers.iter().map(connect)).await;
    for turn in 0..3 {
        let [definer, writer, reader] = [0, 1, 2].map(|offset| &clients[(turn + offset) % 3]);
        run(definer, SCHEMA).await;
        run(writer, "set timezone = 'Asia/Tokyo'; insert into item values (1, 'a10')").await;
        let insert = "insert into part (id, name, tags, path, during, weight) values";
        run(writer, &format!("{insert} (2, 'a9', 'k=>v', 'top.leaf', '[1,5)', 1)")).await;
        assert_eq!(
            failure(reader, &format!("{insert} (3, 'a8', '', 'x', '[1,2)', 1)")).await,
            "23505"
        );
        run(
            definer,
            "alter type mood rename value 'glad' to 'happy'; alter table item rename name to title",
        )
        .await;

        assert_eq!(rows(reader, "select name from glad order by name").await, ["a9", "a10"]);
        assert_eq!(
            value(reader, "select distinct m, at = '2024-03-04 00:00+00' from item").await,
            "happy|t"
        );
        run(reader, "set enable_seqscan = off").await;
        for condition in ["tags @> 'k=>v'", "path <@ 'top'", "during @> 4", "id between 2 and 3"] {
            let query = format!("select title from item where {condition}");
            assert_eq!(value(reader, &query).await, "a9", "{condition}");
        }

        let token =
            value(reader, "select format('ctid = %L and xmin = %L', ctid, xmin) from part").await;
        let update = format!("update item set title = 'b' where {token} returning id");
        assert_eq!(value(writer, &update).await, "2");
        assert!(rows(definer, &update).await.is_empty(), "xmin has changed");

        assert_eq!(failure(reader, "drop extension hstore").await, "2BP01");
        run(
            writer,
            "reset timezone; drop table item cascade; drop type mood; drop collation numbers",
        )
        .await;
        run(reader, "drop extension hstore, ltree, fuzzystrmatch").await;
    }
}
