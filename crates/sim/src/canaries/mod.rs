//! Canary and blue-green releases in the simulator: the commands of scripts, and simulated traffic.

mod invariants;
#[cfg(test)]
mod tests;
pub(crate) mod traffic;

use std::collections::BTreeMap;

use canary::{Release, history::VersionHistory};
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{ConfigMap, Pod},
    discovery::v1::EndpointSlice,
    policy::v1::PodDisruptionBudget,
};
use kinds::canary::{Split, stable_copy_name};
use model::{Key, NodeName, Object};
use state::{Expect, Op, Part, View};

use super::{
    commands::{CommandResult, Stage, parse, span},
    manifest,
    world::World,
};

impl Stage {
    /// `canary promote|full|abort DEPLOYMENT`, `canary traffic TIME ERROR-PERCENT`,
    /// `canary autoscale MEMORY-MIB`, `canary status`, `canary damage|repair|discard` for records
    pub(super) fn perform_canary(&mut self, words: &[&str]) -> CommandResult {
        let (view, now) = (self.world.view().ok_or("no leader")?, self.world.clocks().now);
        match words {
            ["status"] => self.world.story.say(&describe(&view)),
            ["damage"] => self.world.rename_in_records(&view, "deferred", "postponed")?,
            ["repair"] => self.world.rename_in_records(&view, "postponed", "deferred")?,
            ["discard"] => {
                let delete = |record: &Object| Op::Delete {
                    key: record.key().clone(),
                    uid: record.uid().to_owned(),
                    grace_seconds: None,
                };
                self.world.write(canary::unreadable::records(&view).map(delete).collect())?;
            }
            ["traffic", time, errors] => {
                self.load.send_requests(&mut self.world, span(time)?, parse(errors)?)
            }
            ["autoscale", mib] => self.load.autoscale(&mut self.world, parse(mib)?),
            [verb @ ("promote" | "full" | "abort"), name] => {
                let (namespace, name) = manifest::split(name);
                let mut release =
                    canary::of_deployment(&view, &Key::of::<Deployment>(namespace, name))
                        .ok_or("no release")?
                        .0
                        .clone();
                match *verb {
                    "abort" => release.abort("admin", "wrong prices", now)?,
                    _ => release.promote(*verb == "full", "admin", "looks good", now)?,
                }
                self.world.write(vec![Op::Put {
                    object: release.to_object(),
                    expect: Expect::Any,
                    part: Part::Main,
                }])?;
            }
            _ => {
                return Err(
                    "canary promote|full|abort NAME, canary traffic TIME PERCENT, canary status"
                        .to_owned(),
                );
            }
        }
        Ok(())
    }
}

impl World {
    /// Renames a field in the records of all releases, as a change of their format would.
    fn rename_in_records(&mut self, view: &View, from: &str, to: &str) -> CommandResult {
        let readable = canary::records(view).map(|(record, _)| record);
        for record in readable.chain(canary::unreadable::records(view)) {
            let json = String::from_utf8_lossy(record.bytes()).replace(from, to);
            let object = Object::from_slice(json.as_bytes()).map_err(|error| error.to_string())?;
            self.write(vec![Op::Put { object, expect: Expect::Any, part: Part::Main }])?;
        }
        Ok(())
    }

    /// Stores the records on the status branch, in a cluster without a commit.
    pub(super) fn restore_releases(&mut self) {
        let Some(view) = self.view().filter(|view| view.head().is_none()) else { return };
        let files = self
            .repository
            .status_tree
            .iter()
            .filter(|(path, _)| path.starts_with(report::canaries::CANARIES));
        for object in Vec::from_iter(
            files
                .filter_map(|(_, file)| {
                    Release::import(file).ok().or_else(|| VersionHistory::import(file))
                })
                .filter(|one| view.object(one.key()).is_none()),
        ) {
            drop(self.write(vec![Op::Put { object, expect: Expect::Absent, part: Part::Main }]));
        }
    }
}

/// The releases, the ready pods of each Service with their image and configuration, and budgets.
fn describe(view: &View) -> String {
    let mut text = String::from_iter(
        canary::active(view).map(|one| format!("{} {}\n", one.commit, one.status)),
    );
    let mut services = BTreeMap::<_, BTreeMap<String, usize>>::new();
    for (object, slice) in view.list::<EndpointSlice>(Some("default")) {
        let ready = slice
            .endpoints
            .iter()
            .flatten()
            .filter(|one| agent_core::network::rules::conditions(one).0);
        for endpoint in ready {
            let pod = endpoint
                .target_ref
                .as_ref()
                .and_then(|pod| view.get::<Pod>("default", pod.name.as_ref()?));
            let share = Split::of(slice)
                .filter(|split| split.contains(endpoint))
                .map(|split| format!(" at {}%", split.weight));
            let version = pod.and_then(|pod| version_of(view, pod)).unwrap_or_default()
                + &share.unwrap_or_default();
            *services
                .entry(object.controller().map(|one| one.name.clone()).unwrap_or_default())
                .or_default()
                .entry(version)
                .or_default() += 1;
        }
    }
    for (service, versions) in services {
        text += &format!(
            "{service} → {}\n",
            Vec::from_iter(versions.iter().map(|(version, count)| format!("{count} × {version}")))
                .join(", ")
        );
    }
    for (object, budget) in view.list::<PodDisruptionBudget>(None) {
        let allowed = budget.status.as_ref().and_then(|status| status.disruptions_allowed);
        text += &format!("{} allows {}\n", object.key(), allowed.unwrap_or(0));
    }
    text
}

fn version_of(view: &View, pod: &Pod) -> Option<String> {
    let (spec, set) = (pod.spec.as_ref()?, pod.metadata.owner_references.as_ref()?.first()?);
    let assigned =
        controllers::cluster::assign::objects_for(view, &NodeName::new(spec.node_name.as_ref()?));
    let mut text = spec.containers.first()?.image.clone()?;
    for key in controllers::cluster::assign::used_by(spec, "default")
        .into_iter()
        .filter(|key| !key.name.starts_with("kube-"))
    {
        let copy =
            assigned.get(&Key::of::<ConfigMap>("default", &stable_copy_name(&set.name, &key.name)));
        let data =
            copy.or(assigned.get(&key)).and_then(|one| one.view::<ConfigMap>()?.data.clone());
        text.extend(data.into_iter().flatten().map(|(name, value)| format!(" {name}={value}")));
    }
    Some(text)
}
