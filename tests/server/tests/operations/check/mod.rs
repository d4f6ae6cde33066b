//! `quorate check`, the health of a node with corrupt storage, and how commands find their node.

mod corruption;
mod damage;
mod data_directory;
mod online;
