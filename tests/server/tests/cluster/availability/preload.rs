//! A C library that replaces calls of a node, and that a test controls through a file.

use std::process::Command;

use tempfile::TempDir;
use tests::Options;

pub struct Preload(TempDir);

impl Preload {
    /// Compiles `code`, in which `STATE_FILE` is the path of the file.
    pub fn new(code: &str) -> Preload {
        let folder = TempDir::new().expect("a temporary directory");
        let [state, source, library] =
            ["state", "preload.c", "preload.so"].map(|name| folder.path().join(name));
        std::fs::write(&source, code).expect("writable");
        let compiled = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()))
            .args(["-shared", "-fPIC", "-Wall", &format!("-DSTATE_FILE={state:?}"), "-o"])
            .args([&library, &source])
            .status();
        assert!(compiled.expect("a C compiler").success());
        Preload(folder)
    }

    /// The options of a node that loads the library.
    pub fn options(&self) -> Options {
        let library = self.0.path().join("preload.so");
        Options { environment: vec![("LD_PRELOAD".into(), library.into())], ..Options::default() }
    }

    pub fn set(&self, text: &str) {
        let [next, state] = ["next", "state"].map(|name| self.0.path().join(name));
        std::fs::write(&next, text).expect("writable");
        std::fs::rename(next, state).expect("writable");
    }
}
