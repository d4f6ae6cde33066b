//! The `quorate` binary: the allocator and the entry point. The program is this package's library,
//! which cargo can compile while its dependencies are still being optimized.

#[global_allocator]
static ALLOCATOR: limits::CountingAllocator<mimalloc::MiMalloc> =
    limits::CountingAllocator(mimalloc::MiMalloc);

fn main() -> std::process::ExitCode {
    node::run()
}
