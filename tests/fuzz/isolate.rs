//! Runs a fuzz target in a process of its own. There the peak memory belongs to one target, an
//! endless loop can be ended, and the input of a stack overflow is not lost.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::{self, Command},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

/// Marks the process of a target, and names the file for its present input.
const INPUT_FILE: &str = "MAINSTAY_FUZZ_CHILD";

/// The exit code of a target that has found nothing. It is not 0, which the test harness also
/// returns when it has run no test.
const PASSED: i32 = 42;

/// The pause between two checks of an input that is still running.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum bytes of an input that a failure prints; the file has all of them.
const PRINTED_BYTES_MAX: usize = 4 << 10;

/// What one input may use, in a build without optimization.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caps {
    /// CPU time, which a busy machine hardly changes.
    pub(crate) time: Duration,
    /// Growth of the address space, so that memory counts before it is written.
    pub(crate) memory_bytes: u64,
}

impl Caps {
    /// For work that follows the size of the input, and takes a fraction of a second.
    pub(crate) const PARSER: Self = Self { time: Duration::from_secs(5), memory_bytes: 256 << 20 };

    /// For work that a budget ends, such as that of an expression or a kustomization.
    pub(crate) const EXPANDER: Self =
        Self { time: Duration::from_secs(60), memory_bytes: 768 << 20 };
}

/// Runs `target` in a new process of the present test, and fails with its last input.
pub(super) fn run(name: &str, seed: u64, caps: Caps, target: impl FnOnce(&mut Monitor)) {
    if let Some(path) = std::env::var_os(INPUT_FILE) {
        let mut monitor = Monitor::start(Path::new(&path), caps);
        target(&mut monitor);
        monitor.pass();
    }
    let test = thread::current().name().unwrap().to_owned();
    let file_name = format!("mainstay-fuzz-{}-{}", process::id(), test.replace("::", "-"));
    let path = std::env::temp_dir().join(file_name);
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &test, "--nocapture"])
        .env(INPUT_FILE, &path)
        // Otherwise glibc reserves 64 MiB of addresses for each thread.
        .env("MALLOC_ARENA_MAX", "1")
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(PASSED) {
        eprint!("{name}: {report}");
        return fs::remove_file(path).unwrap();
    }
    let input = fs::read(&path).unwrap_or_default();
    panic!(
        "{name} failed with the seed {seed} ({})\n{report}\ninput of {} bytes: {}\n\
         to repeat it, run the test {test} with MAINSTAY_FUZZ_INPUT={}",
        output.status,
        input.len(),
        input[..input.len().min(PRINTED_BYTES_MAX)].escape_ascii(),
        path.display(),
    );
}

/// Enforces the caps on each input, in the target's process.
pub(super) struct Monitor {
    input_file: File,
    gauge: Arc<Gauge>,
    count: u64,
    valid_count: u64,
    slowest: Duration,
}

/// Measures the thread of the target, also from another thread.
struct Gauge {
    caps: Caps,
    schedstat: PathBuf,
    memory_before: u64,
    input_start_nanos: AtomicU64,
}

impl Monitor {
    fn start(path: &Path, caps: Caps) -> Self {
        let schedstat = fs::canonicalize("/proc/thread-self/schedstat").unwrap();
        let input_start_nanos = processor_nanos(&schedstat).into();
        let memory_before = peak_memory();
        let gauge = Arc::new(Gauge { caps, schedstat, memory_before, input_start_nanos });
        let watched = Arc::downgrade(&gauge);
        thread::spawn(move || {
            while let Some(gauge) = watched.upgrade() {
                gauge.check();
                drop(gauge);
                thread::sleep(CHECK_INTERVAL);
            }
        });
        let input_file = File::create(path).unwrap();
        Self { input_file, gauge, count: 0, valid_count: 0, slowest: Duration::ZERO }
    }

    /// Runs `decode` on one input, and returns its result.
    pub(super) fn attempt(&mut self, input: &[u8], decode: impl FnOnce(&[u8]) -> bool) -> bool {
        self.input_file.write_all_at(input, 0).unwrap();
        self.input_file.set_len(input.len() as u64).unwrap();
        let start = processor_nanos(&self.gauge.schedstat);
        self.gauge.input_start_nanos.store(start, Ordering::SeqCst);
        let is_valid = decode(input);
        self.slowest = self.slowest.max(self.gauge.check());
        self.count += 1;
        self.valid_count += u64::from(is_valid);
        is_valid
    }

    fn pass(&self) -> ! {
        let Self { count, valid_count, slowest, .. } = *self;
        let valid = if valid_count > 0 { format!(" ({valid_count} valid)") } else { String::new() };
        let mebibytes = self.gauge.memory_growth() >> 20;
        eprintln!("{count} inputs{valid}, at most {slowest:.0?} and {mebibytes} MiB");
        process::exit(PASSED)
    }
}

impl Gauge {
    /// Ends the process if a cap is exceeded; returns the time of the present input so far.
    fn check(&self) -> Duration {
        let now = processor_nanos(&self.schedstat);
        let start = self.input_start_nanos.load(Ordering::SeqCst);
        let time = Duration::from_nanos(now.saturating_sub(start));
        if time > self.caps.time {
            eprintln!("the input takes more than {:?} of processor time", self.caps.time);
            process::exit(1);
        }
        if self.memory_growth() > self.caps.memory_bytes {
            eprintln!("the input takes more than {} MiB of memory", self.caps.memory_bytes >> 20);
            process::exit(1);
        }
        time
    }

    fn memory_growth(&self) -> u64 {
        peak_memory().saturating_sub(self.memory_before)
    }
}

/// The CPU time of a thread so far; 0 once the thread has ended with a panic.
fn processor_nanos(schedstat: &Path) -> u64 {
    let Ok(text) = fs::read_to_string(schedstat) else { return 0 };
    text.split(' ').next().unwrap().parse().unwrap()
}

/// The largest address space that this process has had.
fn peak_memory() -> u64 {
    let text = fs::read_to_string("/proc/self/status").unwrap();
    let line = text.lines().find(|line| line.starts_with("VmPeak:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() << 10
}
