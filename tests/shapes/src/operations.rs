//! Work whose batches the server forms itself. It runs on a table of its own, which is empty at the end.

use std::cell::Cell;
use std::time::Duration;

use tests::Server;
use tokio_postgres::Client;

use crate::finding::{Finding, Kind, Outcome, expect_answer};
use crate::nodes::{Nodes, connect, numbers};
use crate::shape::{Shape, Size};
use crate::table::Table;
use crate::writes::{batches, load};

/// The rows of one update beside online DDL.
const UPDATED_ROWS: u64 = 20;
const PAUSE: Duration = Duration::from_millis(20);
/// An upper bound on the size of a row without its body, and on that of an empty table.
const SHORT_ROW_BYTES: u64 = 200;
const EMPTY_TABLE_BYTES: u64 = 64 << 10;

#[derive(Clone, Copy)]
pub enum Operation {
    Load,
    OnlineDdl(&'static str),
    Sorts,
    Joins,
    Triggers,
    Cascade,
    VacuumFull,
    PausedStandby,
}

/// The steps in their order, with their names.
pub const OPERATIONS: [(&str, Operation); 9] = [
    ("load for the operations", Operation::Load),
    ("online index build", Operation::OnlineDdl("create index concurrently on operated (v)")),
    ("rewrite", Operation::OnlineDdl("alter table operated alter v type bigint")),
    ("ANALYZE and sorts", Operation::Sorts),
    ("joins", Operation::Joins),
    ("triggers", Operation::Triggers),
    ("cascade", Operation::Cascade),
    ("VACUUM FULL", Operation::VacuumFull),
    ("paused standby", Operation::PausedStandby),
];

const NARROW_TRIGGER: &str = "
    create function set_counter() returns trigger language plpgsql as $$ begin new.v = old.v + 1; return new; end $$;
    create trigger narrow before update on operated for each row execute function set_counter()";
const TRIGGERS: &str = "
    create function compare_rows() returns trigger language plpgsql
        as $$ begin assert new.v = old.v + 1 and new.body = old.body; return null; end $$;
    create function count_rows() returns trigger language plpgsql
        as $$ begin assert (select count(body) from changed) = (select count(*) from operated); return null; end $$;
    create trigger each_row after update on operated for each row execute function compare_rows();
    create trigger all_rows after update on operated referencing new table as changed execute function count_rows()";
const OWNER: &str = "
    create table owner (id int primary key); insert into owner values (1);
    alter table operated add owner int default 1 references owner on update cascade on delete cascade";

pub struct Operations {
    client: Client,
    shape: Shape,
    rows: u64,
    table: Table,
}

impl Operations {
    pub fn new(client: Client, shape: Shape, size: Size) -> Operations {
        let rows = size.of(shape.rows());
        Operations { client, shape, rows, table: Table::new("operated", shape, rows) }
    }

    /// Runs an operation, and compares the table with its model.
    pub async fn run(&mut self, operation: Operation, nodes: &mut Nodes) -> Outcome {
        match operation {
            Operation::Load => self.reload().await?,
            Operation::OnlineDdl(sql) => {
                self.beside_updates(&nodes.connect("admin").await?, sql).await?
            }
            Operation::Sorts => self.sort().await?,
            Operation::Joins => self.join().await?,
            Operation::Triggers => {
                self.client.batch_execute(NARROW_TRIGGER).await?;
                self.table.update(&self.client, None).await?;
                self.client.batch_execute(TRIGGERS).await?;
                self.table.update(&self.client, None).await?;
                self.client
                    .batch_execute("drop function set_counter, compare_rows, count_rows cascade")
                    .await?;
            }
            Operation::Cascade => {
                for sql in [OWNER, "update owner set id = 2", "delete from owner"] {
                    self.client.batch_execute(sql).await?;
                }
                let left = numbers(&self.client, "select count(*) from operated").await?;
                expect_answer("rows after the cascade", &left, &[0])?;
                self.reload().await?;
            }
            Operation::VacuumFull => self.vacuum().await?,
            Operation::PausedStandby => self.purge_without(nodes.standby()).await?,
        }
        self.table.questions().ask(&self.client).await
    }

