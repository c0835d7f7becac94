//! The commands of scripts.

use std::{collections::BTreeMap, time::Duration};

use model::{CommitId, Quantity};
use serde_json::Value;

use super::{
    canaries::traffic::ClientLoad,
    chat::Chat,
    manifest::{self, ObjectOptions},
    repository::Tree,
    settle::Rest,
    world::World,
};

/// Default time limit of `settle`: longer than any deadline of a commit.
const SETTLE: Duration = Duration::from_secs(20 * 60);

/// A world, and the actions of its users.
#[derive(Debug)]
pub(super) struct Stage {
    pub(super) world: World,
    /// The files for the next commit.
    pub(super) tree: Tree,
    deployments: BTreeMap<String, ObjectOptions>,
    /// The commit that the files come from, until a user edits them.
    pub(super) pulled: Option<CommitId>,
    /// The directory for new files, with a trailing `/`; empty for the repository root.
    pub(super) folder: String,
    pub(super) load: ClientLoad,
}

pub(super) type CommandResult = Result<(), String>;

impl Stage {
    pub(super) fn new(world: World) -> Self {
        Self {
            world,
            tree: Tree::new(),
            deployments: BTreeMap::new(),
            pulled: None,
            folder: String::new(),
            load: ClientLoad::default(),
        }
    }

    /// The story since the last call.
    pub(super) fn story(&mut self) -> String {
        self.world.story.take()
    }

    /// The names of all workloads that the files had so far.
    pub(super) fn workloads(&self) -> Vec<String> {
        self.deployments.keys().cloned().collect()
    }

    /// The first invariant violation.
    pub(super) fn failure(&self) -> Option<&str> {
        self.world.failure.as_deref()
    }

    /// Runs one command; `body` has the lines below it.
    pub(super) fn perform(&mut self, command: &str, body: &str) -> CommandResult {
        let words: Vec<&str> = command.split_whitespace().collect();
        let Some((keyword, rest)) = words.split_first() else { return Ok(()) };
        if let Some(command) = command.strip_prefix("try ") {
            // A command that cannot run now is skipped.
            let _refused = self.perform(command, body);
            return Ok(());
        }
        self.pull();
        let needs_servers = !["servers", "hide", "chaos", "chat"].contains(keyword);
        if needs_servers && self.world.log.servers.is_empty() {
            self.world.add_servers(1);
        }
        match (*keyword, rest) {
            ("servers", [count]) => self.world.add_servers(parse(count)?),
            ("nodes", rest) => self.nodes(rest)?,
            ("deploy", [name, words @ ..]) => self.deploy(name, words),
            ("deploy-many", [prefix, count, words @ ..]) => {
                (0..parse::<u32>(count)?).for_each(|n| self.deploy(&format!("{prefix}{n}"), words));
            }
            ("service", [name, words @ ..]) => {
                let value = manifest::service(name, &manifest::words(words));
                self.put(&format!("{name}-service.yaml"), &value);
            }
            ("config", [name, words @ ..]) => {
                let value = manifest::config_map(name, &manifest::words(words));
                self.put(&format!("{name}-config.yaml"), &value);
            }
            ("claim", [name, words @ ..]) => {
                let value = manifest::claim(name, &manifest::words(words));
                self.put(&format!("{name}-claim.yaml"), &value);
            }
            ("pod", [name, words @ ..]) => {
                let value = manifest::pod(name, &manifest::words(words));
                self.put(&format!("{name}-pod.yaml"), &value);
            }
            ("job", [name, words @ ..]) => {
                let value = manifest::job(name, &manifest::words(words));
                self.put(&format!("{name}-job.yaml"), &value);
            }
            ("cron-job", [name, words @ ..]) => {
                let value = manifest::cron_job(name, &manifest::words(words));
                self.put(&format!("{name}-cron-job.yaml"), &value);
            }
            (kind @ ("autoscaler" | "budget" | "quota"), [name, limit]) => {
                self.put(
                    &format!("{name}-{kind}.yaml"),
                    &manifest::limiter(kind, name, parse(limit)?),
                );
            }
            ("namespace", [name]) => {
                self.put(&format!("{name}-namespace.yaml"), &manifest::namespace(name));
            }
            ("file", [path]) => {
                self.tree.insert((*path).to_owned(), body.as_bytes().into());
            }
            ("remove", ["*"]) => self.tree.clear(),
            ("remove", [path]) => {
                self.tree.remove(*path).ok_or_else(|| format!("file {path} not found"))?;
            }
            ("commit", [name, ..]) => {
                let message = command.split_once(name).map_or("", |(_, rest)| rest.trim());
                self.commit(name, message);
            }
            ("revert", [bad, "as", name]) => self.revert(bad, name)?,
            ("settle", limit) => self.settle(limit)?,
            ("wait", [span]) => {
                let until = self.world.now + self::span(span)?;
                self.world.run_until(until);
            }
            ("check", []) => self.world.examine_rest(),
            ("hide", commands) => commands.iter().for_each(|v| self.world.story.hide(v, true)),
            ("tell", commands) => commands.iter().for_each(|v| self.world.story.hide(v, false)),
            ("image", [image, how @ ..]) => self.image(image, how)?,
            ("chaos", [seed]) => self.world.enable_chaos(parse(seed)?),
            ("chat", []) => self.world.chat = Some(Chat::default()),
            ("chat", [state]) => self.set_chat(state)?,
            ("clients", [count]) => self.world.set_clients(parse(count)?),
            ("canary", rest) => self.perform_canary(rest)?,
            ("peace", []) => self.heal_and_settle(),
            _ => return self.perform_fault(keyword, rest),
        }
        Ok(())
    }

