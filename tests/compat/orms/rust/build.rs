//! A build script that reads the library versions from the lock file, and passes them to the test
//! programs.

fn main() {
    println!("cargo::rerun-if-changed=Cargo.lock");
    let lock = std::fs::read_to_string("Cargo.lock").unwrap_or_default();
    for name in ["sqlx", "diesel", "sea-orm"] {
        let package = format!("name = \"{name}\"\nversion = \"");
        let version = lock.split_once(&package).and_then(|(_, rest)| rest.split('"').next());
        let variable = name.replace('-', "_").to_uppercase();
        println!("cargo::rustc-env={variable}_VERSION={}", version.unwrap_or("unknown"));
    }
}
