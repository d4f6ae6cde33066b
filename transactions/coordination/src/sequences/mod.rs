//! Blocks of sequence values.
