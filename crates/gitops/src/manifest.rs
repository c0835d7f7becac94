//! Reads the manifest of an object from the applied commit, and blames its fields.

use std::{collections::BTreeMap, ops::Range, sync::PoisonError};

use kinds::ownership::WrittenFields;
use model::Key;
use render::edit::{self, Repository, Rewritten};
use report::{
    git_host::WebAddress,
    manifest::{CommitSummary, Comparable, FieldOrigin, ManifestReport, redacted},
};
use serde_json::Value;
use state::View;
use tokio_util::sync::CancellationToken;

use crate::{
    error::Error,
    source::SourceSync,
    write_back::{commit::EditBase, repository::SourceRepository},
};

impl SourceSync {
    /// The fields of an object's manifest; `None` if the mirror lacks the applied commit.
    pub async fn written_fields(&self, key: Key, view: &View) -> Option<WrittenFields> {
        let (head, cache) = (view.head_of(&self.name)?.commit.clone(), self.render_cache.clone());
        let find = move |repository: &mut SourceRepository| {
            let rendered = repository.render(&head).ok()?;
            let manifests = rendered
                .manifests()
                .with_custom(repository.context.view.kinds(), &mut Default::default());
            cache.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(rendered);
            Some(manifests.object(&key)?.written_fields)
        };
        self.in_repository(view, find).await.ok()?
    }

    /// The report with all files; `None` if the object is not in the applied commit.
    pub async fn manifest(&self, key: Key, view: &View) -> Result<Option<ManifestReport>, Error> {
        let Some(head) = view.head_of(&self.name).map(|head| head.commit.clone()) else {
            return Ok(None);
        };
        let (cache, web) = (self.render_cache.clone(), WebAddress::of(&self.mirror.remote().url));
        let permit = self.blame_permits.clone().acquire_owned().await;
        let read = move |repository: &mut SourceRepository| {
            // This thread holds the permit, because it keeps running if the client disconnects.
            let (_permit, cancellation) = (permit, repository.context.cancellation.clone());
            repository.with_edit_base(Some(&head), |base| {
                // A follower has rendered nothing before.
                cache
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .get_or_insert_with(|| base.known.clone());
                let now = Rewritten::nothing(base.known.manifests().clone());
                let mut report =
                    base.with_repository(&now, |files| locate(base, files, &now, &key))?;
                blame(base, web.as_ref(), &cancellation, &mut report);
                Some(report)
            })
        };
        self.in_repository(view, read).await?
    }
}

/// The report without commits and files.
fn locate(
    base: &EditBase<'_>,
    repository: &Repository<'_>,
    now: &Rewritten,
    key: &Key,
) -> Option<ManifestReport> {
    let (live, kinds) = (base.view.object(key)?, repository.kinds);
    let found = now.manifests.with_custom(kinds, &mut Default::default()).object(key)?;
    let desired = redacted(live, edit::as_in_file(repository, now, &found.object));
    let synced = delivery::runtime_fields::merged(live, &found.object, &found.written_fields);
    let synced = kinds.adopt(live, &synced).unwrap_or(synced);
    let mut comparable =
        Comparable { desired: redacted(live, synced.value()), live: redacted(live, live.value()) };
    if key.kind == model::GroupKind::new("", "Pod") {
        kinds::unplace(&mut comparable.desired);
        kinds::unplace(&mut comparable.live);
    }
    if base.view.origin(key)?.open
        && let Some(replicas) = comparable.desired.pointer_mut("/spec/replicas")
    {
        *replicas = comparable.live["spec"]["replicas"].clone();
    }
    let lines = edit::provenance(repository, now, key, &desired).into_iter();
    Some(ManifestReport {
        source: base.source.to_owned(),
        commit: base.known.commit().to_string(),
        file: found.file,
        line: found.line,
        fields: lines
            .map(|(pointer, (file, line))| {
                (pointer, FieldOrigin { file, line, commit: None, url: None })
            })
            .collect(),
        desired,
        comparable,
        ..ManifestReport::default()
    })
}

/// Adds commits, links and files. A field from a remote base has none of them.
fn blame(
    base: &EditBase<'_>,
    web: Option<&WebAddress>,
    cancellation: &CancellationToken,
    report: &mut ManifestReport,
) {
    let (head, mut blamed) = (base.known.commit(), BTreeMap::new());
    for (pointer, field) in report.fields.iter_mut().take_while(|_| !cancellation.is_cancelled()) {
        let lines = blamed.entry(field.file.clone()).or_insert_with(|| {
            let bytes = base.reader.read_path(head, &field.file).ok()??;
            let text = String::from_utf8_lossy(&bytes).into_owned();
            report.files.insert(field.file.clone(), text.clone());
            Some((
                Vec::from_iter(text.lines().map(str::to_owned)),
                base.reader.blame(head, &field.file).unwrap_or_default(),
            ))
        });
        let Some((text, commits)) = lines else { continue };
        field.url = web.map(|web| web.line(&report.commit, &field.file, field.line));
        let value = report.desired.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let changes = extent(text, field.line, value).filter_map(|at| commits.get(at)?.as_ref());
        let Some(commit) = changes.max_by_key(|commit| commit.committer.at) else { continue };
        let id = field.commit.insert(commit.id.to_string());
        report.commits.entry(id.clone()).or_insert_with(|| CommitSummary {
            author: commit.author.name.clone(),
            time: commit.author.at.to_string(),
            subject: commit.subject.clone(),
            url: web.map(|web| web.commit(id)),
        });
    }
}

/// The indexes of the lines of a value: several for a block scalar or a whole file.
fn extent(text: &[String], line: u32, value: &str) -> Range<usize> {
    let (first, count) = ((line as usize).saturating_sub(1), value.lines().count());
    let starts_at = |at: &usize| {
        let lines = text.iter().skip(*at).take(count).map(|line| line.trim());
        count > 0 && lines.eq(value.lines().map(str::trim))
    };
    first..[first, first + 1].into_iter().find(starts_at).map_or(first + 1, |at| at + count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_scalar_is_blamed_on_all_its_lines() {
        let text = ["a: |", "  x", "  y", r#"b: "x\ny""#, "c: 1"].map(str::to_owned);
        assert_eq!(extent(&text, 1, "x\ny\n"), 0..3);
        assert_eq!(extent(&text, 4, "x\ny"), 3..4);
        assert_eq!(extent(&text, 1, &text.join("\n")), 0..5);
    }
}
