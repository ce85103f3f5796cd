//! The program `rookery`: see [`rookery::cli`].

use std::process::ExitCode;

/// glibc keeps freed memory in an arena for each thread, which doubles the peak of a node with large queues.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    rookery::cli::main()
}
