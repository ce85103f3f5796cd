//! Returns a node's freed memory to the system.
//!
//! mimalloc keeps freed memory for four seconds, but checks that deadline only while it allocates or frees whole pages. A
//! node that is idle after a burst would stay at its peak size.

use std::time::Duration;
use std::{io, thread};

const RELEASE_EVERY: Duration = Duration::from_secs(2);

/// Starts a thread that runs until the process ends. Releasing gigabytes would block a shared thread for too long.
pub(super) fn start_releasing() -> io::Result<()> {
    let release = || loop {
        thread::sleep(RELEASE_EVERY);
        // Without `force`, recently freed memory stays available for reuse.
        mimalloc::collect(false);
    };
    thread::Builder::new().name("allocator".into()).spawn(release).map(drop)
}
