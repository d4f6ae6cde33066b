//! The endpoint over real sockets, in front of mock nodes. `tests/compat/drivers` runs it in front
//! of real ones.

mod dns;
mod mock;
mod proxy;