    async fn reload(&mut self) -> Outcome {
        self.client.batch_execute("drop table if exists operated").await?;
        self.table = Table::new("operated", self.shape, self.rows);
        let definition = self.table.definition();
        load(&self.client, self.shape, &mut self.table, &definition, self.rows).await
    }

    /// Runs `sql` in the session `other`, and meanwhile updates the counters of all rows in turn.
    async fn beside_updates(&mut self, other: &Client, sql: &str) -> Outcome {
        let is_done = Cell::new(false);
        let change = async {
            other.batch_execute(sql).await?;
            is_done.set(true);
            Outcome::Ok(())
        };
        let update = async {
            let mut first = 0;
            while !is_done.get() {
                let end = self.rows.min(first + UPDATED_ROWS);
                self.table.update(&self.client, Some(first..end)).await?;
                first = end % self.rows;
                tokio::time::sleep(PAUSE).await;
            }
            Outcome::Ok(())
        };
        tokio::try_join!(change, update).map(drop)
    }

    async fn sort(&self) -> Outcome {
        self.client.batch_execute("analyze operated").await?;
        for (order, limit) in [("n desc", 1), ("-n", self.rows), ("v", self.rows)] {
            let top = format!("select body from operated order by {order} limit {limit}");
            let sql = format!("select count(length(body)) from ({top}) top");
            expect_answer(&sql, &numbers(&self.client, &sql).await?, &[limit as i64])?;
        }
        Ok(())
    }

    async fn join(&self) -> Outcome {
        let methods = ["nestloop", "hashjoin", "mergejoin"];
        for method in methods {
            let settings =
                methods.map(|one| format!("set local enable_{one} = {};", one == method)).concat();
            self.client.batch_execute(&format!("begin; {settings}")).await?;
            let sql = "select count(length(b.body) + a.v) from operated a left join operated b on b.id = a.id";
            expect_answer(method, &numbers(&self.client, sql).await?, &[self.rows as i64])?;
            self.client.batch_execute("commit").await?;
        }
        Ok(())
    }

    async fn vacuum(&mut self) -> Outcome {
        self.client.batch_execute(&self.table.removal_of_bodies()).await?;
        self.client.batch_execute("vacuum full operated").await?;
        let bytes = numbers(&self.client, "select pg_table_size('operated')").await?[0] as u64;
        if bytes > self.rows * SHORT_ROW_BYTES + EMPTY_TABLE_BYTES {
            return Err(Finding::new(
                Kind::Space,
                format!("{bytes} bytes remain of a dropped column"),
            ));
        }
        Ok(())
    }

    /// Deletes all rows in small commits while the standby is stopped. It then applies many at once.
    async fn purge_without(&mut self, standby: &mut Server) -> Outcome {
        self.reload().await?;
        self.wait_for(standby).await?;
        standby.stop();
        for numbers in batches(0..self.rows, self.shape.rows_per_commit()) {
            self.table.delete(&self.client, numbers).await?;
        }
        standby.restart();
        self.wait_for(standby).await
    }

    /// Waits until the standby has all commits so far, and compares its table with the model.
    async fn wait_for(&self, standby: &Server) -> Outcome {
        let count = "select count(*) from pg_class where relname like 'standby_mark%'";
        let marks = numbers(&self.client, count).await?[0];
        self.client.batch_execute(&format!("create table standby_mark{marks} ()")).await?;
        let reader = connect(standby, "admin").await?;
        while numbers(&reader, count).await?[0] <= marks {
            tokio::time::sleep(10 * PAUSE).await;
        }
        self.table.questions().ask(&reader).await
    }
}
