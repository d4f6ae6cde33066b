//! Continuous backup, point-in-time restore and clones on an object store.
