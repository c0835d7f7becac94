//! Turns the output of several runs into a revision: keeps the generated values, and decides which
//! fields are sealed.

use std::collections::{BTreeMap, BTreeSet};

use kinds::container_output::redact;
use model::{GroupKind, Key, Problem};
use render::helm::Release;
use serde_json::{Value, json};

use super::{error::RenderError, rendering::Rendering, runs::Runs};
use crate::{
    Cluster,
    output::{self, Document, Field, confidential, generated, generated::Kept, ignored_changes},
    record::{Ledger, Revision},
    support::digest,
    values::{self, Mask, ReleaseValues},
};

/// Maximum number of exposed fields that are reported for one release.
const REPORTED_MAX: usize = 10;

const NO_KEY: &str = "the chart generates or looks up Secret values, which the cluster keeps only \
                      encrypted: create a key with `mainstay seal --keygen age.key`, and set it as \
                      source.decryption.ageKeyFile on every server";

pub(super) struct Settlement<'a> {
    cluster: Cluster<'a>,
    release: &'a Release,
    values: &'a ReleaseValues<'a>,
    /// The default values of the chart.
    defaults: &'a Value,
    mask: Option<Mask>,
    ledger: &'a Ledger,
    /// The applied revision.
    previous: Option<Revision>,
}

impl<'a> Settlement<'a> {
    pub(super) fn new(
        rendering: &'a Rendering<'_, '_>,
        values: &'a ReleaseValues<'a>,
        defaults: &'a Value,
    ) -> Self {
        let Rendering { session, release, record, ledger } = rendering;
        let previous = record.index.revisions.first().and_then(|entry| Some(record.load(entry)?.0));
        Self {
            cluster: session.cluster,
            release,
            values,
            defaults,
            mask: rendering.mask(),
            ledger,
            previous,
        }
    }

    pub(super) fn settle(
        &self,
        runs: Runs,
        rotations: BTreeMap<String, String>,
    ) -> Result<Revision, RenderError> {
        let Runs { first: mut documents, second, masked, secrets, mut warnings } = runs;
        let masked = masked.as_deref();
        let dependent =
            secrets.as_ref().map(|all| confidential::dependent(&documents, &second, masked, all));
        let (dependent, secrets) = (dependent.unwrap_or_default(), secrets.unwrap_or_default());
        let mut sealed = dependent.clone();
        sealed.retain(|field| !confidential::is_harmless(field, &documents, masked));
        // The names are taken before kept values are put into them.
        let names = Vec::from_iter(documents.iter().map(Document::title));

        let kept = self.keep_generated(&mut documents, second, &dependent, &secrets, &rotations);
        sealed.extend(copies(&documents, &kept));
        let exposed = sealed.iter().filter(|field| !confidential::can_be_sealed(field, &documents));
        let exposure = |field: &Field| {
            let place = redact(&field.describe_in(&names[field.document]), &secrets);
            self.exposure(field, &place, masked)
        };
        let exposures = exposed.take(REPORTED_MAX).map(exposure);
        reject(exposures.chain(self.missing_key(&kept, &sealed)))?;

        if self.cluster.keyring.is_unasked() {
            blank_registry_credentials(&mut documents, &dependent);
        }
        sealed.extend(output::secret_data(&documents));
        reject(sealed.iter().filter_map(|field| self.invalid_base64(field, &documents)))?;

        let value_digests = kept.values.has_generated().then(|| self.values.digests());
        warnings.extend(self.ignored_changes(&documents, &kept, value_digests.as_ref()));
        warnings.extend(kept.warnings);
        Ok(Revision {
            documents,
            sealed,
            checksums: kept.checksums,
            warnings,
            encrypted_inputs: self.encrypted_inputs(),
            value_digests,
            ledger: Ledger { values: kept.values, rotations, ..Ledger::default() },
            defaults: Value::Null,
        })
    }

