//! What tests need from the machine: other programs and root privileges. A test that cannot get
//! them fails.
//!
//! Such a test belongs in a module named `needs_setup`, which only `cargo xtask test --compat`
//! runs.

use std::path::PathBuf;
use std::process::Command;

/// The name of the calling test. Panics unless the test is in a module named `needs_setup`, because
/// only tests in such modules may depend on the script `tests/setup`.
fn test_name() -> String {
    let thread = std::thread::current();
    let test = thread.name().expect("the harness names each thread after its test");
    assert!(test.contains("needs_setup::"), "move {test} into a module named `needs_setup`");
    test.to_owned()
}

/// Returns the folder of a program that the script `tests/setup` provides. The script installs the
/// program on first use.
pub fn folder_of(item: &str) -> PathBuf {
    let test = test_name();
    launch::workspace::installed(item).unwrap_or_else(|error| panic!("{test}: {error}"))
}

/// Runs the body of a test as root. If the process is not root, it runs the calling test again as
/// root of a new user and mount namespace.
pub fn as_root(body: impl FnOnce()) {
    let test = test_name();
    if rustix::process::geteuid().is_root() {
        return body();
    }
    let output = Command::new("unshare")
        .args(["--map-root-user", "--mount"])
        .arg(std::env::current_exe().expect("the test binary"))
        .args(["--exact", &test])
        .output()
        .expect("unshare is installed");
    let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && printed.contains(" 1 passed"),
        "this test needs root or unprivileged user namespaces:\n{printed}"
    );
}
