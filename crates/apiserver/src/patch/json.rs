//! JSON patch (RFC 6902), as lenient as Kubernetes.

use json_patch::PatchOperation;
use kinds::codec::json_patch::{OperationError, Patcher};
use serde_json::Value;

use super::{Patch, PatchError};
use crate::codec;

/// Maximum number of operations in a patch, as in Kubernetes.
const OPERATIONS_MAX: usize = 10_000;

pub(super) fn parse(bytes: &[u8]) -> Result<(Patch, Vec<String>), PatchError> {
    let decoded = codec::json(bytes).map_err(|_| malformed("invalid JSON patch"))?;
    let Value::Array(operations) = decoded.value else {
        return Err(malformed("error decoding patch: a JSON patch is a list of operations"));
    };
    if operations.len() > OPERATIONS_MAX {
        return Err(PatchError::TooLarge(format!(
            "The allowed maximum operations in a JSON patch is {OPERATIONS_MAX}, got {}",
            operations.len()
        )));
    }
    Ok((Patch::Json(operations), decoded.problems))
}

fn malformed(text: &str) -> PatchError {
    PatchError::Malformed(text.to_owned())
}

pub(super) fn apply(live: &Value, operations: &[Value]) -> Result<Value, PatchError> {
    let mut value = live.clone();
    let mut patcher = Patcher::default();
    for operation in operations {
        let operation: PatchOperation =
            serde_json::from_value(operation.clone()).map_err(|_| PatchError::Rejected)?;
        patcher.apply(&mut value, operation).map_err(|error| match error {
            OperationError::Unfit(_) => PatchError::Rejected,
            limit => PatchError::TooLarge(format!("this patch exceeds a limit: {limit}")),
        })?;
    }
    Ok(value)
}
