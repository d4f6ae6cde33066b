//! The membership table: the desired members and settings of the cluster.
//!
//! | module | subject |
//! | --- | --- |
//! | [`record`] | the rows |
//! | [`view`] | each node's copy of the table |
//! | [`changes`] | the transactions that change it |
//! | [`commands`] | an operator's commands |
//! | [`events`] | the events that its changes cause |

pub mod changes;
pub mod commands;
pub mod events;
pub mod record;
pub mod view;
