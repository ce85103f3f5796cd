//! Long computations on the control plane, whose runtime may have a single thread.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs a long computation while another thread takes over the other tasks.
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // Outside the multi-threaded runtime, as in a test.
        _ => work(),
    }
}
