//! The last applied commit of each journal.
//!
//! A node that follows a journal by stream has no log that shows what it has applied, and the applied
//! positions do not show a partly applied entry. Recovery after a lost majority needs to know, and
//! a starting journal checks its commits against this record. Storage writes it with every batch of
//! transactions.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};
use protocol::{JournalId, Timestamp};

use crate::engine::EngineError;

pub type Heads = BTreeMap<JournalId, Timestamp>;

const FORMAT: u8 = 1;

pub fn encode(heads: &Heads) -> Vec<u8> {
    let mut bytes = vec![FORMAT];
    for (journal, head) in heads {
        bytes.put_u32(journal.0);
        bytes.put_u64(head.0);
    }
    bytes
}

pub fn decode(bytes: &[u8]) -> Result<Heads, EngineError> {
    let invalid = || EngineError::Corrupt("invalid record of journal heads".to_owned());
    let mut rest = bytes.strip_prefix(&[FORMAT]).ok_or_else(invalid)?;
    let mut heads = Heads::new();
    while !rest.is_empty() {
        let journal = JournalId(rest.try_get_u32().map_err(|_| invalid())?);
        heads.insert(journal, Timestamp(rest.try_get_u64().map_err(|_| invalid())?));
    }
    Ok(heads)
}
