//! Each run has a process of its own, which starts with `seeded.c` preloaded. So no run sees what an earlier one left in
//! global state, and a run that spins is ended.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use rustix::process::{Resource, Rlimit, setrlimit};

use crate::rng::hash;

/// Set in the process of a run, to its seed.
const RUN: &str = "SIM_RUN";
/// A run that needs more processor time than this spins, seconds.
const SPINS: u64 = 120;

/// The number in an environment variable.
pub fn number(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

/// The seed, if this is the process of a run.
pub fn own_seed() -> Option<u64> {
    let seed = number(RUN)?;
    setrlimit(Resource::Cpu, Rlimit { current: Some(SPINS), maximum: Some(SPINS) }).expect("a limit can be lowered");
    Some(seed)
}

/// The name of the calling test.
pub fn this_test() -> String {
    std::thread::current().name().expect("the harness names a test's thread").to_owned()
}

/// What the process of a run has left.
pub struct Ran {
    pub passed: bool,
    pub stdout: String,
    pub stderr: String,
}

/// Runs `test` in a new process, in which [`own_seed`] is `seed`.
pub fn run(test: &str, seed: u64, environment: &[(&str, &str)]) -> Ran {
    let folder = scratch().join(format!("rookery-sim-{}-{:016x}", std::process::id(), hash(seed, test.as_bytes())));
    std::fs::create_dir_all(&folder).expect("a folder for the run");
    let mut command = Command::new(std::env::current_exe().expect("the path of this program"));
    command.args([test, "--exact", "--include-ignored", "--nocapture", "--quiet", "--test-threads", "1"]);
    command.env(RUN, seed.to_string()).env("LD_PRELOAD", library()).envs(environment.iter().copied());
    let output = command.current_dir(&folder).output().expect("the run's process starts");
    std::fs::remove_dir_all(&folder).expect("the run's folder can be removed");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (stdout, mut stderr) = (text(&output.stdout), text(&output.stderr));
    if output.status.code().is_none() {
        stderr += &format!("the run's process ended by {}\n", output.status);
    }
    Ran { passed: output.status.success() && stdout.contains(" 1 passed"), stdout, stderr }
}

/// Runs `body` in a process of its own, as the calling test. `SIM_SEED` chooses its seed.
pub fn isolated(body: impl FnOnce(u64)) {
    if let Some(seed) = own_seed() {
        return body(seed);
    }
    let ran = run(&this_test(), number("SIM_SEED").unwrap_or(1), &[]);
    eprint!("{}", ran.stderr);
    assert!(ran.passed, "the run failed, see above");
}

/// Where runs keep the few files that are not on a simulated disk. In memory if possible, because nodes sync them.
fn scratch() -> PathBuf {
    Some(PathBuf::from("/dev/shm")).filter(|memory| memory.is_dir()).unwrap_or_else(std::env::temp_dir)
}

/// `seeded.c`, compiled.
fn library() -> &'static Path {
    static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
    LIBRARY.get_or_init(|| {
        let version = hash(0, include_bytes!("seeded.c"));
        let library = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("seeded-{version:016x}.so"));
        if !library.exists() {
            // Other test processes may compile it at the same time.
            let own = library.with_extension(std::process::id().to_string());
            let source = concat!(env!("CARGO_MANIFEST_DIR"), "/seeded.c");
            let compiled =
                Command::new("cc").args(["-shared", "-fPIC", "-O1", source, "-ldl", "-o"]).arg(&own).status();
            assert!(compiled.expect("cc is installed").success(), "{source} does not compile");
            std::fs::rename(own, &library).expect("the library can be renamed");
        }
        library
    })
}
