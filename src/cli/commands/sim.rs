//! `mainstay sim`

use std::{
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use crate::{
    cli::{Error, output},
    sim::{self, Coverage, Failure},
};

/// Maximum time spent minimizing the script of a failure.
const SHORTEN_MAX: Duration = Duration::from_secs(300);

/// Run randomized cluster simulations to find violated guarantees
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// First seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of consecutive seeds
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Simulated minutes of commits and faults per seed
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Run seeds on all CPUs for this many hours. Prints each failure as a minimized script, and a
    /// coverage summary at the end
    #[arg(long, conflicts_with = "seeds")]
    hours: Option<f64>,
}

pub(crate) fn run(command: &Command) -> Result<(), Error> {
    let not_a_time =
        |_| Error::yours(format!("--minutes {} is not a valid duration", command.minutes));
    let each = Duration::try_from_secs_f64(command.minutes * 60.0).map_err(not_a_time)?;
    if let Some(hours) = command.hours {
        return run_for(command, each, hours);
    }
    for seed in command.seed..command.seed.saturating_add(command.seeds) {
        match sim::random(seed, each, None) {
            Ok(summary) => output::write(format!("{summary}\n").as_bytes())?,
            Err(failure) => {
                let again = format!("mainstay sim --seed {seed} --minutes {}", command.minutes);
                let text = format!("{failure}\n\nlast steps:\n{}", failure.steps());
                return Err(Error::no(text).hint(format!("to reproduce: {again}")));
            }
        }
    }
    Ok(())
}

/// The combined results of all threads.
#[derive(Default)]
struct Total {
    /// The number of seeds that some thread has taken.
    seeds: u64,
    failures: u64,
    coverage: Coverage,
}

fn run_for(command: &Command, each: Duration, hours: f64) -> Result<(), Error> {
    let begun = Instant::now();
    let span = Duration::try_from_secs_f64(hours * 3600.0).ok();
    let end = span.and_then(|span| begun.checked_add(span));
    let end =
        end.ok_or_else(|| Error::yours(format!("--hours {hours} is not a valid duration")))?;
    let total = Mutex::new(Total::default());
    let work = || {
        while Instant::now() < end {
            let seed = {
                let mut total = total.lock().unwrap_or_else(PoisonError::into_inner);
                total.seeds += 1;
                command.seed.saturating_add(total.seeds - 1)
            };
            let ended = sim::random(seed, each, None);
            if let Err(failure) = &ended {
                output::write(script_of(failure, end).as_bytes())?;
            }
            let mut total = total.lock().unwrap_or_else(PoisonError::into_inner);
            match ended {
                Ok(summary) => total.coverage.add(&summary.coverage),
                Err(_) => total.failures += 1,
            }
        }
        Ok::<(), Error>(())
    };
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        running.into_iter().try_for_each(|thread| match thread.join() {
            Ok(ended) => ended,
            Err(panic) => std::panic::resume_unwind(panic),
        })
    })?;
    let Total { seeds, failures, coverage } =
        total.into_inner().unwrap_or_else(PoisonError::into_inner);
    let seconds = begun.elapsed().as_secs_f64();
    let rate = seeds as f64 / seconds;
    let text = format!("{seeds} seeds in {seconds:.0} s: {rate:.1} per second\n{coverage}");
    output::write(text.as_bytes())?;
    match failures {
        0 => Ok(()),
        _ => Err(Error::no(format!("{failures} of {seeds} seeds violated a guarantee"))),
    }
}

/// A failure as a script for `tests/scripts`. Minimization stops at `end` at the latest.
fn script_of(failure: &Failure, end: Instant) -> String {
    let what = failure.what.replace('\n', "\n# ");
    let until = end.min(Instant::now() + SHORTEN_MAX);
    let script = failure.shortened(|| Instant::now() < until);
    format!("# seed {}: {what}\n{script}\n", failure.seed)
}
