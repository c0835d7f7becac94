//! Calls admission webhooks for the objects that controllers create for workloads.
//!
//! The driver never waits for a webhook: a plan with objects that match webhooks is set aside, and
//! resumes when they respond. Until then, further plans from its controller for the same object are
//! dropped and recomputed later.

use std::collections::{BTreeMap, BTreeSet};

use admission::{
    Write, Writer,
    webhooks::{Veto, concerns, has_matching_hooks},
};
use apiserver::webhooks::{mutate, validate};
use controllers::Proposal;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use leader::Driver;
use model::{Key, Object};
use state::{Command, Expect, NewEvent, Op, View};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use crate::{clock, webhooks::Caller};

/// Maximum number of plans waiting for webhooks; further plans are dropped and recomputed later.
const OPEN_MAX: usize = 256;

/// The key of a plan: its controller and its object.
type PlanKey = (&'static str, Key);

/// The plans that wait for webhooks.
pub(crate) struct Reviews {
    caller: Caller,
    open: BTreeSet<PlanKey>,
    answered: Vec<Proposal>,
    sender: UnboundedSender<Proposal>,
    answers: UnboundedReceiver<Proposal>,
}

impl Reviews {
    pub(crate) fn new(caller: Caller) -> Self {
        let (sender, answers) = mpsc::unbounded_channel();
        Self { caller, open: BTreeSet::new(), answered: Vec::new(), sender, answers }
    }

    /// Removes the plans that need webhook calls from a round, and adds the plans whose responses
    /// have arrived.
    pub(crate) fn pass(
        &mut self,
        view: &View,
        planned: Vec<Proposal>,
        driver: &mut Driver,
    ) -> Vec<Proposal> {
        let mut passed = std::mem::take(&mut self.answered);
        for proposal in planned {
            let of = (proposal.controller, proposal.key.clone());
            let is_open = self.open.contains(&of);
            if !is_open && !is_of_interest(view, &proposal) {
                passed.push(proposal);
                continue;
            }
            driver.postpone(&proposal, clock::now());
            if !is_open && self.open.len() < OPEN_MAX {
                self.open.insert(of);
                let (caller, view, sender) =
                    (self.caller.clone(), view.clone(), self.sender.clone());
                supervisor::spawn(async move {
                    let reviewed = review(&caller, &view, proposal).await;
                    // The receiver is dropped if this server is no longer the leader.
                    sender.send(reviewed).ok();
                });
            }
        }
        passed
    }

    /// Whether no plan waits for webhooks.
    pub(crate) fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    /// Waits until the webhooks have responded for a plan.
    pub(crate) async fn answer(&mut self) {
        // The channel never closes, because `self` has a sender.
        if let Some(proposal) = self.answers.recv().await {
            self.open.remove(&(proposal.controller, proposal.key.clone()));
            self.answered.push(proposal);
        }
    }
}

/// The new objects in a command that are sent to webhooks.
fn made(command: &mut Command) -> impl Iterator<Item = &mut Object> {
    let ops = match command {
        Command::Write(ops) => ops.as_mut_slice(),
        _ => &mut [],
    };
    ops.iter_mut().filter_map(|op| match op {
        Op::Put { object, expect: Expect::Absent, .. } => {
            let key = object.key();
            let needs_survivor_report =
                key.is::<Pod>() || key.is::<PersistentVolumeClaim>() || kinds::is_workload(key);
            needs_survivor_report.then_some(object)
        }
        _ => None,
    })
}

fn is_of_interest(view: &View, proposal: &Proposal) -> bool {
    let has_webhooks = kinds::lookup_resource("", "pods").is_some_and(|info| concerns(view, info));
    if !has_webhooks {
        return false;
    }
    let maker = Maker::of(proposal.controller);
    let mut commands = proposal.commands.clone();
    let mut objects = commands.iter_mut().flat_map(made);
    objects
        .any(|object| maker.creation(view, object).is_some_and(|write| has_matching_hooks(&write)))
}

/// Lets webhooks mutate or reject the new objects of a plan. After a rejection, the plan creates
/// nothing and only records an event for its object.
async fn review(caller: &Caller, view: &View, mut proposal: Proposal) -> Proposal {
    let Err(veto) = change(caller, view, &mut proposal).await else { return proposal };
    let uid = view.object(&proposal.key).map(|owner| owner.uid().to_owned());
    let event = Op::Event(NewEvent {
        regarding: proposal.key.clone(),
        uid: uid.unwrap_or_default(),
        warning: true,
        reason: "FailedCreate".to_owned(),
        message: format!("Error creating: {veto}"),
        source: proposal.controller.to_owned(),
    });
    proposal.commands = vec![Command::Write(vec![event])];
    proposal
}

/// Replaces the objects of a plan by the versions that webhooks return.
async fn change(caller: &Caller, view: &View, proposal: &mut Proposal) -> Result<(), Veto> {
    let maker = Maker::of(proposal.controller);
    for object in proposal.commands.iter_mut().flat_map(made) {
        if let Some(changed) = ask(caller, view, &maker, object).await? {
            *object = changed;
        }
    }
    Ok(())
}

async fn ask(
    caller: &Caller,
    view: &View,
    maker: &Maker,
    object: &Object,
) -> Result<Option<Object>, Veto> {
    let Some(write) = maker.creation(view, object) else { return Ok(None) };
    let changed = mutate(caller, &write, rand::random()).await?.object;
    let write = Write { new: changed.as_ref().or(write.new), ..write };
    validate(caller, &write, rand::random()).await?;
    Ok(changed)
}

/// The user that a controller has in Kubernetes.
struct Maker {
    name: String,
    groups: [String; 3],
    extra: BTreeMap<String, Vec<String>>,
}

impl Maker {
    fn of(controller: &str) -> Self {
        let groups = [
            "system:serviceaccounts",
            "system:serviceaccounts:kube-system",
            "system:authenticated",
        ];
        Self {
            name: format!("system:serviceaccount:kube-system:{controller}"),
            groups: groups.map(str::to_owned),
            extra: BTreeMap::new(),
        }
    }

    /// The write that creates an object, for webhooks.
    fn creation<'a>(&'a self, view: &'a View, object: &'a Object) -> Option<Write<'a>> {
        let info = view.kinds().lookup(&object.key().kind)?;
        Some(Write {
            view,
            info,
            api_version: &info.api_version,
            subresource: "",
            old: None,
            new: Some(object),
            connection: None,
            writer: Writer { name: &self.name, uid: "", groups: &self.groups, extra: &self.extra },
            dry_run: false,
        })
    }
}
