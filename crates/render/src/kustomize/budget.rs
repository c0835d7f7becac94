//! Limits the memory and the work of all kustomizations of a commit. A few lines can name one base
//! or file thousands of times, so the size of the repository limits neither.

use std::{fmt, iter::Sum};

use serde_json::Value;

/// Maximum number of bytes that the kustomizations of a commit may read and add. A file counts each
/// time it is named.
const BYTES_MAX: usize = 128 << 20;

/// Maximum number of steps of the kustomizations of a commit. A step is about the work of comparing
/// one object with the target of a patch.
const STEPS_MAX: usize = 100_000_000;

/// Maximum number of values that one kustomization holds while it is rendered; each takes about 200
/// bytes.
const VALUES_MAX: usize = 1_500_000;

/// The bytes that can be copied or scanned in one step.
const BYTES_PER_STEP: usize = 256;

/// What kustomizations have used of the limits of their commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    bytes: usize,
    steps: usize,
}

impl Sum for Cost {
    fn sum<I: Iterator<Item = Self>>(costs: I) -> Self {
        costs.fold(Self::default(), |sum, cost| Self {
            bytes: sum.bytes.saturating_add(cost.bytes),
            steps: sum.steps.saturating_add(cost.steps),
        })
    }
}

/// The memory of a value.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    /// The bytes of its keys and strings.
    pub(super) bytes: usize,
    /// The number of its maps, lists and scalars.
    pub(super) values: usize,
}

impl Size {
    pub(super) fn of(value: &Value) -> Self {
        let mut size = Self::default();
        size.add(value);
        size
    }

    pub(super) fn add(&mut self, value: &Value) {
        self.values += 1;
        match value {
            Value::String(text) => self.bytes += text.len(),
            Value::Array(items) => items.iter().for_each(|item| self.add(item)),
            Value::Object(map) => {
                for (key, value) in map {
                    self.bytes += key.len();
                    self.add(value);
                }
            }
            _ => {}
        }
    }
}

/// The limit that a rendering has exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excess {
    Bytes,
    Steps,
    Values,
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes => write!(
                f,
                "this commit's kustomizations expand by more than {BYTES_MAX} bytes: reference large files and \
                 bases less often, or split the source"
            ),
            Self::Steps => write!(
                f,
                "this commit's kustomizations take more than {STEPS_MAX} steps: apply patches and \
                 transformers to fewer objects, or split the source"
            ),
            Self::Values => write!(
                f,
                "the objects of this kustomization have more than {VALUES_MAX} values: split it"
            ),
        }
    }
}

impl From<Excess> for String {
    fn from(excess: Excess) -> Self {
        excess.to_string()
    }
}

/// The limits of a commit, and their use by the kustomization that is being rendered.
#[derive(Clone, Copy, Debug, Default)]
pub struct Budget {
    /// The cost of the commit's other kustomizations.
    others: Cost,
    own: Cost,
    values: usize,
}

impl Budget {
    /// The budget for one kustomization, after others of its commit.
    pub fn after(others: Cost) -> Self {
        Self { others, ..Self::default() }
    }

    /// The cost of this kustomization.
    pub fn own(&self) -> Cost {
        self.own
    }

    /// The cost of this kustomization and of the others.
    pub fn total(&self) -> Cost {
        [self.others, self.own].into_iter().sum()
    }

    /// The steps of this kustomization.
    #[cfg(test)]
    pub(super) fn steps(&self) -> usize {
        self.own.steps
    }

    /// Whether a limit is exceeded. The result may then depend on the other kustomizations, so it
    /// must not be cached.
    pub fn is_exceeded(&self) -> bool {
        self.check().is_err()
    }

    pub(super) fn check(&self) -> Result<(), Excess> {
        let total = self.total();
        let limits = [
            (total.bytes > BYTES_MAX, Excess::Bytes),
            (total.steps > STEPS_MAX, Excess::Steps),
            (self.values > VALUES_MAX, Excess::Values),
        ];
        limits.into_iter().find(|(exceeded, _)| *exceeded).map_or(Ok(()), |(_, excess)| Err(excess))
    }

    pub(super) fn bytes_left(&self) -> usize {
        BYTES_MAX.saturating_sub(self.total().bytes)
    }

    pub(super) fn work(&mut self, steps: usize) -> Result<(), Excess> {
        self.own.steps = self.own.steps.saturating_add(steps);
        self.check()
    }

    pub(super) fn grow(&mut self, size: Size) -> Result<(), Excess> {
        self.own.bytes = self.own.bytes.saturating_add(size.bytes);
        self.values = self.values.saturating_add(size.values);
        self.work(size.values)
    }

    /// Counts a text that is about to be written into one field.
    pub(super) fn write(&mut self, text: &str) -> Result<(), Excess> {
        self.grow(Size { bytes: text.len(), values: 1 })
    }

    /// Counts a change of one object: the work depends on its size, and it may have grown.
    pub(super) fn change(&mut self, before: Size, after: Size) -> Result<(), Excess> {
        self.work(before.values + before.bytes / BYTES_PER_STEP)?;
        self.grow(Size {
            bytes: after.bytes.saturating_sub(before.bytes),
            values: after.values.saturating_sub(before.values),
        })
    }
}
