//! Applies JSON patches as Kubernetes does, which is more lenient than RFC 6902, and within limits
//! of depth, size and work. Requests, kustomizations, webhooks and policies all use [`Patcher`].

use std::fmt;

use json_patch::{AddOperation, PatchOperation};
use serde_json::Value;

/// Maximum nesting depth that an operation may create; parsed bodies and files have the same limit.
const DEPTH_MAX: usize = 64;

/// Maximum number of bytes that `copy` operations may add, as in Kubernetes: without the limit, a
/// few operations could double a value many times.
const COPIED_BYTES_MAX: usize = 3 << 20;

/// Maximum number of values that one patch may visit or shift in lists; this takes about 0.1 s.
const VISITS_MAX: usize = 20_000_000;

/// The reason why an operation is rejected.
#[derive(Debug)]
pub enum OperationError {
    /// The result would be nested too deep.
    TooDeep,
    /// The patch copies too much.
    TooLarge,
    /// The patch takes too much work.
    TooCostly,
    /// The operation cannot be applied to the value.
    Unfit(json_patch::PatchError),
}

impl fmt::Display for OperationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooDeep => write!(f, "result exceeds the maximum nesting depth of {DEPTH_MAX}"),
            Self::TooLarge => write!(f, "patch copies more than {COPIED_BYTES_MAX} bytes"),
            Self::TooCostly => write!(f, "patch moves more than {VISITS_MAX} values"),
            Self::Unfit(error) => error.fmt(f),
        }
    }
}

/// Applies the operations of one patch, and counts their cost.
#[derive(Debug, Default)]
pub struct Patcher {
    copied_bytes: usize,
    visits: usize,
}

impl Patcher {
    /// Applies one operation. The limits are checked first, so a value that is too deep never
    /// exists: even dropping it could overflow the stack.
    pub fn apply(
        &mut self,
        value: &mut Value,
        operation: PatchOperation,
    ) -> Result<(), OperationError> {
        let Some(operation) = lenient(value, operation) else { return Ok(()) };
        let path = operation.path().as_str();
        let placed = match &operation {
            PatchOperation::Add(add) => Some(&add.value),
            PatchOperation::Replace(replace) => Some(&replace.value),
            PatchOperation::Copy(copy) => {
                let source = value.pointer(copy.from.as_str());
                self.copied_bytes += source.map_or(0, |source| source.to_string().len());
                source
            }
            PatchOperation::Move(moved) => {
                self.visits += shifted(value, moved.from.as_str());
                value.pointer(moved.from.as_str())
            }
            PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
        };
        self.visits += shifted(value, path);
        let levels = DEPTH_MAX.checked_sub(path.matches('/').count());
        if placed.is_some_and(|placed| !levels.is_some_and(|levels| self.fits(placed, levels))) {
            return Err(OperationError::TooDeep);
        }
        if self.copied_bytes > COPIED_BYTES_MAX {
            return Err(OperationError::TooLarge);
        }
        if self.visits > VISITS_MAX {
            return Err(OperationError::TooCostly);
        }
        json_patch::patch(value, &[operation]).map_err(OperationError::Unfit)
    }

    /// The values that the operations so far have visited or shifted.
    pub fn visits(&self) -> usize {
        self.visits
    }

    /// Whether a value has at most this many levels of maps and lists.
    fn fits(&mut self, value: &Value, levels: usize) -> bool {
        self.visits += 1;
        match value {
            Value::Array(items) => levels > 0 && items.iter().all(|v| self.fits(v, levels - 1)),
            Value::Object(map) => levels > 0 && map.values().all(|v| self.fits(v, levels - 1)),
            _ => true,
        }
    }
}

/// The number of items after the list item at `path`; zero for other paths.
fn shifted(value: &Value, path: &str) -> usize {
    let behind = |parent: &str, index: &str| {
        value.pointer(parent)?.as_array()?.len().checked_sub(index.parse().ok()?)
    };
    path.rsplit_once('/').and_then(|(parent, index)| behind(parent, index)).unwrap_or_default()
}

/// An operation in the form that the patch library of Kubernetes and kustomize would apply; `None`
/// when the operation has no effect.
///
/// A `replace` of an absent member of a map adds the member. A `test` for null succeeds for an
/// absent member: clients use this to make sure that no other client wrote the member first.
fn lenient(value: &Value, operation: PatchOperation) -> Option<PatchOperation> {
    let path = operation.path().as_str();
    let parent = path.rsplit_once('/').and_then(|(parent, _)| value.pointer(parent));
    let is_absent = value.pointer(path).is_none() && parent.is_some_and(Value::is_object);
    match operation {
        PatchOperation::Replace(replace) if is_absent => {
            let (path, value) = (replace.path, replace.value);
            Some(PatchOperation::Add(AddOperation { path, value }))
        }
        PatchOperation::Test(test) if is_absent && test.value.is_null() => None,
        operation => Some(operation),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn holds(value: &Value, path: &str, wanted: Value) -> bool {
        let test = json!({ "op": "test", "path": path, "value": wanted });
        let test = lenient(value, serde_json::from_value(test).unwrap());
        test.is_none_or(|test| json_patch::patch(&mut value.clone(), &[test]).is_ok())
    }

    #[test]
    fn test_operation_treats_a_missing_field_as_null() {
        let value = json!({ "metadata": { "name": "a", "labels": null }, "list": [1] });
        assert!(holds(&value, "/metadata/finalizers", Value::Null));
        assert!(holds(&value, "/metadata/labels", Value::Null));
        assert!(!holds(&value, "/metadata/finalizers", json!([])));
        assert!(!holds(&value, "/metadata/name", Value::Null));
        // The rule does not apply below a missing value or past the end of a list.
        assert!(!holds(&value, "/status/phase", Value::Null));
        assert!(!holds(&value, "/list/1", Value::Null));
    }

    fn applied(mut value: Value, operations: &[Value]) -> Result<(), OperationError> {
        let mut patcher = Patcher::default();
        let parsed = |operation: &Value| serde_json::from_value(operation.clone()).unwrap();
        operations.iter().try_for_each(|operation| patcher.apply(&mut value, parsed(operation)))
    }

    #[test]
    fn patch_operations_enforce_the_nesting_depth_limit() {
        let nested = |levels: usize| (0..levels).fold(json!(1), |inner, _| json!({ "a": inner }));
        let value = json!({ "a": nested(39), "b": nested(24), "c": nested(25) });
        let path = "/a".repeat(40);
        for op in ["add", "replace", "copy", "move"] {
            let with = |name: &str| {
                let from = format!("/{name}");
                let operation =
                    json!({ "op": op, "path": path, "from": from, "value": value[name] });
                applied(value.clone(), &[operation])
            };
            assert!(with("b").is_ok(), "{op}");
            assert!(matches!(with("c"), Err(OperationError::TooDeep)), "{op}");
        }
    }

    #[test]
    fn copies_and_moves_are_limited() {
        let value = json!({ "a": vec![0; 100_000] });
        let copies = vec![json!({ "op": "copy", "from": "/a", "path": "/b" }); 20];
        assert!(matches!(applied(value.clone(), &copies), Err(OperationError::TooLarge)));
        let shifts = vec![json!({ "op": "add", "path": "/a/0", "value": 1 }); 300];
        assert!(matches!(applied(value, &shifts), Err(OperationError::TooCostly)));
    }
}
