//! An empty crate that depends on every third-party crate of the workspace, with every feature in
//! use.
//!
//! Cargo chooses features from the packages that a command names, and compiles a crate again for
//! each new set. Every crate has this one as a dev-dependency, so `cargo test -p CRATE`, `cargo
//! test --workspace` and `cargo build-server` share one build. A release build has no
//! dev-dependencies, and gets only the features that the server asks for. `cargo xtask tidy` checks
//! that the list is complete.
