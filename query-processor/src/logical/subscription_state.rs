//! Reads a subscription's stored state, as a transaction sees it.

use catalog::subscriptions::State;
use executor::environment::ReadRequest;
use protocol::key::prefix_end;
use protocol::storage::Direction;
use types::{Oid, SqlResult};

use crate::errors;
use crate::logical::subscription_rows::{self as rows, StoredConnection};
use crate::transaction::Transaction;

pub fn read(transaction: &Transaction, subscription: Oid) -> SqlResult<State> {
    let start = rows::tables_prefix(subscription);
    let end = prefix_end(&start).expect("the prefix is not all 0xFF").into();
    let direction = Direction::Ascending;
    let request = ReadRequest { start, end, direction, filter: None, limit: None };
    let (mut cursor, mut tables) = (transaction.scan(request, false)?, Vec::new());
    while cursor.next_batch(&mut tables, 1_000).map_err(errors::from_read)? {}
    let tables = tables.iter().map(|row| Ok((rows::last_oid(&row.key), rows::decode(&row.value)?)));
    let connection = transaction.get(&rows::connection_key(subscription))?;
    let connection =
        connection.map(|value| rows::decode::<StoredConnection>(&value)).transpose()?;
    Ok(State {
        connection: connection.map(|connection| connection.text),
        position: rows::decode_or_default(transaction.get(&rows::position_key(subscription))?)?,
        status: rows::decode_or_default(transaction.get(&rows::status_key(subscription))?)?,
        tables: tables.collect::<SqlResult<_>>()?,
    })
}
