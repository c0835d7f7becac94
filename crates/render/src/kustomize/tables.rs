//! The additions of `configurations` to the tables: fields of custom kinds with names, labels,
//! images and so on.

use serde::Deserialize;

use super::{
    fields::Field,
    resource::Gvk,
    specs::{self, Spec},
};

/// Maximum number of fields that may be added, or that one transformer may name: each field is
/// searched in every object.
pub(super) const FIELDS_MAX: usize = 1000;

/// Fields in addition to the built-in ones.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Tables {
    pub(super) name_prefix: Vec<Field>,
    pub(super) name_suffix: Vec<Field>,
    pub(super) namespace: Vec<Field>,
    pub(super) common_labels: Vec<Field>,
    pub(super) labels: Vec<Field>,
    pub(super) template_labels: Vec<Field>,
    pub(super) common_annotations: Vec<Field>,
    pub(super) images: Vec<Field>,
    pub(super) replicas: Vec<Field>,
    pub(super) var_reference: Vec<Field>,
    pub(super) name_reference: Vec<NameReference>,
}

/// Fields with names of objects of one kind.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct NameReference {
    group: String,
    version: String,
    kind: String,
    pub(super) field_specs: Vec<Field>,
}

impl NameReference {
    /// The kind to which the names belong.
    pub(super) fn target(&self) -> Gvk<'_> {
        Gvk { group: &self.group, version: &self.version, kind: &self.kind }
    }
}

impl Tables {
    fn count(&self) -> usize {
        let lists = [
            &self.name_prefix,
            &self.name_suffix,
            &self.namespace,
            &self.common_labels,
            &self.labels,
            &self.template_labels,
            &self.common_annotations,
            &self.images,
            &self.replicas,
            &self.var_reference,
        ];
        let names = self.name_reference.iter().map(|names| 1 + names.field_specs.len());
        lists.iter().map(|list| list.len()).sum::<usize>() + names.sum::<usize>()
    }

    /// Adds the fields that are not there yet, unless there are too many.
    pub(super) fn add(&mut self, more: Self) -> Result<(), String> {
        if self.count() + more.count() > FIELDS_MAX {
            return Err(format!("more than {FIELDS_MAX} fields are added: list fewer"));
        }
        fn join<T: PartialEq>(all: &mut Vec<T>, more: Vec<T>) {
            for one in more {
                if !all.contains(&one) {
                    all.push(one);
                }
            }
        }
        join(&mut self.name_prefix, more.name_prefix);
        join(&mut self.name_suffix, more.name_suffix);
        join(&mut self.namespace, more.namespace);
        join(&mut self.common_labels, more.common_labels);
        join(&mut self.labels, more.labels);
        join(&mut self.template_labels, more.template_labels);
        join(&mut self.common_annotations, more.common_annotations);
        join(&mut self.images, more.images);
        join(&mut self.replicas, more.replicas);
        join(&mut self.var_reference, more.var_reference);
        join(&mut self.name_reference, more.name_reference);
        Ok(())
    }
}

/// The built-in fields and additional ones, each only once: otherwise a prefix would be added
/// twice.
pub(super) fn with<'a>(built_in: &[Spec<'a>], more: &'a [Field]) -> Vec<Spec<'a>> {
    let mut all = built_in.to_vec();
    for spec in more.iter().map(specs::of_field) {
        if !all.iter().any(|known| known.gvk == spec.gvk && known.path == spec.path) {
            all.push(spec);
        }
    }
    all
}
