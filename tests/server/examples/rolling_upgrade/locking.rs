//! Sessions in locking mode, listeners and a subscriber, which stay open while other nodes restart.
//!
//! Each node has a writer that locks one counter, stores its next value in `tickets` and sends that as a
//! notification. Each also has a listener, which holds an advisory lock. Only the restart of their own
//! node may end them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use tests::connect::{config, connect, rows, sqlstate};
use tests::{Options, Server, global, golden};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_postgres::{AsyncMessage, Client, Error, NoTls};

use crate::{TIMEOUT, execute};

const TABLES: &str = "create table counter (id int primary key, n bigint not null);
    create table tickets (n bigint primary key)";
const PACE: Duration = Duration::from_millis(200);
/// The listener of a node holds the advisory lock with this key plus the node's index.
const FIRST_KEY: usize = 100;

pub struct Locking {
    /// By node index; `None` while that node restarts.
    nodes: Vec<Option<Sessions>>,
    subscriber: Server,
    acknowledged: Vec<i64>,
    notifications: usize,
    retries: usize,
}

struct Sessions {
    listener: Client,
    received: mpsc::UnboundedReceiver<i64>,
    /// The counter just after LISTEN.
    listens_from: i64,
    stop: Arc<AtomicBool>,
    /// Returns its tickets and the number of its retries.
    writer: JoinHandle<(Vec<i64>, usize)>,
}

impl Locking {
    /// Creates the tables, and a subscriber that reads them from the first node.
    pub async fn prepare(source: &Server) -> Server {
        let subscriber = Server::start(Options::default());
        execute(&subscriber, TABLES).await;
        execute(source, TABLES).await;
        execute(source, "insert into counter values (1, 0)").await;
        execute(source, "create publication tickets for table counter, tickets").await;
        let from = golden::connection_string(source);
        let create = format!("create subscription tickets connection '{from}' publication tickets");
        execute(&subscriber, &create).await;
        subscriber
    }

    pub async fn start(servers: &[Server], subscriber: Server) -> Locking {
        let mut nodes = Vec::new();
        for (index, server) in servers.iter().enumerate() {
            nodes.push(Some(Sessions::open(server, index).await));
        }
        Locking { nodes, subscriber, acknowledged: Vec::new(), notifications: 0, retries: 0 }
    }

    pub async fn open(&mut self, server: &Server, index: usize) {
        self.nodes[index] = Some(Sessions::open(server, index).await);
    }

    /// Ends the sessions of a node. Its listener must have received every ticket so far, once and in order.
    pub async fn close(&mut self, index: usize) {
        let mut sessions = self.nodes[index].take().expect("the sessions are open");
        sessions.stop.store(true, Ordering::Relaxed);
        let (tickets, retries) = sessions.writer.await.expect("the writer has had no error");
        self.acknowledged.extend(tickets);
        self.retries += retries;
        let (last, mut next) = (counter(&sessions.listener).await, None);
        while next.unwrap_or(sessions.listens_from + 1) <= last {
            let ticket = tokio::time::timeout(TIMEOUT, sessions.received.recv()).await;
            let ticket = ticket.expect("a notification arrives").expect("the listener is open");
            // The first may have committed between LISTEN and the read of the counter.
            let expected = next.unwrap_or(ticket.min(sessions.listens_from + 1));
            assert_eq!(ticket, expected, "the listener of node {}", index + 1);
            next = Some(ticket + 1);
            self.notifications += 1;
        }
    }

    /// Checks that `server` sees the advisory locks of all listeners, and that the feed goes on.
    pub async fn check(&self, server: &Server) {
        let client = connect(server).await;
        let last = FIRST_KEY + self.nodes.len() - 1;
        let free = format!(
            "select k from generate_series({FIRST_KEY}, {last}) k where pg_try_advisory_xact_lock(k)"
        );
        assert_eq!(rows(&client, &free).await, [""; 0], "advisory locks have become free");
        let published =
            format!("select count(*) from tickets where n <= {}", counter(&client).await);
        global::converge(server, &self.subscriber, &published).await;
    }

    pub async fn verify(mut self, server: &Server) {
        for index in 0..self.nodes.len() {
            self.close(index).await;
        }
        let last = counter(&connect(server).await).await;
        self.acknowledged.sort_unstable();
        assert_eq!(self.acknowledged, Vec::from_iter(1..=last), "the acknowledged tickets");
        let stored = global::converge(server, &self.subscriber, "table tickets order by n").await;
        assert_eq!(stored, Vec::from_iter(self.acknowledged.iter().map(i64::to_string)));
        global::converge(server, &self.subscriber, "table counter").await;
        println!(
            "{last} locking transactions with {} retries; {} notifications, none missing",
            self.retries, self.notifications
        );
    }
}

impl Sessions {
    async fn open(server: &Server, index: usize) -> Sessions {
        let (listener, mut connection) = config(server).connect(NoTls).await.expect("connects");
        let (sender, received) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut messages = futures::stream::poll_fn(|context| connection.poll_message(context));
            while let Some(Ok(message)) = messages.next().await {
                if let AsyncMessage::Notification(one) = message {
                    let _ = sender.send(one.payload().parse().expect("a ticket"));
                }
            }
        });
        rows(&listener, &format!("select pg_advisory_lock({})", FIRST_KEY + index)).await;
        rows(&listener, "listen tickets").await;
        let (listens_from, stop) = (counter(&listener).await, Arc::<AtomicBool>::default());
        let writer = tokio::spawn(write(connect(server).await, stop.clone()));
        Sessions { listener, received, listens_from, stop, writer }
    }
}

async fn counter(client: &Client) -> i64 {
    client.query_one("select n from counter", &[]).await.expect("the counter is read").get(0)
}

async fn write(client: Client, stop: Arc<AtomicBool>) -> (Vec<i64>, usize) {
    rows(&client, "set quorate.concurrency = locking").await;
    let (mut tickets, mut retries) = (Vec::new(), 0);
    while !stop.load(Ordering::Relaxed) {
        tokio::time::sleep(PACE).await;
        match draw_ticket(&client).await {
            Ok(ticket) => tickets.push(ticket),
            Err(error) => {
                // A transaction can lose its lock when the leader changes.
                assert_eq!(sqlstate(&error), "40001", "{error:?}");
                rows(&client, "rollback").await;
                retries += 1;
            }
        }
    }
    (tickets, retries)
}

async fn draw_ticket(client: &Client) -> Result<i64, Error> {
    client.batch_execute("begin isolation level read committed").await?;
    let row = client.query_one("select n + 1 from counter where id = 1 for update", &[]).await?;
    let ticket: i64 = row.get(0);
    let changes = format!(
        "update counter set n = {ticket} where id = 1; insert into tickets values ({ticket});
         notify tickets, '{ticket}'"
    );
    client.batch_execute(&changes).await?;
    client.batch_execute("commit").await.map(|()| ticket)
}
