//! Tests of `quorate endpoint` over real sockets, in front of mock nodes. `tests/compat/drivers`
//! tests it in front of real nodes.

mod dns;
mod mock;
mod proxy;
