//! Makes a new revision of a release: the steps in the table of this crate, in order.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::Permissions,
    io::ErrorKind,
    os::unix::fs::PermissionsExt,
    time::Instant,
};

use kinds::{container_output::redact, helm::ReleaseRevision};
use model::{GroupKind, Key, Problem};
use render::helm::{Release, ReleaseFailure};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Mode, Session};
use crate::{
    Directories,
    chart::{self, Chart},
    failure::Failure,
    fetch::{Downloads, Pins},
    output::{self, Document, Field, confidential, generated, parse},
    record::{Ledger, Record, Revision, new_id},
    run::{CHART_DIRECTORY, Lookups, Observed, Runner, errors},
    support::{digest, in_parallel},
    values::{self, Mask, ReleaseValues},
};

/// Maximum number of exposed fields, and of denied lookups, that are reported for one release.
const REPORTED_MAX: usize = 10;

const NO_KEY: &str = "the chart generates or looks up Secret values, which the cluster keeps only \
                      encrypted: create a key with `mainstay seal --keygen age.key`, and set it as \
                      source.decryption.ageKeyFile on every server";

pub(super) struct Rendering<'a, 's> {
    pub(super) session: &'a mut Session<'s>,
    pub(super) release: &'a Release,
    pub(super) record: &'a Record<'s>,
    pub(super) ledger: &'a Ledger,
}

/// A chart that is ready for Helm.
struct Prepared {
    chart: Chart,
    directory: TempDir,
    pins: Pins,
}

/// The aligned outputs of Helm.
struct Runs {
    first: Vec<Document>,
    second: Vec<Document>,
    /// The run with placeholders, if the chart got confidential values and accepts placeholders.
    masked: Option<Vec<Document>>,
    /// The confidential values that the chart got; `None` if there are none, not even masked ones.
    secrets: Option<Vec<String>>,
    warnings: Vec<String>,
}

impl Rendering<'_, '_> {
    pub(super) fn run(
        mut self,
        files: &mut dyn Directories,
    ) -> Result<(ReleaseRevision, Revision), ReleaseFailure> {
        let invalid = |problem| ReleaseFailure::Invalid(vec![problem]);
        let values =
            ReleaseValues::open(self.release, self.session.cluster.keyring).map_err(invalid)?;
        let rotations = values.rotations().map_err(invalid)?;
        let prepared = self.prepare(files).map_err(|failure| failure.of(self.release))?;
        let runs = self.run_helm(&prepared, &values, rotations != self.ledger.rotations)?;
        let mut revision =
            self.settle(runs, &values, rotations).map_err(ReleaseFailure::Invalid)?;
        let entry = ReleaseRevision {
            id: new_id(),
            capabilities: self.tested_capabilities(&prepared.chart, &revision.documents),
            chart: prepared.chart.title(),
            downloads: prepared.pins.values().map(|pin| pin.digest.clone()).collect(),
            ..ReleaseRevision::default()
        };
        (revision.defaults, revision.ledger.pins) = (prepared.chart.defaults(), prepared.pins);
        Ok((entry, revision))
    }

