//! Makes a new revision of a release: the steps in the table of this crate, in order.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
};

use kinds::helm::ReleaseRevision;
use model::Key;
use render::helm::Release;
use tempfile::TempDir;

use super::{Mode, Session, error::RenderError, settlement::Settlement};
use crate::{
    Directories,
    chart::{self, Chart},
    failure::Failure,
    fetch::{Downloads, Pins},
    output::Document,
    record::{Ledger, Record, Revision, new_id},
    run::CHART_DIRECTORY,
    support::private_directory,
    values::{Mask, ReleaseValues},
};

pub(super) struct Rendering<'a, 's> {
    pub(super) session: &'a mut Session<'s>,
    pub(super) release: &'a Release,
    pub(super) record: &'a Record<'s>,
    pub(super) ledger: &'a Ledger,
}

/// A chart that is ready for Helm.
pub(super) struct Prepared {
    pub(super) chart: Chart,
    pub(super) directory: TempDir,
    pins: Pins,
}

impl Rendering<'_, '_> {
    /// `lookups` gets what the chart has looked up, also if it then fails.
    pub(super) fn run(
        mut self,
        files: &mut dyn Directories,
        lookups: &mut BTreeMap<Key, u64>,
    ) -> Result<(ReleaseRevision, Revision), RenderError> {
        let keyring = self.session.cluster.keyring;
        let values = ReleaseValues::open(self.release, keyring).map_err(RenderError::Values)?;
        let rotations = values.rotations().map_err(RenderError::Values)?;
        let prepared = self.prepare(files)?;
        let runs =
            self.run_helm(&prepared, &values, rotations != self.ledger.rotations, lookups)?;
        let defaults = prepared.chart.defaults();
        let mut revision = Settlement::new(&self, &values, &defaults).settle(runs, rotations)?;
        let entry = ReleaseRevision {
            id: new_id(),
            capabilities: self.tested_capabilities(&prepared.chart, &revision.documents),
            chart: prepared.chart.title(),
            downloads: prepared.pins.values().map(|pin| pin.digest.clone()).collect(),
            ..ReleaseRevision::default()
        };
        (revision.defaults, revision.ledger.pins) = (defaults, prepared.pins);
        Ok((entry, revision))
    }

    /// What replaces the confidential values.
    pub(super) fn mask(&self) -> Option<Mask> {
        (self.session.mode == Mode::Preview).then_some(Mask::Preview)
    }

    fn prepare(&mut self, files: &mut dyn Directories) -> Result<Prepared, Failure> {
        let (client, store) = (&mut self.session.client, &self.session.charts.store);
        let mut downloads =
            Downloads { client, store, known: &self.ledger.pins, used: Pins::new() };
        let mut chart = chart::load(self.release, files, &mut downloads)?;
        let directory = private_directory()?;
        chart::localize_schemas(&mut chart, &mut downloads, directory.path())?;
        chart.write(&directory.path().join(CHART_DIRECTORY)).map_err(|error| {
            match error.kind() {
                ErrorKind::AlreadyExists
                | ErrorKind::NotADirectory
                | ErrorKind::InvalidFilename => {
                    Failure::Invalid(format!("the chart contains an invalid path: {error}"))
                }
                _ => error.into(),
            }
        })?;
        Ok(Prepared { chart, directory, pins: downloads.used })
    }

    /// The answers to the APIs that the chart tests for. Those that its templates define are left
    /// out: a chart that adds a missing definition would otherwise remove it again.
    fn tested_capabilities(&self, chart: &Chart, all: &[Document]) -> BTreeMap<String, bool> {
        let definitions = all.iter().filter(|d| {
            d.id()[0] == "CustomResourceDefinition" && d.template.contains("/templates/")
        });
        let own = BTreeSet::from_iter(definitions.map(|document| document.text("/spec/group")));
        let tested = chart.tested_apis().into_iter();
        let foreign = tested.filter(|api| !own.contains(api.split('/').next().unwrap_or_default()));
        foreign.map(|api| (api.clone(), self.session.capabilities.has(&api))).collect()
    }
}
