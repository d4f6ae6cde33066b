//! Taking all row locks of a statement after it has run.
