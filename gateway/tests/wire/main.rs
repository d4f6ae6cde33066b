//! Tests of the gateway over real sockets, with a fake query processor and a fake lookup of roles
//! and databases.

mod handover;
mod hostile;
mod limits;
mod login;
mod support;
