//! Runs Helm as often as it takes to tell random and confidential fields from the others.

use std::{collections::BTreeMap, time::Instant};

use kinds::container_output::redact;
use model::Key;
use serde_json::json;

use super::{
    error::RenderError,
    rendering::{Prepared, Rendering},
};
use crate::{
    failure::Failure,
    output::{self, Document, parse},
    run::{CHART_DIRECTORY, Lookups, OUTLINE_DIRECTORY, Observed, RunError, Runner},
    support::in_parallel,
    values::{self, Mask, ReleaseValues},
};

/// Maximum number of denied lookups that are reported for one release.
const REPORTED_MAX: usize = 10;

/// The aligned outputs of Helm.
pub(super) struct Runs {
    pub(super) first: Vec<Document>,
    pub(super) second: Vec<Document>,
    /// The run with placeholders, if the chart got confidential values and accepts placeholders.
    pub(super) masked: Option<Vec<Document>>,
    /// The confidential values that the chart got; `None` if there are none, not even masked ones.
    pub(super) secrets: Option<Vec<String>>,
    pub(super) warnings: Vec<String>,
}

/// What one run has printed, and what it has asked for.
type Run = (Result<String, RunError>, Observed);

/// The confidential values that a chart got.
struct Confidential {
    /// As in [`Runs::secrets`].
    secrets: Option<Vec<String>>,
    /// These values, and those of the release's own Secrets.
    hidden: Vec<String>,
    is_masked: bool,
}

impl Confidential {
    fn rejection(&self, message: &str) -> RenderError {
        let has_placeholders = self.is_masked && self.secrets.is_some();
        RenderError::Template { message: redact(message, &self.hidden), has_placeholders }
    }

    fn printed(&self, result: Result<String, RunError>) -> Result<String, RenderError> {
        result.map_err(|error| match error {
            RunError::Rejected(message) => self.rejection(&message),
            RunError::Failed(failure) => failure.into(),
        })
    }
}

impl Rendering<'_, '_> {
    /// Helm fails if the server lacks a kind in the output, so it is given those in `crds/` at
    /// once, as in an installation.
    pub(super) fn run_helm(
        &self,
        prepared: &Prepared,
        values: &ReleaseValues<'_>,
        is_rotation: bool,
        lookups: &mut BTreeMap<Key, u64>,
    ) -> Result<Runs, RenderError> {
        let mut definitions = self.read_definitions(prepared, values)?;
        let warnings = parse::select(&mut definitions, &self.release.options);
        let mut runs = self.compare_runs(prepared, &definitions, values, is_rotation, lookups)?;
        runs.warnings.splice(..0, warnings);
        Ok(runs)
    }

    /// The objects in the `crds/` of the chart, and of the dependencies that the values enable.
    fn read_definitions(
        &self,
        prepared: &Prepared,
        values: &ReleaseValues<'_>,
    ) -> Result<Vec<Document>, RenderError> {
        let outline =
            prepared.chart.outline().filter(|_| self.release.options.include_crds != Some(false));
        let Some(outline) = outline else { return Ok(Vec::new()) };
        outline.write(&prepared.directory.path().join(OUTLINE_DIRECTORY)).map_err(Failure::from)?;
        let mut runner = Runner { chart: OUTLINE_DIRECTORY, ..self.runner(prepared, &[]) };
        let (result, observed) = self.run_once(&mut runner, prepared, values, self.mask(), false);
        let confidential = self.confidential(values, &observed);
        let expanded = prepared.chart.expand_outline(&confidential.printed(result)?);
        expanded
            .and_then(|text| parse::parse(&text))
            .map_err(|message| confidential.rejection(&message))
    }

