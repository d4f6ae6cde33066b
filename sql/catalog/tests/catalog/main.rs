//! Tests of descriptors, their stored form, and the system relations and functions.

mod advisory_locks;
mod bound;
mod databases;
mod facts;
mod keys;
mod privileges;
mod renumber;
mod routines;
mod session;
mod stored;
mod support;
mod system_relations;
mod type_names;
