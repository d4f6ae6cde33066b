//! Builds short keys and values without an allocation for each.
//!
//! Most are copied into the write set at once and then dropped, so the thread's buffer is reused. One
//! that is kept holds on to its whole buffer, which is therefore small.

use std::cell::Cell;

use bytes::{Bytes, BytesMut};
use types::SqlResult;

const BUFFER_BYTES: usize = 512;
/// A longer string gets an allocation of its own.
const SHORT_BYTES: usize = 128;
/// A scratch vector that has grown beyond this is not kept.
const SCRATCH_BYTES: usize = 4 << 10;

thread_local! {
    static BUFFERS: Cell<(Vec<u8>, BytesMut)> = Cell::default();
}

/// Returns the bytes that `fill` appends to an empty vector.
pub(super) fn build(fill: impl FnOnce(&mut Vec<u8>) -> SqlResult<()>) -> SqlResult<Bytes> {
    let (mut scratch, mut buffer) = BUFFERS.take();
    scratch.clear();
    fill(&mut scratch)?;
    let bytes = if scratch.capacity() > SCRATCH_BYTES {
        std::mem::take(&mut scratch).into()
    } else if scratch.len() > SHORT_BYTES {
        Bytes::copy_from_slice(&scratch)
    } else {
        if !buffer.try_reclaim(scratch.len()) {
            buffer = BytesMut::with_capacity(BUFFER_BYTES);
        }
        buffer.extend_from_slice(&scratch);
        buffer.split().freeze()
    };
    BUFFERS.set((scratch, buffer));
    Ok(bytes)
}
