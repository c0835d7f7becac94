//! The commands of scripts about the repository and the sources in it.

use kinds::{GitSource, OnFailure, PathDeadline};

use super::{
    commands::{CommandResult, Stage, commit_message, span},
    manifest,
    repository::changed,
    world::World,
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
            ("rollback", ["failed", "as", name]) => self.revert_failed(name),
            ("branch", [name, "from", start, message @ ..]) => {
                self.commit_on_branch(name, start, &message.join(" "))?;
            }
            (how @ ("merge" | "pull"), [branch, "as", name, message @ ..]) => {
                self.merge(branch, how == "pull", name, &message.join(" "))?;
            }
            ("generated", [name, words @ ..]) => {
                let (deployment, kustomization) =
                    manifest::generated(name, &manifest::words(words));
                self.put(&format!("{name}/deployment.yaml"), &deployment);
                self.put(&format!("{name}/kustomization.yaml"), &kustomization);
            }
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

    /// Commits the changes of the working copy on top of `start`, without pushing them.
    fn commit_on_branch(&mut self, name: &str, start: &str, message: &str) -> CommandResult {
        let start = self.commit_id(start)?;
        let repository = &self.world.repository;
        let pulled = repository.tree_of(self.pulled.as_ref());
        let tree = changed(repository.tree_of(Some(&start)), &pulled, &self.tree);
        self.world.own_commit(name, tree, &commit_message(name, message), Some(&start));
        self.tree = pulled;
        Ok(())
    }

    /// Merges a branch and pushes the result; where both sides changed a file, the branch wins.
    /// After `git pull`, the branch is the first parent.
    fn merge(&mut self, branch: &str, is_pull: bool, name: &str, message: &str) -> CommandResult {
        let branch = self.commit_id(branch)?;
        let World { repository, story, now, .. } = &mut self.world;
        let tip = repository.tip.clone().ok_or("there is no commit to merge into")?;
        let own = repository.between(&tip, &branch);
        let fork = own.last().and_then(|oldest| repository.get(oldest)?.parent.as_ref());
        let (fork, theirs) = (repository.tree_of(fork), repository.tree_of(Some(&branch)));
        let tree = changed(repository.tip_tree(), &fork, &theirs);
        let parents = if is_pull { [branch, tip] } else { [tip, branch] };
        let id = repository.merge(tree, &commit_message(name, message), parents, *now);
        story.names.give(id.as_str(), name);
        story.names.give(id.short(), name);
        self.push(Some(id));
        Ok(())
    }
}
