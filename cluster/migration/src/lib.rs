//! Converts the data of earlier releases.
//!
//! A conversion runs at one of two times:
//!
//! - A *local step* changes a node's own files, before they are opened.
//! - A *job* changes rows or definitions by transactions, after the node has started.
//!
//! Each conversion detects its own work, whatever the directory's format, and can be repeated after
//! a crash. It writes only forms that the previous release reads, so a rollback stays possible.
//!
//! [`directory`] is the local step that raises the cluster version, and [`guard`] keeps out the
//! nodes that have not taken it. [`text_definitions`] and [`vector_indexes`] are jobs.

pub mod directory;
pub mod guard;
pub mod notification_rows;
pub mod storage_log;
pub mod text_definitions;
pub mod vector_indexes;
