//! Free space on the disk of the data folder. If there is too little, a node waits instead of starting on a disk that
//! would refuse its first write.

use std::io;
use std::path::Path;
use std::time::Duration;

use rookery_base::disk::free_bytes;

/// Free bytes that a start needs. The metadata log writes up to two segments of 512 KiB. The other stores rewrite data
/// that a crash may have damaged.
const TO_START: u64 = 4 << 20;
/// If a write failed with less free space than this, the disk was full. One write has up to 4 MiB.
const FULL: u64 = 2 * TO_START;
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// After this many checks, the log says again that the node waits.
const SAY_EVERY: u32 = 30;

/// Returns once the disk of `data` has enough free space. Also returns if the free space cannot be determined.
pub async fn wait(data: &Path) {
    wait_for(data, LOOK_EVERY, || free_bytes(data)).await;
}

async fn wait_for(data: &Path, pause: Duration, free: impl Fn() -> io::Result<u64>) {
    let mut looks = 0;
    while let Some(free) = free().ok().filter(|free| *free < TO_START) {
        if looks % SAY_EVERY == 0 {
            tracing::error!(
                folder = %data.display(),
                free_kib = free >> 10,
                needed_kib = TO_START >> 10,
                "the disk is full; no data is lost, and this node starts by itself once the disk of this directory has enough free space"
            );
        }
        looks += 1;
        tokio::time::sleep(pause).await;
    }
    if looks > 0 {
        tracing::info!(folder = %data.display(), "the disk has enough free space again; this node starts");
    }
}

/// Ends this process after its disk refused a write. It is then unknown what is on disk, and a Raft replica that
/// continued could break its promises. If the disk is full, the program restarts itself and waits for free space.
pub fn refused(data: &Path, why: &str) -> ! {
    if free_bytes(data).is_ok_and(|free| free < FULL) {
        tracing::error!(why, folder = %data.display(), "the disk is full; this node restarts and waits for free space");
        rookery_telemetry::flush_log();
        let error = start_anew();
        tracing::error!(%error, "this process could not restart itself");
    }
    tracing::error!(why, "the disk refused a write; this process exits");
    rookery_telemetry::abort()
}

/// Replaces this process by a new run of the same command. Returns only if that fails.
fn start_anew() -> io::Error {
    use std::os::unix::process::CommandExt as _;
    let program = match std::env::current_exe() {
        Ok(program) => program,
        Err(error) => return error,
    };
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_else(|| program.clone().into());
    std::process::Command::new(program).arg0(name).args(arguments).exec()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test]
    async fn a_node_waits_until_there_is_room_and_not_for_a_folder_that_is_not_there() {
        let looks = RefCell::new(vec![TO_START, TO_START - 1, 0]);
        wait_for(Path::new("/data"), Duration::ZERO, || Ok(looks.borrow_mut().pop().unwrap())).await;
        assert!(looks.borrow().is_empty());
        wait(Path::new("/no/such/folder")).await;
    }
}
