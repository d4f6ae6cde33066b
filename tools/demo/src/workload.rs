//! A light load on the sample data, so that the console has something to show during a failover.

use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use shell::connection::{self, ConnectOptions};
use tokio::task::JoinSet;

const CLIENTS_PER_NODE: usize = 2;
/// The pause between two transfers of one client.
const THINK_TIME: Duration = Duration::from_millis(100);
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// The number of rows in the `accounts` table of the demo's sample data.
const ACCOUNTS: u32 = 999;
/// One in this many transfers pays into account 1, which causes conflicts.
const HOT_ACCOUNT_ODDS: u32 = 5;

pub struct Workload {
    nodes: Vec<ConnectOptions>,
    clients: Mutex<JoinSet<()>>,
}

impl Workload {
    pub fn new(nodes: impl Iterator<Item = SocketAddr>, login: &shell::ShellOptions) -> Workload {
        let options = |address: SocketAddr| ConnectOptions {
            host: Some(address.ip().to_string()),
            port: Some(address.port()),
            password: login.password.clone(),
            ca_file: login.ca_file.clone(),
            application_name: Some("demo workload".to_owned()),
            ..ConnectOptions::default()
        };
        Workload { nodes: nodes.map(options).collect(), clients: Mutex::default() }
    }

    pub fn is_running(&self) -> bool {
        !self.clients.lock().is_empty()
    }

    pub async fn start(&self) -> Result<(), String> {
        self.check_sample().await?;
        let mut clients = JoinSet::new();
        for node in self.nodes.iter().flat_map(|node| [node; CLIENTS_PER_NODE]) {
            clients.spawn(run_client(node.clone()));
        }
        *self.clients.lock() = clients;
        Ok(())
    }

    pub fn stop(&self) {
        *self.clients.lock() = JoinSet::new();
    }

    async fn check_sample(&self) -> Result<(), String> {
        for node in &self.nodes {
            if let Ok(session) = connection::open(node, 0, drop).await
                && session
                    .client
                    .batch_execute("SELECT id, balance FROM accounts LIMIT 1")
                    .await
                    .is_ok()
            {
                return Ok(());
            }
        }
        Err("the workload needs the sample table accounts, and no node can read it".to_owned())
    }
}

/// Runs transfers in a loop and ignores errors. Errors are expected while nodes fail, and on
/// standbys, which refuse writes.
async fn run_client(node: ConnectOptions) {
    loop {
        if let Ok(session) = connection::open(&node, 0, drop).await {
            while !session.client.is_closed() {
                for statement in transfer() {
                    let _ = session.client.batch_execute(&statement).await;
                }
                tokio::time::sleep(THINK_TIME).await;
            }
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

/// The statements of one transfer: a read, and a write that leaves the sum of all balances
/// unchanged.
fn transfer() -> [String; 2] {
    let source = rand::random_range(2..=ACCOUNTS);
    let is_hot = rand::random_ratio(1, HOT_ACCOUNT_ODDS);
    let target = if is_hot { 1 } else { rand::random_range(1..source) };
    [
        format!("SELECT balance FROM accounts WHERE id = {source}"),
        format!(
            "UPDATE accounts SET balance = balance + CASE id WHEN {source} THEN -0.01 ELSE 0.01 END \
             WHERE id IN ({source}, {target})"
        ),
    ]
}
