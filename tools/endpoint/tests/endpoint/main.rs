//! The endpoint over real sockets, in front of mock nodes. `tests/drivers` runs it in front of real ones.

mod dns;
mod mock;
mod proxy;
