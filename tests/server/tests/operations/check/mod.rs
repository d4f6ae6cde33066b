//! Tests of `quorate check`, of the health that a node reports when its storage is corrupt, and of
//! how commands find their node.

mod corruption;
mod damage;
mod data_directory;
mod online;
