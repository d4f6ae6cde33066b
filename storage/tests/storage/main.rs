//! Tests of MVCC storage through its public interface.

mod contract;
mod model;
mod scattered;
mod support;