    fn prepare(&mut self, files: &mut dyn Directories) -> Result<Prepared, Failure> {
        let (client, store) = (&mut self.session.client, &self.session.charts.store);
        let mut downloads =
            Downloads { client, store, known: &self.ledger.pins, used: Pins::new() };
        let mut chart = chart::load(self.release, files, &mut downloads)?;
        let mut private = tempfile::Builder::new();
        let directory = private
            .prefix("mainstay-helm-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()?;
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

    fn run_helm(
        &self,
        prepared: &Prepared,
        values: &ReleaseValues<'_>,
        is_rotation: bool,
    ) -> Result<Runs, ReleaseFailure> {
        let (Session { charts, cluster, mode, capabilities, cancellation, .. }, release) =
            (&*self.session, self.release);
        let (directory, capabilities) = (prepared.directory.path(), capabilities.clone());
        let mut runner = Runner {
            helm: &charts.helm,
            processes: charts.processes(*mode),
            cancellation,
            directory,
            capabilities,
            runs: 0,
        };
        release.options.api_versions.iter().for_each(|api| runner.capabilities.add(api));
        let defaults = if release.options.prefers_defaults {
            prepared.chart.own_defaults()
        } else {
            json!({})
        };
        let mask = (*mode == Mode::Preview).then_some(Mask::Preview);
        let hides_own_secrets = mask.is_some() || is_rotation || self.record.applied().is_none();
        let run = |runner: &mut Runner<'_>, mask| {
            let observed = Observed::default();
            let mut lookups =
                Lookups { cluster: *cluster, release, mask, hides_own_secrets, observed };
            let outcome = runner.template(&values.for_helm(&defaults, mask), &mut lookups);
            outcome
                .map(|outcome| (outcome, lookups.observed))
                .map_err(|failure| failure.of(release))
        };
        let start = Instant::now();
        let (has_encrypted, mut other) = (values::encrypted(release).count() > 0, runner.clone());
        let (first, concurrent) = in_parallel(
            || run(&mut runner, mask),
            || (!has_encrypted).then(|| run(&mut other, mask)),
        );
        let (first, observed) = first?;
        let is_confidential = has_encrypted || !observed.foreign_values.is_empty();
        let mut secrets = if mask.is_some() { Vec::new() } else { values.plaintexts() };
        secrets.extend(observed.foreign_values.iter().cloned());
        let hidden = Vec::from_iter(secrets.iter().chain(&observed.own_values).cloned());
        let rejection = |error: String| self.rejection(&redact(&error, &hidden), is_confidential);
        let first = first.map_err(rejection)?;
        // This run is between the others, so that a field with the time counts as random.
        let masked = is_confidential.then(|| run(&mut runner, Some(Mask::Contrast))).transpose()?;
        let second =
            concurrent.filter(|_| !is_confidential).unwrap_or_else(|| run(&mut runner, mask));
        let second = second?.0.map_err(rejection)?;
        let (source, ms) = (cluster.source, start.elapsed().as_millis());
        tracing::info!(
            event = "release rendered",
            source,
            release = release.id,
            ?mode,
            runs = runner.runs + other.runs,
            ms
        );
        let objects = |printed: &str| {
            let mut all = parse::parse(printed)?;
            let warnings = parse::select(&mut all, &release.options);
            Ok::<_, String>((all, warnings))
        };
        let (documents, mut warnings) = objects(&first).map_err(rejection)?;
        let aligned = |printed: &str| match printed == first {
            true => Ok(documents.clone()),
            false => objects(printed).map(|(other, _)| output::align(&documents, &other)),
        };
        let second = aligned(&second).map_err(rejection)?;
        let masked = masked.and_then(|(outcome, _)| aligned(&outcome.ok()?).ok());
        warnings.extend(denied_lookups(&observed, &first).map(|text| redact(&text, &hidden)));
        Ok(Runs {
            first: documents,
            second,
            masked,
            secrets: is_confidential.then_some(secrets),
            warnings,
        })
    }

    /// Helm's error. In a preview, a placeholder may be its cause, unless the template is malformed
    /// or the error is at an unencrypted value.
    fn rejection(&self, error: &str, is_confidential: bool) -> ReleaseFailure {
        let problems = errors::problems(self.release, error);
        let is_at_plain_value = |problem: &Problem| {
            let mut plain = self.release.values.iter().filter(|layer| !layer.is_encrypted());
            problem.field != self.release.at.field && plain.any(|layer| layer.path == problem.file)
        };
        let is_certain = error.contains("parse error at") || problems.iter().any(is_at_plain_value);
        match problems.first() {
            Some(first) if is_confidential && self.session.mode == Mode::Preview && !is_certain => {
                let why = format!(
                    "rendering failed with placeholders for its confidential values: {first}"
                );
                Failure::Unchecked(why).of(self.release)
            }
            _ => ReleaseFailure::Invalid(problems),
        }
    }

    /// Keeps the generated values, and decides which fields are sealed.
    fn settle(
        &self,
        runs: Runs,
        values: &ReleaseValues<'_>,
        rotations: BTreeMap<String, String>,
    ) -> Result<Revision, Vec<Problem>> {
        let Runs { mut first, mut second, masked, secrets, mut warnings } = runs;
        let previous =
            self.record.index.revisions.first().and_then(|entry| Some(self.record.load(entry)?.0));
        let deployed = |document: &Document| self.deployed(previous.as_ref(), document);
        let masked = masked.as_deref();
        let dependent =
            secrets.as_ref().map(|all| confidential::dependent(&first, &second, masked, all));
        let dependent = dependent.unwrap_or_default();
        let mut sealed = dependent.clone();
        sealed.retain(|field| !confidential::is_harmless(field, &first, masked));
        let encrypted = Vec::from_iter(values::encrypted(self.release).map(|file| &file.value));
        let encrypted_inputs = digest(json!(encrypted).to_string().as_bytes());
        let is_same = previous
            .as_ref()
            .map_or(encrypted.is_empty(), |p| p.encrypted_inputs == encrypted_inputs);
        // The descriptions are taken before kept values are put into the names of objects.
        let fresh = first.clone();
        if self.session.mode == Mode::Preview && is_same {
            confidential::assume_unchanged([&mut first, &mut second], &dependent, &deployed);
        }
        let (namespace, known) = (self.release.namespace.as_str(), &self.ledger.values);
        let checksums = &previous.as_ref().map(|p| p.checksums.clone()).unwrap_or_default();
        let history = generated::History {
            namespace,
            known,
            rotations: &rotations,
            deployed: &deployed,
            checksums,
        };
        let kept = generated::keep(&mut first, second, &history);
        sealed.extend(kept.copies);
        // A chart may copy what `lookup` returned. Only ConfigMaps are searched, because an adopted
        // password may be a word that occurs anywhere.
        let copies = confidential::containing(&first, &kept.values.confidential());
        sealed
            .extend(copies.into_iter().filter(|field| confidential::can_be_sealed(field, &first)));
        let exposed = sealed.iter().filter(|field| !confidential::can_be_sealed(field, &first));
        let hidden = secrets.unwrap_or_default();
        let problem = |field| {
            self.exposure(field, &redact(&Field::describe(field, &fresh), &hidden), masked, values)
        };
        let mut problems = Vec::from_iter(exposed.take(REPORTED_MAX).map(problem));
        let can_seal = self.record.has_key() || self.session.cluster.keyring.is_unasked();
        if !can_seal && (kept.values.has_generated() || !sealed.is_empty()) {
            problems.push(self.release.problem(NO_KEY));
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        if self.session.cluster.keyring.is_unasked() {
            blank_registry_credentials(&mut first, &dependent);
        }
        sealed.extend(output::secret_data(&first));
        problems.extend(sealed.iter().filter_map(|field| self.invalid_base64(field, &first)));
        warnings.extend(kept.warnings);
        let ledger = Ledger { values: kept.values, rotations, ..Ledger::default() };
        let revision = Revision {
            documents: first,
            sealed,
            checksums: kept.checksums,
            warnings,
            encrypted_inputs,
            ledger,
            defaults: Value::Null,
        };
        if problems.is_empty() { Ok(revision) } else { Err(problems) }
    }

    /// Validation cannot look into a sealed value, so this is checked before.
    fn invalid_base64(&self, field: &Field, all: &[Document]) -> Option<Problem> {
        let template = &all[field.document].template;
        (!field.is_well_encoded(all)).then(|| {
            self.release.problem(format!(
                "{} is not valid base64: use b64enc in {template}",
                field.describe(all)
            ))
        })
    }

    fn exposure(
        &self,
        field: &Field,
        place: &str,
        masked: Option<&[Document]>,
        values: &ReleaseValues<'_>,
    ) -> Problem {
        let fix = "only the data of Secrets and ConfigMaps stays encrypted: have the chart read it from a Secret";
        match masked.and_then(|masked| values.position_of_placeholder(&field.text(masked))) {
            Some(at) => Problem {
                message: format!(
                    "this value would be readable in {place}; {fix}, or move it to an unencrypted values file"
                ),
                ..at
            },
            None => self.release.problem(format!(
                "a decrypted, generated or looked-up value would be readable in {place}; {fix}"
            )),
        }
    }

    /// An object in the applied revision, or else in the cluster, where Helm may have installed it.
    fn deployed(&self, previous: Option<&Revision>, document: &Document) -> Option<Value> {
        let mut recorded = previous.iter().flat_map(|revision| &revision.documents);
        let is_it = |old: &&Document| {
            old.id() == document.id() && old.value["apiVersion"] == document.value["apiVersion"]
        };
        if let Some(old) = recorded.find(is_it) {
            return Some(old.value.clone());
        }
        let ([kind, namespace, name], cluster) = (document.id(), self.session.cluster);
        let kind = GroupKind::from_api_version(document.text("/apiVersion"), kind);
        let info = cluster
            .view
            .kinds()
            .served(document.text("/apiVersion"), &kind.kind)
            .and(cluster.view.kinds().lookup(&kind))?;
        let (namespace, name) =
            self.release.overlay.apply(&[namespace, &self.release.namespace], name);
        let key = Key::new(kind, if info.namespaced { &namespace } else { "" }, &name);
        cluster.read(&key).map(|object| object.value())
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

/// Warnings about lookups without permission. Helm also asks for each object that it has printed.
fn denied_lookups(observed: &Observed, printed: &str) -> impl Iterator<Item = String> {
    let all = if observed.denied.is_empty() {
        Vec::new()
    } else {
        parse::parse(printed).unwrap_or_default()
    };
    let is_printed =
        move |key: &Key| all.iter().any(|d| d.id()[0] == key.kind.kind && d.name() == key.name);
    let denied = observed.denied.iter().filter(move |key| !is_printed(key)).take(REPORTED_MAX);
    denied.map(|key| {
        format!("lookup found nothing, because this source is not allowed to read {key}")
    })
}

/// Outside the cluster nothing is sealed, and a placeholder would not pass as a Docker config.
fn blank_registry_credentials(all: &mut [Document], dependent: &BTreeSet<Field>) {
    for field in dependent.iter().filter(|field| field.pointer.starts_with("/data/.docker")) {
        all[field.document].set(&field.pointer, "e30=");
    }
}
