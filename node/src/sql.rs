//! Connects the query processors to the rest of the node.

pub mod bootstrap;
pub mod flow_control;
pub mod node_view;
pub mod peers;
pub mod processors;
pub mod slots;

#[cfg(test)]
mod golden_tests;
