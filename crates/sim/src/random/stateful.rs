//! The part of a random run that covers PVCs with data, Jobs, hooks, generators and operational
//! writes.

use super::{IMAGES, RandomRun};

/// A StatefulSet in its own namespace, and a Deployment with a PVC of the same name.
const LEDGER: &str = "bank/ledger";
const ORDERS: &str = "orders";
/// The PVC to which that Deployment may be moved.
const ARCHIVE: &str = "archive";
/// A Deployment whose ConfigMap a kustomization generates.
const GENERATED: &str = "blog";

impl RandomRun {
    /// Declares the images of the workloads and hooks of this module.
    pub(super) fn init_stateful(&mut self) {
        for app in ["ledger", ORDERS, GENERATED] {
            for (tag, how) in IMAGES {
                self.perform(format!("image {app}:{tag} {how}"));
            }
        }
        self.perform("image migrate:good exits 0 after 1s".to_owned());
        self.perform("image migrate:bad exits 1 after 1s".to_owned());
    }

    /// Adds, changes or removes something that holds data, a Job, a hook or a generator.
    pub(super) fn edit_stateful(&mut self) {
        let tag = self.one_of(&["1", "2", "missing", "unready", "crash"]);
        let commands = match self.draw(13) {
            0 | 1 => vec![
                "namespace bank".to_owned(),
                format!("deploy {LEDGER} kind=StatefulSet volume=data grace=1 image=ledger:{tag}"),
            ],
            2..=4 => vec![
                self.grown_claim(),
                format!(
                    "deploy {ORDERS} claim={ORDERS} strategy=Recreate grace=1 deadline=15 \
                     image={ORDERS}:{tag}"
                ),
            ],
            5 => {
                let files = [
                    ["orders.yaml", "orders-claim.yaml"],
                    ["bank/ledger.yaml", "bank-namespace.yaml"],
                ];
                files[self.draw(2) as usize].map(|file| format!("try remove {file}")).to_vec()
            }
            8 => vec![
                format!("claim {ARCHIVE}"),
                format!("deploy {ORDERS} claim={ARCHIVE} strategy=Recreate grace=1 deadline=15"),
            ],
            9 => vec![format!("job seed image=migrate:{} limit=0", self.one_of(&["good", "bad"]))],
            10 => vec!["try remove seed-job.yaml".to_owned()],
            11 | 12 => {
                let level = self.draw(3);
                vec![format!("generated {GENERATED} level={level} grace=1 image={GENERATED}:{tag}")]
            }
            _ => {
                let tag = self.one_of(&["good", "good", "bad"]);
                let phase = self.one_of(&["PreSync", "PostSync"]);
                vec![format!("job migrate image=migrate:{tag} hook={phase} limit=0")]
            }
        };
        commands.into_iter().for_each(|command| self.perform(command));
    }

    /// Scales or restarts a workload, or rolls back, as an on-call operator would.
    pub(super) fn operate(&mut self) {
        let name = format!("o{}", self.script.len());
        let workload = self.one_of(&["web", "api", LEDGER, ORDERS]);
        let command = match self.draw(5) {
            4 => format!("try rollback failed as {name}"),
            0 => format!("try rollback as {name}"),
            1 => format!("try restart {workload} as {name}"),
            _ => format!("try scale {workload} {} as {name}", self.draw(2)),
        };
        self.perform(command);
    }

    /// Leaves files from which a healthy commit can be made, whatever was reverted.
    pub(super) fn end_stateful(&mut self) {
        for file in [
            "migrate-job.yaml",
            "seed-job.yaml",
            "orders.yaml",
            "orders-claim.yaml",
            "archive-claim.yaml",
        ] {
            self.perform(format!("try remove {file}"));
        }
    }

    /// A PVC that grows with each commit, so that no revert can restore its size.
    fn grown_claim(&self) -> String {
        format!("claim {ORDERS} size={}Mi", 100 + self.commits)
    }
}
