//! A web shop, with the statements that an ORM would send one by one.
//!
//! A checkout has twelve statements. It uses a unique index, row locks, a savepoint, an identity
//! column and three foreign keys, each of which can cost a round trip between regions. The client
//! computes a product's new sales from the value that it has locked, so a lost update breaks the
//! invariant. The read is a join that lists a customer's last orders.

use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::{Client, Error, Statement};

use crate::checks::Tally;
use crate::error::{BenchError, while_doing};
use crate::keys::KeyChooser;
use crate::options::BenchOptions;
use crate::workload::{AttemptError, Plan, at_commit, before_commit};

pub(crate) const TABLES: &[&str] =
    &["bench_order_lines", "bench_orders", "bench_products", "bench_customers"];

pub(crate) const DEFINITIONS: &[&str] = &[
    "create table bench_customers (id bigint primary key, email text not null unique, \
     spent bigint not null default 0)",
    "create table bench_products (id bigint primary key, price bigint not null, \
     sold bigint not null default 0)",
    "create table bench_orders (id bigint generated always as identity primary key, \
     customer bigint not null references bench_customers, total bigint not null, \
     created_at timestamptz not null default now())",
    "create index bench_orders_customer on bench_orders (customer, created_at)",
    "create table bench_order_lines (order_id bigint references bench_orders, \
     product bigint references bench_products, price bigint not null, \
     primary key (order_id, product))",
];

pub(crate) const STATEMENTS: &[&str] = &[
    "select id from bench_customers where email = $1",
    "select id, price, sold from bench_products where id in ($1, $2) order by id for update",
    "insert into bench_orders (customer, total) values ($1, $2) returning id",
    "insert into bench_order_lines (order_id, product, price) values ($1, $2, $3)",
    "update bench_products set sold = $2 where id = $1",
    "update bench_customers set spent = spent + $2 where id = $1",
    "select o.id, o.total, l.product, l.price from (select id, total from bench_orders \
     where customer = $1 order by created_at desc limit 10) o \
     join bench_order_lines l on l.order_id = o.id",
];

pub(crate) const TALLIES: &[Tally] = &[Tally {
    name: "the number of orders",
    query: "select count(*) from bench_orders",
    operations: &["checkout"],
    step: 1,
}];

pub(crate) const INVARIANTS: &str = "select case when found <> ordered \
     then name || ' add up to ' || found || ', but the orders to ' || ordered end \
     from (select coalesce(sum(total), 0) as ordered from bench_orders) orders, \
     (select 'the order lines' as name, coalesce(sum(price), 0) as found from bench_order_lines \
     union all select 'the sales of products', coalesce(sum(price * sold), 0) from bench_products \
     union all select 'the payments of customers', coalesce(sum(spent), 0) from bench_customers) sums";

#[derive(Clone, Debug)]
pub(crate) struct App {
    /// The number of customers, and also of products.
    pub(crate) keys: u64,
    read_percent: u8,
    products: KeyChooser,
}

impl App {
    pub(crate) fn new(options: &BenchOptions) -> Self {
        let products = KeyChooser::new(options.distribution, options.keys, options.theta);
        Self { keys: options.keys, read_percent: options.read_percent, products }
    }

    pub(crate) async fn require_loaded(&self, client: &Client) -> Result<(), BenchError> {
        let row = client.query_one("select count(*) from bench_products", &[]).await;
        let loaded: i64 = row.map_err(while_doing("reading the scale"))?.get(0);
        if loaded < self.keys.cast_signed() {
            return Err(BenchError::NotInitialized(format!(
                "found {loaded} products, expected {0}; pass --keys {loaded}, or reload with: \
                 quorate bench app init --keys {0}",
                self.keys
            )));
        }
        Ok(())
    }

    pub(crate) fn plan(&self, random: &mut StdRng) -> Plan {
        let customer = random.random_range(0..self.keys).cast_signed();
        if random.random_range(0..100) < self.read_percent {
            return Plan::ListOrders { customer };
        }
        let (first, second) = self.products.choose_pair(random);
        Plan::Checkout { customer, products: [first.cast_signed(), second.cast_signed()] }
    }
}

/// The INSERTs for the customers and the products `from..to`.
pub(crate) fn insert(from: u64, to: u64) -> String {
    let ids = format!("generate_series({from}, {to} - 1) id");
    format!(
        "insert into bench_customers (id, email) select id, id || '@example.org' from {ids}; \
         insert into bench_products (id, price) select id, 100 + id % 900 from {ids}"
    )
}

pub(crate) async fn list_orders(
    client: &Client,
    prepared: &[Statement],
    customer: i64,
) -> Result<(), AttemptError> {
    client.query(&prepared[6], &[&customer]).await.map_err(before_commit)?;
    Ok(())
}

pub(crate) async fn checkout(
    client: &Client,
    prepared: &[Statement],
    customer: i64,
    products: [i64; 2],
) -> Result<(), AttemptError> {
    place_order(client, prepared, customer, products).await.map_err(before_commit)?;
    client.batch_execute("commit").await.map_err(at_commit)
}

async fn place_order(
    client: &Client,
    prepared: &[Statement],
    customer: i64,
    [first, second]: [i64; 2],
) -> Result<(), Error> {
    client.batch_execute("begin").await?;
    let email = format!("{customer}@example.org");
    let customer: i64 = client.query_one(&prepared[0], &[&email]).await?.try_get(0)?;
    let mut products: Vec<(i64, i64, i64)> = Vec::new();
    for row in client.query(&prepared[1], &[&first, &second]).await? {
        products.push((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?));
    }
    let total: i64 = products.iter().map(|(_, price, _)| price).sum();
    client.batch_execute("savepoint new_order").await?;
    let order: i64 = client.query_one(&prepared[2], &[&customer, &total]).await?.try_get(0)?;
    for (product, price, sold) in products {
        client.execute(&prepared[3], &[&order, &product, &price]).await?;
        client.execute(&prepared[4], &[&product, &(sold + 1)]).await?;
    }
    client.batch_execute("release savepoint new_order").await?;
    client.execute(&prepared[5], &[&customer, &total]).await?;
    Ok(())
}