    /// Gives the generated fields their earlier values. In a preview, so do the fields with
    /// placeholders, unless the encrypted files have changed.
    fn keep_generated(
        &self,
        first: &mut [Document],
        mut second: Vec<Document>,
        dependent: &BTreeSet<Field>,
        secrets: &[String],
        rotations: &BTreeMap<String, String>,
    ) -> Kept {
        let deployed = |document: &Document| self.deployed(document);
        let mut placeholders = Vec::new();
        if self.mask.is_some() && self.has_same_encrypted_inputs() {
            confidential::assume_unchanged([first, &mut second], dependent, &deployed);
            placeholders = [&self.values.placeholders(), secrets].concat();
        }
        let mut passwords = [secrets, &self.values.strings(self.defaults, self.mask)].concat();
        passwords.retain(|password| !placeholders.contains(password));
        let history = generated::History {
            namespace: &self.release.namespace,
            overlay: &self.release.overlay,
            known: &self.ledger.values,
            rotations,
            deployed: &deployed,
            checksums: &self.previous.as_ref().map(|one| one.checksums.clone()).unwrap_or_default(),
            passwords: &passwords,
            placeholders: &placeholders,
        };
        generated::keep(first, second, &history)
    }

    fn encrypted_inputs(&self) -> String {
        let files = Vec::from_iter(values::encrypted(self.release).map(|file| &file.value));
        digest(json!(files).to_string().as_bytes())
    }

    fn has_same_encrypted_inputs(&self) -> bool {
        match &self.previous {
            Some(previous) => previous.encrypted_inputs == self.encrypted_inputs(),
            None => values::encrypted(self.release).next().is_none(),
        }
    }

    fn missing_key(&self, kept: &Kept, sealed: &BTreeSet<Field>) -> Option<Problem> {
        let keyring = self.cluster.keyring;
        let can_seal = !keyring.recipients().is_empty() || keyring.is_unasked();
        let must_seal = kept.values.has_generated() || !sealed.is_empty();
        (must_seal && !can_seal).then(|| self.release.problem(NO_KEY))
    }

    fn ignored_changes(
        &self,
        documents: &[Document],
        kept: &Kept,
        digests: Option<&BTreeMap<String, u64>>,
    ) -> Option<String> {
        let previous = self.previous.as_ref()?;
        let changed = ignored_changes::changed_values(previous.value_digests.as_ref()?, digests?);
        ignored_changes::warning(&changed, &kept.unexplained, previous.documents == documents)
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

    fn exposure(&self, field: &Field, place: &str, masked: Option<&[Document]>) -> Problem {
        let fix = "only the data of Secrets and ConfigMaps stays encrypted: have the chart read it from a Secret";
        match masked.and_then(|masked| self.values.position_of_placeholder(&field.text(masked))) {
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
    fn deployed(&self, document: &Document) -> Option<Value> {
        let mut recorded = self.previous.iter().flat_map(|revision| &revision.documents);
        let is_it = |old: &&Document| {
            old.id() == document.id() && old.value["apiVersion"] == document.value["apiVersion"]
        };
        if let Some(old) = recorded.find(is_it) {
            return Some(old.value.clone());
        }
        let ([kind, namespace, name], cluster) = (document.id(), self.cluster);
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
}

fn reject(problems: impl Iterator<Item = Problem>) -> Result<(), RenderError> {
    let problems = Vec::from_iter(problems);
    if problems.is_empty() { Ok(()) } else { Err(RenderError::Output(problems)) }
}

/// The fields with a confidential generated value. A chart may also copy what `lookup` returned;
/// for that only ConfigMaps are searched, because an adopted password may be a word that occurs
/// anywhere.
fn copies(all: &[Document], kept: &Kept) -> BTreeSet<Field> {
    let mut found = confidential::containing(all, &kept.values.confidential());
    found.retain(|field| confidential::can_be_sealed(field, all));
    &found | &kept.copies
}

/// Outside the cluster nothing is sealed, and a placeholder would not pass as a Docker config.
fn blank_registry_credentials(all: &mut [Document], dependent: &BTreeSet<Field>) {
    for field in dependent.iter().filter(|field| field.pointer.starts_with("/data/.docker")) {
        all[field.document].set(&field.pointer, "e30=");
    }
}
