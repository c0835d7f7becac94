//! Compares Kubernetes' own rules with mainstay's: the accepted manifests, the fields in errors,
//! and the stored objects. The program under `says/` has Kubernetes' rules; the manifests are good
//! ones with random changes from a seed.
//!
//! | variable | meaning |
//! |---|---|
//! | `MAINSTAY_MANIFESTS` | number of manifests; the default is [`MANIFESTS`] |
//! | `MAINSTAY_FUZZ_SEED` | a seed for other manifests |

mod difference;
mod mutation;
mod program;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    path::Path,
    time::Instant,
};

use difference::{differences, ours, reason};
use mutation::Corpus;
use program::{Answer, Program};
use rand::{SeedableRng, rngs::StdRng};
use serde_json::Value;

/// This number takes some seconds.
const MANIFESTS: usize = 20_000;

/// Manifests that are sent to the program at once.
const BATCH: usize = 500;

/// The good manifests: the last document of each file, which Kubernetes accepts.
const GOOD: [&str; 2] = ["tests/oracle/defaults", "tests/kubernetes/manifests"];

fn good_manifests() -> Vec<Value> {
    let folders = GOOD.map(|folder| Path::new(env!("CARGO_MANIFEST_DIR")).join(folder));
    let files = folders.iter().flat_map(|folder| fs::read_dir(folder).unwrap());
    let files: BTreeSet<_> = files.map(|file| file.unwrap().path()).collect();
    let yaml = files.iter().filter(|path| path.extension().is_some_and(|end| end == "yaml"));
    yaml.filter_map(|path| {
        let options = serde_saphyr::options! { legacy_octal_numbers: true };
        let text = fs::read_to_string(path).unwrap();
        serde_saphyr::from_multiple_with_options::<Value>(&text, options).ok()?.pop()
    })
    .collect()
}

/// Generates a name from `generateName`, as a server does before it validates the object.
fn named(mut manifest: Value) -> Value {
    let Some(metadata) = manifest["metadata"].as_object_mut() else { return manifest };
    let prefix = metadata.get("generateName").and_then(Value::as_str).unwrap_or_default();
    if !prefix.is_empty() && metadata.get("name").and_then(Value::as_str).is_none_or(str::is_empty)
    {
        let name = format!("{prefix}xxxxx");
        metadata.insert("name".to_owned(), name.into());
    }
    manifest
}

#[test]
fn validation_of_invalid_manifests_matches_kubernetes() {
    let Some(mut program) = Program::start() else {
        let name = "validation_of_invalid_manifests_matches_kubernetes";
        testutil::skip(
            name,
            testutil::Missing::Setup,
            "needs what `tests/run prepare` builds with Go",
        );
        return;
    };
    let good = good_manifests();
    let (answers, _) = program.ask(&good, || ());
    let accepted =
        |(manifest, answer): (Value, &Answer)| answer.unknown.is_none().then_some(manifest);
    let corpus = Corpus::new(good.into_iter().zip(&answers).filter_map(accepted).collect());
    let number = |variable: &str| std::env::var(variable).ok()?.parse::<u64>().ok();
    let wanted = number("MAINSTAY_MANIFESTS").map_or(MANIFESTS, |n| usize::try_from(n).unwrap());
    let mut random = StdRng::seed_from_u64(number("MAINSTAY_FUZZ_SEED").unwrap_or_default());
    let begun = Instant::now();
    let (mut taken, mut agreed) = (0, 0);
    let mut found = BTreeMap::new();
    for _ in 0..wanted.div_ceil(BATCH) {
        let sent: Vec<Value> = (0..BATCH).map(|_| named(corpus.mutated(&mut random))).collect();
        let (theirs, ours) = program.ask(&sent, || sent.iter().map(ours).collect::<Vec<_>>());
        for ((sent, ours), theirs) in sent.iter().zip(&ours).zip(&theirs) {
            // Kubernetes' rules panic for some broken Jobs, which an API server answers with a 500.
            if theirs.unknown.is_some() {
                continue;
            }
            let mut lines = differences(sent, ours, theirs);
            lines.retain(|line, words| reason(line, words).is_none());
            taken += usize::from(theirs.object.is_some());
            agreed += usize::from(lines.is_empty());
            for (line, words) in lines {
                found.entry(line).or_insert_with(Sight::default).add(sent, words);
            }
        }
    }
    let count = wanted.div_ceil(BATCH) * BATCH;
    eprintln!("{count} manifests in {:.1} s, {taken} taken, {agreed} equal", seconds(begun));
    let mut found: Vec<(String, Sight)> = found.into_iter().collect();
    found.sort_by_key(|(_, sight)| Reverse(sight.count));
    let text: String = found.iter().map(|(line, sight)| format!("{line}\n{sight}")).collect();
    assert!(found.is_empty(), "{} differences:\n{text}", found.len());
}

fn seconds(begun: Instant) -> f64 {
    begun.elapsed().as_secs_f64()
}

/// One difference: how often it occurred, and the simplest manifest that shows it.
#[derive(Default)]
struct Sight {
    count: usize,
    words: String,
    sent: String,
}

impl Sight {
    fn add(&mut self, sent: &Value, words: String) {
        self.count += 1;
        let sent = sent.to_string();
        if self.count == 1 || sent.len() < self.sent.len() {
            (self.sent, self.words) = (sent, words);
        }
    }
}

impl fmt::Display for Sight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, words, sent } = self;
        writeln!(f, "    {count} times, as in {words}\n    {sent}")
    }
}
