//! Script commands that inject and clear faults.

use k8s_openapi::api::core::v1::{Node as CoreNode, Pod};
use model::{Key, NodeName};

use super::{
    commands::{CommandResult, Stage, parse, span},
    log::Disk,
    world::World,
};

impl Stage {
    /// Runs a fault command, or falls through to the witness commands.
    pub(super) fn perform_fault(&mut self, keyword: &str, rest: &[&str]) -> CommandResult {
        let world = &mut self.world;
        match (keyword, rest) {
            ("kill", ["leader"]) => {
                let leader = world.log.leader.ok_or("no leader")?;
                world.kill_server(leader);
            }
            ("kill", ["servers"]) => {
                (0..world.log.servers.len()).for_each(|server| world.kill_server(server));
            }
            ("lose", ["cluster"]) => world.lose_cluster(),
            ("lose", ["volumes", node]) => {
                let node = known(world, node)?;
                world.nodes.entry(node).and_modify(|node| node.machine.storage.lose());
            }
            ("back", ["up"]) => world.backup = world.view().map(|view| view.to_snapshot()),
            ("restore", ["backup"]) => world.restore_backup()?,
            ("kill", ["server", server]) => world.kill_server(server_of(world, server)?),
            ("start", ["servers"]) => {
                (0..world.log.servers.len()).for_each(|server| world.start_server(server));
            }
            ("start", ["server", server]) => world.start_server(server_of(world, server)?),
            ("fuse", ["push"]) => world.dies_after_push = true,
            ("fuse", [entries]) => world.fuse = Some(parse(entries)?),
            ("disk", ["full", server]) => world.break_disk(server_of(world, server)?, Disk::Full),
            ("disk", ["fails", server]) => {
                world.break_disk(server_of(world, server)?, Disk::Failing)
            }
            ("disk", ["free", server]) => world.free_disk(server_of(world, server)?),
            ("disk", ["damages", "snapshot", server]) => {
                world.log.damage_snapshot(server_of(world, server)?);
            }
            ("power", ["off", node]) => world.power_off(&known(world, node)?),
            ("power", ["on", node]) => world.power_on(&known(world, node)?),
            ("cut", [node]) => world.cut(&known(world, node)?),
            ("cut", [node, "from", server]) => {
                world.cut_from(&known(world, node)?, server_of(world, server)?);
            }
            ("tear", [node]) => world.break_session(&known(world, node)?),
            ("deafen", [node]) => world.deafen(&known(world, node)?),
            ("delay", [node, time]) => {
                let (node, delay) = (known(world, node)?, span(time)?);
                world.nodes.entry(node).and_modify(|node| node.delay = delay);
            }
            ("clock", [direction, time]) => world.set_clock(step_ms(direction, time)?),
            ("clock", [direction, time, "on", node]) => {
                world.set_clock_of(&known(world, node)?, step_ms(direction, time)?);
            }
            ("heal", [node]) => world.heal(&known(world, node)?),
            ("agent", ["stop", node]) => world.kill_agent(&known(world, node)?),
            ("agent", ["start", node]) => world.start_agent(&known(world, node)?),
            ("hang", [node]) => world.hang(&known(world, node)?, true),
            ("unhang", [node]) => world.hang(&known(world, node)?, false),
            ("crash", [what]) => self.crash(what, 1)?,
            ("crash", ["any", choice]) => self.crash_any(parse(choice)?)?,
            ("crash", [what, code]) => self.crash(what, parse(code)?)?,
            ("cordon", [node]) => world.unschedulable(node, true)?,
            ("uncordon", [node]) => world.unschedulable(node, false)?,
            ("drain", [node]) => world.drain(node)?,
            ("taint", [node, taint]) => world.taint(node, taint)?,
            ("untaint", [node, key]) => world.untaint(node, key)?,
            ("label", [node, label]) => {
                let (key, value) = label.split_once('=').ok_or("label a key=value")?;
                world.edit_node(node, |v| v["metadata"]["labels"][key] = value.into())?;
            }
            ("delete", ["pod", pod]) => self.delete_pod(pod)?,
            ("delete", ["any", choice]) => self.delete_any(parse(choice)?)?,
            ("delete", ["node", node]) => world.delete(Key::of::<CoreNode>("", node))?,
            ("delete", [key]) => {
                world.delete(Key::parse(key).map_err(|e| e.to_string())?)?;
            }
            _ => return self.perform_fencing(keyword, rest),
        }
        Ok(())
    }

    /// Ends every running container of a pod, or of all pods of a Deployment.
    fn crash(&mut self, what: &str, code: i32) -> CommandResult {
        let mut victims = Vec::new();
        for (node, machine) in self.world.nodes.iter().map(|(name, n)| (name, &n.machine)) {
            for (pod, _, id) in machine.running() {
                let short = self.world.story.names.of(&pod);
                if short == what || short.rsplit_once('-').is_some_and(|(stem, _)| stem == what) {
                    victims.push((node.clone(), id));
                }
            }
        }
        if victims.is_empty() {
            return Err(format!("no container of {what} is running"));
        }
        victims.iter().for_each(|(node, id)| self.world.end_container(node, id, code));
        Ok(())
    }

    /// Ends one of all running containers; `choice` may be any number.
    fn crash_any(&mut self, choice: usize) -> CommandResult {
        let nodes = self.world.nodes.iter();
        let running = nodes.flat_map(|(name, node)| {
            node.machine.running().into_iter().map(|(_, _, id)| (name.clone(), id))
        });
        let running: Vec<_> = running.collect();
        let (node, id) =
            running.get(choice % running.len().max(1)).ok_or("no container is running")?;
        self.world.end_container(node, id, 139);
        Ok(())
    }

    /// Deletes one of all pods; `choice` may be any number.
    fn delete_any(&mut self, choice: usize) -> CommandResult {
        let view = self.world.view().ok_or("no leader")?;
        let pods = view.list::<Pod>(None).map(|(object, _)| object.key().clone());
        let pods: Vec<Key> = pods.collect();
        let pod = pods.get(choice % pods.len().max(1)).ok_or("there is no pod")?;
        self.world.delete(pod.clone())
    }

    fn delete_pod(&mut self, pod: &str) -> CommandResult {
        let key = self.pod_key(pod)?;
        self.world.delete(key)
    }

    /// Finds the pod with this short name.
    pub(super) fn pod_key(&self, short: &str) -> Result<Key, String> {
        let view = self.world.view().ok_or("no leader")?;
        let mut pods = view.list::<Pod>(None).map(|(object, _)| object.key().clone());
        pods.find(|key| self.world.story.names.of(&key.name) == short)
            .ok_or_else(|| format!("pod {short} not found"))
    }
}

pub(super) fn known(world: &World, name: &str) -> Result<NodeName, String> {
    let name = NodeName::new(name);
    world.nodes.contains_key(&name).then_some(name).ok_or_else(|| "no such node".to_owned())
}

/// The index of a server in the log; scripts number servers from 1.
fn server_of(world: &World, number: &str) -> Result<usize, String> {
    let place = parse::<usize>(number)?.checked_sub(1);
    let place = place.filter(|place| *place < world.log.servers.len());
    place.ok_or_else(|| format!("there is no server {number}"))
}

/// The milliseconds of `ahead 1h`; negative for `back 1h`.
fn step_ms(direction: &str, time: &str) -> Result<i64, String> {
    let ms = i64::try_from(span(time)?.as_millis()).map_err(|e| e.to_string())?;
    match direction {
        "ahead" => Ok(ms),
        "back" => Ok(-ms),
        _ => Err("clock ahead|back 1h [on NODE]".to_owned()),
    }
}
