//! Exports the simulator's seeded `getrandom` function from this package's programs. Libraries that
//! look up `getrandom` at run time then find the seeded function instead of the system's.

fn main() {
    println!("cargo:rustc-link-arg=-Wl,--export-dynamic-symbol=getrandom");
    println!("cargo:rerun-if-changed=build.rs");
}
