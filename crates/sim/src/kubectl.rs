//! The writes of kubectl that scripts and random runs make.

use k8s_openapi::api::core::v1::Node as CoreNode;
use model::{Key, NodeName, Object};
use serde_json::{Value, json};
use state::{Command, Expect, Op, Part};

use super::{commands::CommandResult, world::World};

impl World {
    pub(super) fn write(&mut self, ops: Vec<Op>) -> CommandResult {
        let outcomes = self.propose(vec![Command::Write(ops)]);
        match outcomes.map_err(|_| "no leader")?.into_iter().next() {
            Some(state::Outcome::Refused(refusal)) => Err(refusal.to_string()),
            _ => Ok(()),
        }
    }

    pub(super) fn delete(&mut self, key: Key) -> CommandResult {
        let named = self.view().and_then(|view| Some(view.object(&key)?.uid().to_owned()));
        self.approved_claims.extend(named);
        self.write(vec![Op::Delete { key, uid: String::new(), grace_seconds: None }])
    }

    pub(super) fn edit_node(&mut self, node: &str, edit: impl FnOnce(&mut Value)) -> CommandResult {
        let view = self.view().ok_or("no leader")?;
        let key = Key::of::<CoreNode>("", node);
        let mut value = view.object(&key).ok_or_else(|| format!("no node {node}"))?.value();
        edit(&mut value);
        let object = Object::from_value(&value).map_err(|e| e.to_string())?;
        self.write(vec![Op::Put { object, expect: Expect::Any, part: Part::Main }])
    }

    pub(super) fn unschedulable(&mut self, node: &str, on: bool) -> CommandResult {
        self.edit_node(node, |value| match on {
            true => value["spec"]["unschedulable"] = true.into(),
            false => drop(value["spec"].as_object_mut().map(|s| s.remove("unschedulable"))),
        })
    }

    pub(super) fn drain(&mut self, node: &str) -> CommandResult {
        self.unschedulable(node, true)?;
        let view = self.view().ok_or("no leader")?;
        let delete = |o: &Object| {
            let (key, uid) = (o.key().clone(), o.uid().to_owned());
            Op::Delete { key, uid, grace_seconds: None }
        };
        let ops: Vec<Op> = view.pods_on(&NodeName::new(node)).map(delete).collect();
        if ops.is_empty() { Ok(()) } else { self.write(ops) }
    }

    pub(super) fn taint(&mut self, node: &str, taint: &str) -> CommandResult {
        let (key, effect) = taint.rsplit_once(':').ok_or("taint a key:NoSchedule")?;
        let at = self.now.to_time();
        let new = json!({ "key": key, "effect": effect, "timeAdded": at });
        self.edit_node(node, |value| match value["spec"]["taints"].as_array_mut() {
            Some(taints) => taints.push(new),
            None => value["spec"]["taints"] = json!([new]),
        })
    }

    pub(super) fn untaint(&mut self, node: &str, key: &str) -> CommandResult {
        self.edit_node(node, |value| {
            if let Some(taints) = value["spec"]["taints"].as_array_mut() {
                taints.retain(|t| t["key"] != key);
            }
        })
    }
}