    /// Two runs with the same input, and between them one with placeholders, so that a field with
    /// the time counts as random.
    fn compare_runs(
        &self,
        prepared: &Prepared,
        definitions: &[Document],
        values: &ReleaseValues<'_>,
        is_rotation: bool,
        lookups: &mut BTreeMap<Key, u64>,
    ) -> Result<Runs, RenderError> {
        let (start, mask) = (Instant::now(), self.mask());
        let kinds = &Vec::from_iter(definitions.iter().flat_map(defined_kinds));
        let run = |runner: &mut Runner<'_>, mask| {
            self.run_once(runner, prepared, values, mask, is_rotation)
        };
        let (mut runner, mut other) = (self.runner(prepared, kinds), self.runner(prepared, kinds));
        let is_concurrent = values::encrypted(self.release).next().is_none();
        let ((first, observed), concurrent) =
            in_parallel(|| run(&mut runner, mask), || is_concurrent.then(|| run(&mut other, mask)));
        let confidential = self.confidential(values, &observed);
        lookups.clone_from(&observed.asked);
        let first = confidential.printed(first)?;
        let masked = match confidential
            .secrets
            .is_some()
            .then(|| run(&mut runner, Some(Mask::Contrast)).0)
        {
            Some(Err(RunError::Failed(failure))) => return Err(failure.into()),
            result => result.and_then(Result::ok),
        };
        let concurrent = concurrent.filter(|_| confidential.secrets.is_none());
        let second =
            confidential.printed(concurrent.unwrap_or_else(|| run(&mut runner, mask)).0)?;
        tracing::info!(
            event = "release rendered",
            source = self.session.cluster.source,
            release = self.release.id,
            mode = ?self.session.mode,
            runs = runner.runs + other.runs,
            ms = start.elapsed().as_millis()
        );
        let mut all =
            parse_after(definitions, &first).map_err(|message| confidential.rejection(&message))?;
        // Helm also asks for each object that it has printed.
        let is_printed = |key: &Key| {
            all.iter().any(|one| one.id()[0] == key.kind.kind && one.name() == key.name)
        };
        lookups.retain(|key, _| !is_printed(key));
        let denied = observed.denied.iter().filter(|key| !is_printed(key)).take(REPORTED_MAX);
        let denied =
            Vec::from_iter(denied.map(|key| redact(&denied_lookup(key), &confidential.hidden)));
        let warnings = [parse::select(&mut all, &self.release.options), denied].concat();
        let second = self
            .aligned(definitions, &all, &first, &second)
            .map_err(|message| confidential.rejection(&message))?;
        let masked =
            masked.and_then(|masked| self.aligned(definitions, &all, &first, &masked).ok());
        Ok(Runs { first: all, second, masked, secrets: confidential.secrets, warnings })
    }

    fn runner<'r>(&'r self, prepared: &'r Prepared, kinds: &[String]) -> Runner<'r> {
        let session = &*self.session;
        let mut capabilities = session.capabilities.clone();
        self.release.options.api_versions.iter().chain(kinds).for_each(|api| capabilities.add(api));
        Runner {
            helm: &session.charts.helm,
            processes: session.charts.processes(session.mode),
            cancellation: &session.cancellation,
            directory: prepared.directory.path(),
            chart: CHART_DIRECTORY,
            capabilities,
            runs: 0,
        }
    }

    fn run_once(
        &self,
        runner: &mut Runner<'_>,
        prepared: &Prepared,
        values: &ReleaseValues<'_>,
        mask: Option<Mask>,
        is_rotation: bool,
    ) -> Run {
        let release = self.release;
        let defaults = if release.options.prefers_defaults {
            prepared.chart.own_defaults()
        } else {
            json!({})
        };
        let mut lookups = Lookups {
            cluster: self.session.cluster,
            commit: self.session.commit_objects(&release.id),
            release,
            mask,
            hides_own_secrets: self.mask().is_some()
                || is_rotation
                || self.record.applied().is_none(),
            observed: Observed::default(),
        };
        (runner.template(&values.for_helm(&defaults, mask), &mut lookups), lookups.observed)
    }

    fn confidential(&self, values: &ReleaseValues<'_>, observed: &Observed) -> Confidential {
        let is_masked = self.mask().is_some();
        let mut secrets = if is_masked { Vec::new() } else { values.plaintexts() };
        secrets.extend(observed.foreign_values.iter().cloned());
        let hidden = secrets.iter().chain(&observed.own_values).cloned().collect();
        let has_any =
            values::encrypted(self.release).next().is_some() || !observed.foreign_values.is_empty();
        Confidential { secrets: has_any.then_some(secrets), hidden, is_masked }
    }

    /// The objects of another run, in the order of those of the first.
    fn aligned(
        &self,
        definitions: &[Document],
        documents: &[Document],
        first: &str,
        other: &str,
    ) -> Result<Vec<Document>, String> {
        if other == first {
            return Ok(documents.to_vec());
        }
        let mut others = parse_after(definitions, other)?;
        parse::select(&mut others, &self.release.options);
        Ok(output::align(documents, &others))
    }
}

/// The definitions, and then the objects that Helm has printed.
fn parse_after(definitions: &[Document], printed: &str) -> Result<Vec<Document>, String> {
    Ok(definitions.iter().cloned().chain(parse::parse(printed)?).collect())
}

fn denied_lookup(key: &Key) -> String {
    format!("lookup found nothing, because this source is not allowed to read {key}")
}

/// The kinds that a CustomResourceDefinition serves, as `GROUP/VERSION/KIND`.
fn defined_kinds(definition: &Document) -> impl Iterator<Item = String> {
    let [group, kind] = ["/spec/group", "/spec/names/kind"].map(|at| definition.text(at));
    let versions = definition.value["spec"]["versions"].as_array().into_iter().flatten();
    let served = versions.filter(|version| version["served"] == true);
    served.filter_map(move |version| Some(format!("{group}/{}/{kind}", version["name"].as_str()?)))
}
