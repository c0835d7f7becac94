//! Files of `transformers`: steps of a kustomization, written as objects with their own fields.

use serde::{Deserialize, de::DeserializeOwned};

use super::{
    fields::{Field, Image, PatchOptions, Replacement, Replica, Target, Texts},
    resource::Resource,
    tables::FIELDS_MAX,
};

/// The API version of kustomize's built-in transformers; all others are plugins.
const BUILT_IN: &str = "builtin";

/// The step that a transformer carries out.
#[derive(Debug)]
pub(super) enum Transformer {
    Prefix(Affix),
    Suffix(Affix),
    Namespace(Namespace),
    Labels(Marks),
    Annotations(Marks),
    Image(Images),
    Replicas(Replicas),
    Patch(PatchFile),
    JsonPatch(PatchFile),
    MergePatches(MergePatches),
    Replacements(Replacements),
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Affix {
    pub(super) prefix: String,
    pub(super) suffix: String,
    pub(super) field_specs: Vec<Field>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Namespace {
    metadata: NamespaceMeta,
    pub(super) field_specs: Vec<Field>,
    unset_only: bool,
    set_role_binding_subjects: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NamespaceMeta {
    namespace: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Marks {
    labels: Texts,
    annotations: Texts,
    pub(super) field_specs: Vec<Field>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Images {
    pub(super) image_tag: Image,
    pub(super) field_specs: Vec<Field>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Replicas {
    pub(super) replica: Replica,
    pub(super) field_specs: Vec<Field>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PatchFile {
    pub(super) path: String,
    #[serde(alias = "jsonOp")]
    pub(super) patch: String,
    pub(super) target: Option<Target>,
    pub(super) options: PatchOptions,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct MergePatches {
    pub(super) paths: Vec<String>,
    pub(super) patches: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Replacements {
    pub(super) replacements: Vec<Replacement>,
}

impl Marks {
    /// The texts of the labels, or of the annotations when there are no labels.
    pub(super) fn texts(&self) -> &Texts {
        if self.labels.is_empty() { &self.annotations } else { &self.labels }
    }
}

impl Namespace {
    pub(super) fn name(&self) -> &str {
        &self.metadata.namespace
    }
}

impl Transformer {
    /// Parses a transformer, and returns it with the number of fields that it names; some
    /// transformers are two steps.
    pub(super) fn read(object: &Resource) -> Result<(Vec<Self>, usize), String> {
        let fields = object.value["fieldSpecs"].as_array().map_or(0, Vec::len);
        match fields {
            0..=FIELDS_MAX => Self::parts(object).map(|all| (all, fields)),
            _ => Err(format!("the transformer lists more than {FIELDS_MAX} fields")),
        }
    }

    fn parts(object: &Resource) -> Result<Vec<Self>, String> {
        fn of<T: DeserializeOwned>(object: &Resource) -> Result<T, String> {
            serde_json::from_value(object.value.clone()).map_err(|e| model::explain(&e.to_string()))
        }
        if object.api_version() != BUILT_IN {
            return Err(format!(
                "{} of {:?} is a plugin, and plugins are not supported: commit its output",
                object.kind(),
                object.api_version()
            ));
        }
        Ok(vec![match object.kind() {
            "PrefixTransformer" => Self::Prefix(of(object)?),
            "SuffixTransformer" => Self::Suffix(of(object)?),
            "PrefixSuffixTransformer" => {
                return Ok(vec![Self::Prefix(of(object)?), Self::Suffix(of(object)?)]);
            }
            "NamespaceTransformer" => {
                let namespace: Namespace = of(object)?;
                if namespace.unset_only || !namespace.set_role_binding_subjects.is_empty() {
                    let why = "unsetOnly and setRoleBindingSubjects are not supported: set the namespace of those \
                         objects with a patch";
                    return Err(why.to_owned());
                }
                Self::Namespace(namespace)
            }
            "LabelTransformer" => Self::Labels(of(object)?),
            "AnnotationsTransformer" => Self::Annotations(of(object)?),
            "ImageTagTransformer" => Self::Image(of(object)?),
            "ReplicaCountTransformer" => Self::Replicas(of(object)?),
            "PatchTransformer" => Self::Patch(of(object)?),
            "PatchJson6902Transformer" => Self::JsonPatch(of(object)?),
            "PatchStrategicMergeTransformer" => Self::MergePatches(of(object)?),
            "ReplacementTransformer" => Self::Replacements(of(object)?),
            kind => {
                return Err(format!(
                    "{kind} is not supported: use the equivalent kustomization fields, or a patch"
                ));
            }
        }])
    }
}
