//! Bank transfers that are each applied exactly once: `seq 100 | transfers URL`.
//!
//! Needs `account (id int PRIMARY KEY, balance bigint)` with ids 0 to 99, and `ledger (transfer
//! int, source int, target int, amount int)`. Reads transfer numbers, and prints each when it has
//! committed. If `TOKEN_FILE` is set, each new connection logs in with the token in that file.

use quorate_client::{Config, Error, PasswordCallback, Pool};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const ACCOUNTS: i32 = 100;
const WORKERS: usize = 4;

async fn transfer(pool: &Pool, number: i32) -> Result<(), Error> {
    let (source, target) = (number % ACCOUNTS, number % ACCOUNTS * 7 % ACCOUNTS);
    let amount = number % 9 + 1;
    pool.transaction(|tx| async move {
        let update = "UPDATE account SET balance = balance + $1::int WHERE id = $2";
        let update = tx.prepare_cached(update).await?;
        tx.execute(&update, &[&-amount, &source]).await?;
        tx.execute(&update, &[&amount, &target]).await?;
        let insert = tx.prepare_cached("INSERT INTO ledger VALUES ($1, $2, $3, $4)").await?;
        tx.execute(&insert, &[&number, &source, &target, &amount]).await?;
        Ok(())
    })
    .await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("usage: transfers URL")?;
    let mut config: Config = url.parse()?;
    config.password_callback = std::env::var_os("TOKEN_FILE").map(|file| {
        PasswordCallback::new(move || {
            let token = std::fs::read_to_string(&file);
            async move { token.map(|token| token.trim().to_owned()) }
        })
    });
    let pool = Pool::connect(config).await?;
    let (sender, mut lines) = mpsc::channel(1);
    std::thread::spawn(move || std::io::stdin().lines().try_for_each(|l| sender.blocking_send(l)));
    let mut running = JoinSet::new();
    loop {
        tokio::select! {
            Some(line) = lines.recv(), if running.len() < WORKERS => {
                let (pool, number) = (pool.clone(), line?.parse()?);
                running.spawn(async move { transfer(&pool, number).await.map(|()| number) });
            }
            Some(finished) = running.join_next() => println!("{}", finished??),
            else => return Ok(()),
        }
    }
}
