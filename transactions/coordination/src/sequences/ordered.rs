//! Allocates sequence values that follow the order of the requests, across all nodes.
//!
//! # Rules
//!
//! 1. A node serves a request only from a block that is the newest in a snapshot which it takes after the
//!    request has arrived. Otherwise it reserves a new block.
//! 2. A block is used only after its reservation is acknowledged, so every later snapshot includes it.
//! 3. Each sequence has an *allocator*, to which the other nodes send their requests, so that they need not
//!    reserve a block each time. A node whose allocator does not answer serves the request itself.
//!
//! Neither order nor uniqueness depends on the choice of the allocator. It is the leader of the shard that
//! has the sequence's counter. If the sequence belongs to a table with a home region, it is the leader of that
//! region's shard instead.
//!
//! # A failover, step by step
//!
//! Allocator A has used 1..=5 of 1..=32, and is cut off. Node B gets no answer, reserves 33..=64, and returns
//! 33. A session on A now asks for a value. A gets no snapshot until it is connected again. It then sees
//! B's reservation, gives up 6..=32, and returns 65.
//!
//! Upholds: Q2

use commit::uncertain_reads::UncertainReads;
use protocol::{TableId, Timestamp};
use serde::{Deserialize, Serialize};
use types::{Oid, SqlResult};

use super::{Blocks, Definition, Host, Mutation, Sequence, ValueRange};

/// A request for values, and what decides the node that serves it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrderedRequest {
    pub values: ValuesRequest,
    /// The table whose home region serves the sequence.
    pub home: Option<TableId>,
}

/// A request for consecutive values of a sequence: at least one, and at most `wanted`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ValuesRequest {
    pub sequence: Oid,
    pub name: String,
    pub definition: Definition,
    /// Values from the session's previous request that it did not use. The allocator takes them
    /// back before it serves this request.
    pub left_over: Option<ValueRange>,
    pub wanted: i64,
}

/// Allocates values that come after all that earlier calls have returned, on any node.
pub async fn allocate(
    host: &dyn Host,
    blocks: &Blocks,
    request: OrderedRequest,
) -> SqlResult<ValueRange> {
    if let Some(answer) = host.forward(&request)
        && let Some(values) = answer.await
    {
        return Ok(values);
    }
    serve(host, blocks, request.values).await
}

/// Serves a request from this node's block.
pub async fn serve(
    host: &dyn Host,
    blocks: &Blocks,
    request: ValuesRequest,
) -> SqlResult<ValueRange> {
    let ValuesRequest { sequence: oid, name, definition, left_over, wanted } = request;
    if let Some(values) = left_over {
        blocks.give_back(oid, values).await;
    }
    // A reservation that is not past yet only ends a block early, so nothing waits for these reads.
    let reads = UncertainReads::default();
    let snapshot = match Mutation::ServeWithoutSnapshot.is_active() {
        true => Timestamp::ZERO,
        false => host.committer().fresh_snapshot_for(Timestamp::ZERO, Some(&reads)).await?,
    };
    blocks.newest_values(host, Sequence { oid, name: &name, definition }, wanted, snapshot).await
}