    // --- files and commits ---

    pub(super) fn put(&mut self, path: &str, value: &Value) {
        self.tree.insert(format!("{}{path}", self.folder), manifest::yaml(value).into());
    }

    pub(super) fn put_namespace(&mut self, name: &str) {
        self.put(&format!("{name}-namespace.yaml"), &manifest::namespace(name));
    }

    pub(super) fn put_config(&mut self, name: &str, word: &str) {
        let value = manifest::config_map(name, &manifest::words(&[word]));
        self.put(&format!("{name}-config.yaml"), &value);
    }

    /// Writes the manifest of a workload. Options that are missing keep their earlier values.
    pub(super) fn deploy(&mut self, name: &str, words: &[&str]) {
        let options = self.deployments.entry(name.to_owned()).or_default();
        options.extend(manifest::words(words));
        let value = manifest::deployment(name, options);
        self.put(&format!("{name}.yaml"), &value);
    }

    /// Commits the files and pushes. `message` may have trailers after ` | `, and more
    /// paragraphs after ` || `.
    pub(super) fn commit(&mut self, name: &str, message: &str) {
        let tree = self.tree.clone();
        self.commit_tree(name, tree, &commit_message(name, message));
    }

    pub(super) fn commit_tree(&mut self, name: &str, tree: Tree, message: &str) -> CommitId {
        let world = &mut self.world;
        let parent = world.repository.tip.clone();
        let id = world.repository.commit(tree, message, parent, world.now);
        world.story.names.give(id.as_str(), name);
        world.story.names.give(id.short(), name);
        self.push(Some(id.clone()));
        id
    }

    /// Moves the branch; the servers are notified, unless the remote is down.
    pub(super) fn push(&mut self, tip: Option<CommitId>) {
        self.world.repository.tip = tip.clone();
        self.tree = self.world.repository.tip_tree();
        self.pulled = tip;
        if !self.world.repository.is_down {
            self.world.schedule_poll(Duration::from_millis(100));
        }
    }

    /// Updates the working copy with mainstay's commits, unless it has user changes.
    pub(super) fn pull(&mut self) {
        let repository = &self.world.repository;
        let of = |id: &CommitId| repository.get(id).map(|c| &c.tree);
        let clean = self.pulled.as_ref().and_then(of) == Some(&self.tree);
        if clean && self.pulled != repository.tip {
            self.tree = repository.tip_tree();
            self.pulled = repository.tip.clone();
        }
    }

    pub(super) fn revert(&mut self, bad: &str, name: &str) -> CommandResult {
        let id = self.commit_id(bad)?;
        let tree =
            self.world.repository.reverted(&id).ok_or_else(|| format!("commit {bad} not found"))?;
        let message = format!("Revert \"{bad}\"\n\nThis reverts commit {}.\n", id.as_str());
        self.commit_tree(name, tree, &message);
        Ok(())
    }

