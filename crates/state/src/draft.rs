//! Builds the entry for commands: the proposer merges their objects with those of its View, so that
//! servers of all releases store the same bytes.

use super::immutable;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::Node;
use kinds::Commit;
use model::{Key, Object, RequestId, Revision, Timestamp};
use serde_json::json;

use super::{
    command::{
        Adopt, Base, Command, DesiredObject, Entry, Expect, FINAL_SINCE, LOG_VERSION, MERGED_SINCE,
        MergeResult, Op, Outcome, Part, Refusal,
    },
    merge::{
        Writer, is_built_in, is_recreated, merge_for_entry, new_node, parsed, revision_of,
        wanted_with_runtime_fields,
    },
    view::{View, is_hook},
};

/// Maximum times that a merged entry can turn out to be outdated. The next attempt is merged at
/// apply time, so that concurrent writers of one object cannot starve each other.
const OUTDATED_MAX: u32 = 8;

/// The annotation with the time at which a commit last changed the schedule of a CronJob.
pub const SCHEDULE_CHANGED_AT: &str = "local.mainstay.io/schedule-changed-at";

/// The commands of one entry, before their objects are merged.
#[derive(Clone, Debug)]
pub struct Draft {
    commands: Vec<Command>,
    /// The number of its entries that were outdated.
    outdated: u32,
}

impl Draft {
    /// The draft of these commands.
    pub fn new(commands: Vec<Command>) -> Self {
        Self { commands, outdated: 0 }
    }

    /// The entry to propose, for servers that all read Raft log version `format`.
    pub fn entry(&self, view: &View, id: RequestId, at: Timestamp, format: u16) -> Entry {
        let commands = self.commands.iter().cloned();
        let version = match format {
            FINAL_SINCE.. if self.outdated < OUTDATED_MAX => format.min(LOG_VERSION),
            MERGED_SINCE.. => MERGED_SINCE,
            _ => return Entry::new(id, at, commands.collect()),
        };
        let merger = Merger { view, at, is_final: version >= FINAL_SINCE };
        Entry { version, id, at, commands: commands.map(|one| merger.command(one)).collect() }
    }

    /// Notes the outcomes of the last entry. Returns a revision when the entry was outdated: a new
    /// one must be proposed, with a new id, from a View that has this revision.
    ///
    /// A commit in several parts is not repeated here, since it must begin with its first part.
    pub fn again(&mut self, outcomes: &[Outcome]) -> Option<Revision> {
        let Some(Outcome::Refused(Refusal::Outdated { revision, .. })) = outcomes.first() else {
            return None;
        };
        self.outdated += 1;
        let is_part = |command: &Command| matches!(command, Command::Adopt(one) if one.parts > 1);
        (!self.commands.iter().any(is_part)).then_some(*revision)
    }
}

/// Merges the objects of commands with those of a View.
struct Merger<'a> {
    view: &'a View,
    at: Timestamp,
    /// Whether all servers read version 4. Otherwise, what cannot be merged here stays as it is.
    is_final: bool,
}

impl Merger<'_> {
    fn command(&self, mut command: Command) -> Command {
        match &mut command {
            Command::Write(ops) => ops.iter_mut().for_each(|op| self.op(op)),
            Command::Adopt(adopt) => self.adopt(adopt),
            Command::ObserveNode { node, labels, status, merged, .. } if self.is_final => {
                let key = Key::of::<Node>("", node.as_str());
                if self.view.object(&key).is_none() {
                    let wanted = new_node(node, labels, status);
                    let value = merge_for_entry(self.view, &key, wanted, None, Writer::Owner);
                    *merged = value.and_then(|value| parsed(&value, &key)).ok();
                }
            }
            _ => {}
        }
        command
    }

    fn op(&self, op: &mut Op) {
        let Op::Put { object, expect, part: Part::Main } = op else { return };
        let (key, expect) = (object.key(), *expect);
        // An earlier operation may delete the object that is in the way.
        let live = self.view.object(key).filter(|_| expect != Expect::Absent);
        let is_conflict = matches!(expect, Expect::At(revision) if revision != revision_of(live));
        if is_conflict || !is_built_in(key) {
            return;
        }
        let value = merge_for_entry(self.view, key, object.value(), live, Writer::Owner);
        match value.and_then(|value| parsed(&value, key)) {
            Ok(object) => *op = Op::Put { object, expect, part: Part::Merged(revision_of(live)) },
            Err(refusal) if self.is_final => *op = Op::Refuse(refusal),
            Err(_) => {}
        }
    }

    fn adopt(&self, adopt: &mut Adopt) {
        let mut merged = MergeResult::default();
        if self.is_final && adopt.part == 0 && adopt.record.key().is::<Commit>() {
            merged.record = self.record(&adopt.record).ok();
        }
        adopt.upserts.retain_mut(|desired| match self.desired(desired) {
            // The error to report is that another source owns the object, and `apply` reports it.
            Err(_) if self.view.ownership_conflict(desired).is_some() => true,
            Err(Refusal::Invalid { problems }) if self.is_final => {
                let problems = problems.into_iter().map(|problem| desired.origin.locate(problem));
                merged.problems.extend(problems);
                false
            }
            _ => true,
        });
        adopt.merged = self.is_final.then_some(merged);
    }

    fn record(&self, record: &Object) -> Result<(Object, Base), Refusal> {
        let (key, live) = (record.key(), self.view.object(record.key()));
        let value = merge_for_entry(self.view, key, record.value(), live, Writer::Owner)?;
        Ok((parsed(&value, key)?, Base::of(&value, live, false)))
    }

    fn desired(&self, desired: &mut DesiredObject) -> Result<(), Refusal> {
        let key = desired.object.key();
        let has_run = is_hook(&desired.object) && desired.origin.ended.is_some();
        if has_run || !is_built_in(key) {
            return Ok(());
        }
        let live = self.view.object(key);
        let is_anew = is_recreated(self.view, &desired.object)
            || live.is_some_and(|live| immutable::is_forced(self.view, live, &desired.object));
        let onto = live.filter(|_| !is_anew);
        let merged = match onto.and_then(|live| immutable::lost_removal(live, &desired.object)) {
            Some(problem) => Err(Refusal::Invalid { problems: vec![problem] }),
            None => merge_for_entry(
                self.view,
                key,
                wanted_with_runtime_fields(desired, live),
                onto,
                Writer::Git,
            ),
        };
        let mut value = merged.map_err(|refusal| immutable::with_way_out(refusal, onto))?;
        if onto.is_some_and(|live| changes_schedule(live, &desired.object)) {
            value["metadata"]["annotations"][SCHEDULE_CHANGED_AT] = json!(self.at.to_time());
        }
        let base = Base::of(&value, live, is_anew);
        desired.object = parsed(&value, key)?;
        desired.base = Some(Base { hash: base.hash.filter(|_| self.is_final), ..base });
        Ok(())
    }
}

/// Whether a CronJob gets another schedule or time zone.
fn changes_schedule(live: &Object, object: &Object) -> bool {
    let times = |object: &Object| {
        object
            .view::<CronJob>()
            .map(|cron| (cron.spec.schedule.clone(), cron.spec.time_zone.clone()))
    };
    times(live) != times(object)
}
