//! A wall clock of its own for a process, with libfaketime.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

pub struct Clock {
    library: PathBuf,
    file: PathBuf,
}

impl Clock {
    /// A clock that is right. Its offset is kept in `file`.
    pub fn create(file: PathBuf) -> Result<Self> {
        let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
        let folders = [multiarch.as_str(), "/usr/lib64", "/usr/lib", "/usr/local/lib"];
        let library = folders.iter().map(|it| Path::new(it).join("faketime/libfaketimeMT.so.1")).find(|it| it.exists());
        let clock = Self { library: library.context("libfaketime is not installed (Debian: faketime)")?, file };
        clock.set(0)?;
        Ok(clock)
    }

    /// Puts the clock so many seconds ahead of the true time. The process sees that within a second.
    pub fn set(&self, offset: i64) -> Result<()> {
        let new = self.file.with_extension("new");
        fs::write(&new, format!("{offset:+}\n"))?;
        Ok(fs::rename(new, &self.file)?)
    }

    pub fn give_to(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("FAKETIME_TIMESTAMP_FILE", &self.file);
        command.env("FAKETIME_CACHE_DURATION", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        // A process that is killed would leave the library's shared memory behind.
        command.env("FAKETIME_DISABLE_SHM", "1").env("NO_FAKE_STAT", "1");
    }
}
