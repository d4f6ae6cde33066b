//! The system rows that hold the state of subscriptions. Each key starts with a subscription's OID.

use bytes::Bytes;
use protocol::key::{PRIMARY_INDEX, SUBSCRIPTION_TABLE, SystemIndex, prefix};
use protocol::transaction::{ConflictClass, Write};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};

/// A subscription's connection string. It has no `Debug`, because it holds a password.
#[derive(Serialize, Deserialize)]
pub struct StoredConnection {
    pub database: Oid,
    pub text: String,
}

fn key(start: &[u8], oid: Oid) -> Bytes {
    [start, &oid.to_be_bytes()].concat().into()
}

pub fn position_key(subscription: Oid) -> Bytes {
    key(&prefix(SUBSCRIPTION_TABLE, PRIMARY_INDEX), subscription)
}

pub fn connection_key(subscription: Oid) -> Bytes {
    key(&SystemIndex::SubscriptionConnections.prefix(), subscription)
}

pub fn status_key(subscription: Oid) -> Bytes {
    key(&SystemIndex::SubscriptionStatus.prefix(), subscription)
}

pub fn tables_prefix(subscription: Oid) -> Bytes {
    key(&SystemIndex::SubscriptionTables.prefix(), subscription)
}

pub fn table_key(subscription: Oid, table: Oid) -> Bytes {
    key(&tables_prefix(subscription), table)
}

/// The OID at the end of one of these keys.
pub fn last_oid(key: &[u8]) -> Oid {
    key.last_chunk().map_or(0, |bytes| Oid::from_be_bytes(*bytes))
}

pub fn put(key: Bytes, value: &impl Serialize) -> Write {
    let value = postcard::to_vec(value).expect("the state always serializes");
    Write { key, value: Some(value.into()), class: Some(ConflictClass::Exclusive) }
}

/// A deletion that does not conflict with the subscription's worker. The transaction must also
/// change the subscription's descriptor, which every commit of a worker checks.
pub fn delete(key: Bytes) -> Write {
    Write { key, value: None, class: None }
}

pub fn decode<T: DeserializeOwned>(value: &[u8]) -> SqlResult<T> {
    postcard::from_bytes(value).map_err(|_| {
        SqlError::new(sqlstate::DATA_CORRUPTED, "could not decode the state of a subscription")
    })
}

/// Decodes a row that may not exist yet.
pub fn decode_or_default<T: DeserializeOwned + Default>(value: Option<Bytes>) -> SqlResult<T> {
    value.map_or_else(|| Ok(T::default()), |value| decode(&value))
}