    pub(super) fn commit_id(&self, name: &str) -> Result<CommitId, String> {
        let mut ids = self.world.repository.ids();
        ids.find(|id| self.world.story.names.of(id.as_str()) == name)
            .cloned()
            .ok_or_else(|| format!("commit {name} not found"))
    }

    // --- time ---

    fn settle(&mut self, limit: &[&str]) -> CommandResult {
        let limit = limit.first().map_or(Ok(SETTLE), |limit| span(limit))?;
        match self.world.settle(limit) {
            Rest::Reached => self.world.examine_rest(),
            Rest::Missed(what) => {
                let now = self.world.now;
                self.world.story.tell(now, "not settled:", &what);
            }
        }
        Ok(())
    }

    // --- machines ---

    fn nodes(&mut self, rest: &[&str]) -> CommandResult {
        let (options, names): (Vec<&str>, Vec<&str>) = rest.iter().partition(|w| w.contains('='));
        let options = manifest::words(&options);
        let amount = |key: &str, usual: &str| {
            let text = options.get(key).map_or(usual, String::as_str);
            Quantity::parse(text).map_err(|e| format!("{key}: {e:?}"))
        };
        let (cpu, memory) = (amount("cpu", "4")?, amount("memory", "8Gi")?);
        let labels = options.iter().filter_map(|(key, value)| {
            Some((key.strip_prefix("label.")?.to_owned(), value.clone()))
        });
        let labels: BTreeMap<String, String> = labels.collect();
        for name in names {
            self.world.add_node(name, cpu.as_milli(), memory.as_units(), labels.clone());
        }
        Ok(())
    }

    fn set_chat(&mut self, state: &str) -> CommandResult {
        let chat = self.world.chat.as_mut().ok_or("run `chat` before adding the first server")?;
        (chat.is_down, chat.is_mute) = match state {
            "down" => (true, false),
            "mute" => (false, true),
            "up" => (false, false),
            _ => return Err("chat up|down|mute".to_owned()),
        };
        Ok(())
    }

    fn image(&mut self, image: &str, how: &[&str]) -> CommandResult {
        let (behaviour, image) = (&mut self.world.behaviour, image.to_owned());
        match how {
            ["good"] => {
                behaviour.missing.remove(&image);
                behaviour.never_ready.remove(&image);
                behaviour.sick.remove(&image);
                behaviour.stubborn.remove(&image);
                behaviour.ending.remove(&image);
            }
            ["missing"] => drop(behaviour.missing.insert(image)),
            ["never-ready"] => drop(behaviour.never_ready.insert(image)),
            ["sick"] => drop(behaviour.sick.insert(image)),
            ["stubborn"] => drop(behaviour.stubborn.insert(image)),
            ["exits", code, "after", after] => {
                behaviour.ending.insert(image, (parse(code)?, span(after)?));
            }
            ["says", words @ ..] => {
                behaviour.last_words.insert(image, words.join(" "));
            }
            _ => {
                return Err(
                    "image x good|missing|never-ready|sick|stubborn|exits N after T|says WORDS"
                        .into(),
                );
            }
        }
        Ok(())
    }
}

/// The message of the commit `name`, from an optional subject and trailers after ` | `.
pub(super) fn commit_message(name: &str, message: &str) -> String {
    let (subject, trailers) = match message.strip_prefix("| ") {
        Some(trailers) => ("", trailers),
        None => message.split_once(" | ").unwrap_or((message, "")),
    };
    let subject = if subject.is_empty() { name } else { subject };
    let trailers = trailers.replace(" || ", "\n\n").replace(" | ", "\n");
    match trailers.trim() {
        "" => format!("{subject}\n"),
        trailers => format!("{subject}\n\n{trailers}\n"),
    }
}

pub(super) fn parse<T: std::str::FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{text:?} is not a number"))
}

/// Parses a duration: `100ms`, `30s`, `5m`, `2h`.
pub(super) fn span(text: &str) -> Result<Duration, String> {
    let split = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let number: u64 = parse(number)?;
    let ms = match unit {
        "ms" => 1,
        "s" => 1000,
        "m" => 60_000,
        "h" => 3_600_000,
        _ => {
            return Err(format!(
                "{text:?} is not a duration; use a value such as 100ms, 30s, 5m or 2h"
            ));
        }
    };
    Ok(Duration::from_millis(number * ms))
}
