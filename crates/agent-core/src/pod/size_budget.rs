//! Limits the bytes that the agent generates from one pod.
//!
//! A small pod can refer to the same large value many times. Each copy is charged before the next
//! one is created, so the memory and time for a pod are bounded regardless of its manifest.

/// Maximum bytes of one variable with its name, or of one argument: Linux cannot start a process
/// with a longer one (`MAX_ARG_STRLEN`, which includes the final zero byte).
pub const STRING_BYTES_MAX: usize = (128 << 10) - 1;
/// Maximum bytes of the variables, arguments and settings of all containers of a pod. Linux usually
/// allows 2 MiB for one process.
pub const CONTAINERS_BYTES_MAX: usize = 8 << 20;
/// Maximum bytes of the files in all volumes of a pod: two volumes of the largest size.
pub const VOLUMES_BYTES_MAX: usize = 32 << 20;
/// The memory that a value needs beside its content, so that empty values count too.
const OVERHEAD_BYTES: usize = 32;

/// The bytes that a part of a pod may still use.
#[derive(Debug)]
pub struct SizeBudget {
    subject: &'static str,
    bytes_max: usize,
    used_bytes: usize,
}

/// A pod needs more than its budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{subject} exceed {} MiB in total; reduce their number or size", bytes_max >> 20)]
pub struct BudgetError {
    subject: &'static str,
    bytes_max: usize,
}

/// The reasons of containers and volumes are the text of their status.
impl From<BudgetError> for String {
    fn from(error: BudgetError) -> Self {
        error.to_string()
    }
}

impl SizeBudget {
    /// The budget for all containers of a pod.
    pub fn of_containers() -> Self {
        let subject = "the environment variables, arguments and settings of the pod's containers";
        Self { subject, bytes_max: CONTAINERS_BYTES_MAX, used_bytes: 0 }
    }

    /// The budget for all volumes of a pod.
    pub fn of_volumes() -> Self {
        Self {
            subject: "the files in the pod's volumes",
            bytes_max: VOLUMES_BYTES_MAX,
            used_bytes: 0,
        }
    }

    /// Charges one value. After a failure, every later call fails too.
    pub fn charge(&mut self, bytes: usize) -> Result<(), BudgetError> {
        self.used_bytes = self.used_bytes.saturating_add(bytes).saturating_add(OVERHEAD_BYTES);
        self.check()
    }

    /// Fails when the budget is exceeded.
    pub fn check(&self) -> Result<(), BudgetError> {
        let Self { subject, bytes_max, used_bytes } = *self;
        if used_bytes <= bytes_max { Ok(()) } else { Err(BudgetError { subject, bytes_max }) }
    }
}
