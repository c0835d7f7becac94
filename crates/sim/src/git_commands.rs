//! The commands of scripts about the repository and the sources in it.

use kinds::{GitSource, OnFailure, PathDeadline};

use super::{
    commands::{CommandResult, Stage, span},
    manifest,
};

impl Stage {
    /// Runs a repository command, or falls through to the queries.
    pub(super) fn perform_git(&mut self, keyword: &str, rest: &[&str]) -> CommandResult {
        let world = &mut self.world;
        match (keyword, rest) {
            ("remote", ["down"]) => world.repository.is_down = true,
            ("remote", ["mute"]) => world.repository.is_mute = true,
            ("remote", ["slow", time]) => world.repository.delay = span(time)?,
            ("remote", ["up"]) => world.repository.recover(),
            ("remote", ["protected"]) => world.repository.is_protected = true,
            ("remote", ["loses", "status"]) => world.repository.lose_status(),
            ("on-failure", ["revert"]) => world.on_failure = Some(OnFailure::Revert),
            ("on-failure", ["hold"]) => world.on_failure = Some(OnFailure::Hold),
            ("on-failure", ["ignore"]) => world.on_failure = Some(OnFailure::Ignore),
            ("path-deadline", [path, time]) => {
                let (path, seconds) = ((*path).to_owned(), span(time)?.as_secs());
                let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
                world.deadlines.push(PathDeadline { path, seconds });
            }
            ("force-push", [name]) => {
                let id = self.commit_id(name)?;
                self.push(Some(id));
            }
            ("write", [name]) => self.write_commit(name),
            ("scale", [workload, count, "as", name]) => {
                let count = count.parse().map_err(|_| format!("{count} is not a number"))?;
                self.operate(workload, Some(count), name)?;
            }
            ("restart", [workload, "as", name]) => self.operate(workload, None, name)?,
            ("rollback", ["as", name]) => self.roll_back(None, name)?,
            ("rollback", [target, "as", name]) => self.roll_back(Some(target), name)?,
            ("folder", [path]) => self.folder = format!("{path}/"),
            ("main", [path]) => world.path = (*path).to_owned(),
            ("source", [name, words @ ..]) => {
                let value = manifest::source(name, &self.world.source(), &manifest::words(words));
                self.put(&format!("{name}-source.yaml"), &value);
            }
            ("sources", []) => {
                let view = world.view().ok_or("no leader")?;
                let line = |(_, source): (&model::Object, &GitSource)| {
                    let name = source.metadata.name.as_deref().unwrap_or_default();
                    let ready = source.status.conditions.iter().find(|c| c.type_ == "Ready");
                    let ready = ready.map(|c| format!(" {} {}: {}", c.status, c.reason, c.message));
                    format!("{name}{}\n", ready.unwrap_or_default())
                };
                let text: String = view.list::<GitSource>(None).map(line).collect();
                world.story.say(&text);
            }
            _ => return self.ask(keyword, rest),
        }
        Ok(())
    }
}
