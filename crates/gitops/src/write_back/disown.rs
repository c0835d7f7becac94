//! The commit of `mainstay disown`. The live objects get their new owner first, so that applying
//! the commit neither deletes nor changes them.

use apiserver::{DisownReport, DisownRequest, Failure, Peer, StoreBackend};
use delivery::{
    disown::{DISOWNS_TRAILER, DisownPlan, Disowner},
    purpose::VIA_TRAILER,
    unpushed,
};
use git::{Message, Person};
use kinds::ownership::committing_accounts::{self as list, USER_PREFIX};
use model::{CommitFailure, CommitId, Object, Revision};
use state::{Command, Expect, Op, Outcome, Part, View};

use super::{promotion::person, repository::SourceRepository};
use crate::{
    committing_accounts::{account_commits, set_users},
    error::api_failure,
    plan::preview::PlanMode,
    source::SourceSync,
    status::status_writer::committer,
};

const VIA: &str = "mainstay disown";

/// Maximum number of commits that are reverted; each is rendered.
const COMMITS_MAX: usize = 1000;

impl SourceSync {
    /// Takes a ServiceAccount's commits out of the source. `store` reaches the leader.
    pub async fn disown(
        &self,
        request: DisownRequest,
        who: Peer,
        store: &dyn StoreBackend,
    ) -> Result<DisownReport, Failure> {
        let (view, user) =
            (self.store.view(), format!("{USER_PREFIX}{}:{}", request.namespace, request.account));
        let head = self.disown_base(&view).await?;
        let (author, account) = (person(&who), user.clone());
        let prepared = self
            .in_repository(&view, move |repository| prepare(repository, &head, &account, &author));
        let (commit, marked, mut report) =
            prepared.await.map_err(|e| Failure::unavailable(e.to_string()))??;
        if request.dry_run {
            return Ok(report);
        }
        let mut undo = Vec::new();
        let pushing = async {
            for object in marked {
                let (before, revision) = (view.object(object.key()).cloned(), object.revision());
                let stored_at = replace(store, object, revision).await?;
                undo.extend(before.map(|before| (before, stored_at)));
            }
            self.push_if_valid(commit, &who).await
        };
        let pushed = pushing.await;
        // After any other failure the commit may be on the branch, and would prune unmarked
        // objects.
        let is_refused = pushed.as_ref().is_err_and(|failure| failure.code.is_client_error());
        for (before, revision) in undo.into_iter().filter(|_| is_refused) {
            // An object that was written meanwhile keeps its owner, which the next attempt expects.
            replace(store, before, revision).await.ok();
        }
        report.commit = Some(pushed?.to_string());
        let view = self.store.view();
        let listed_as = delivery::release_hooks::record_owner(&view, &self.name);
        let entries = view.object(&list::key()).into_iter().flat_map(list::entries);
        let others = entries.filter(|(source, other)| *source == listed_as && *other != user);
        store.propose(set_users(&view, listed_as, others.map(|(_, other)| other))).await?;
        Ok(report)
    }

    /// The applied commit, if the source can be written and has nothing unpushed.
    async fn disown_base(&self, view: &View) -> Result<CommitId, Failure> {
        if let Err(CommitFailure::Forbidden(why)) = self.may_write() {
            return Err(Failure::forbidden(why));
        }
        if view.object(&list::key()).is_none() {
            return Err(Failure::conflict(
                "not all servers keep runtime state: upgrade them first",
            ));
        }
        self.prefetch().await;
        let head = view.head_of(&self.name).filter(|_| unpushed::of(view, &self.name).is_none());
        let not_synced = || Failure::conflict("the source is not in sync: see `mainstay status`");
        head.map(|head| head.commit.clone()).ok_or_else(not_synced)
    }

    async fn push_if_valid(&self, commit: CommitId, who: &Peer) -> Result<CommitId, Failure> {
        let plan = self.plan_commit(commit.clone(), PlanMode::Merged).await?;
        if !plan.problems.is_empty() {
            return Err(Failure::invalid("the commit would be rejected", plan.problems));
        }
        self.push_merged(commit, "Merge the removal of runtime state".to_owned(), VIA, who).await
    }
}

/// Stores the commit in the mirror; also returns the live objects with their new owner.
fn prepare(
    repository: &mut SourceRepository,
    head: &CommitId,
    user: &str,
    author: &Person,
) -> Result<(CommitId, Vec<Object>, DisownReport), Failure> {
    let (mirror, keyring) = (repository.mirror.clone(), repository.context.keyring.clone());
    let commits = account_commits(&mirror, head).map_err(|e| api_failure(&e))?.remove(user);
    let commits = commits
        .ok_or_else(|| Failure::not_found(format!("{user} has no commits in this source")))?;
    if commits.len() > COMMITS_MAX {
        return Err(Failure::bad_request(format!(
            "{user} has more than {COMMITS_MAX} commits: annotate its objects with \
             kustomize.toolkit.fluxcd.io/prune: disabled, then remove their files"
        )));
    }
    let disowner = Disowner { user, open: &|object| keyring.open(object).ok() };
    let plan = repository.for_source(|source| disowner.plan(source, head, &commits));
    let DisownPlan { files, marked, skipped } =
        plan.map_err(|e| Failure::unavailable(e.to_string()))?;
    let paths = mirror.reader().and_then(|reader| reader.changed_paths(head, &files));
    let report = DisownReport {
        commit: None,
        objects: marked.iter().map(|object| object.key().to_string()).collect(),
        skipped: skipped.iter().map(ToString::to_string).collect(),
        files: paths.map_err(|e| api_failure(&e))?.into_iter().collect(),
    };
    let message = Message {
        subject: format!("Remove the runtime state of {}", user.trim_start_matches(USER_PREFIX)),
        body: format!(
            "These objects do not change in the cluster:\n\n{}",
            report.objects.join("\n")
        ),
        trailers: [(VIA_TRAILER, VIA), (DISOWNS_TRAILER, user)]
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .into(),
    };
    let commit =
        mirror.commit(head, &files, &message, author, &committer()).map_err(|e| api_failure(&e))?;
    Ok((commit, marked, report))
}

/// Replaces an object that is at `revision`; returns its new revision.
async fn replace(
    store: &dyn StoreBackend,
    object: Object,
    revision: Revision,
) -> Result<Revision, Failure> {
    let modified =
        Failure::conflict(format!("{} was modified concurrently; try again", object.key()));
    let put = Op::Put { object, expect: Expect::At(revision), part: Part::Whole };
    match store.propose(vec![Command::Write(vec![put])]).await?.pop() {
        Some(Outcome::Done(revision)) => Ok(revision),
        _ => Err(modified),
    }
}
