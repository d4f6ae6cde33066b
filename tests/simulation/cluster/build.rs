//! Exports the simulator's seeded `getrandom` from this package's programs, so that libraries which
//! look up that symbol at run time get it instead of the system's.

fn main() {
    println!("cargo:rustc-link-arg=-Wl,--export-dynamic-symbol=getrandom");
    println!("cargo:rerun-if-changed=build.rs");
}
