//! The `quorate` binary, which contains only the allocator and the entry point. All other code is
//! in this package's library. Cargo can start to compile a library, but not a binary, while its
//! dependencies are still being optimized.

#[global_allocator]
static ALLOCATOR: limits::CountingAllocator<node::Allocator> =
    limits::CountingAllocator(node::Allocator);

fn main() -> std::process::ExitCode {
    node::run()
}
