//! The kinds that the files in `crds/` define.

use render::helm::is_in_crds;
use serde::Deserialize;

use super::Chart;

/// The names in a CustomResourceDefinition.
#[derive(Deserialize)]
struct Definition {
    spec: Spec,
}

#[derive(Deserialize)]
struct Spec {
    group: String,
    names: Names,
    versions: Vec<Version>,
}

#[derive(Deserialize)]
struct Names {
    kind: String,
}

#[derive(Deserialize)]
struct Version {
    name: String,
    served: bool,
}

impl Chart {
    /// The kinds, as `GROUP/VERSION/KIND`, also of dependencies that the values may disable. A file
    /// counts up to its first document that is not a definition.
    pub(crate) fn defined_kinds(&self) -> Vec<String> {
        let files = self.files.iter().filter(|(path, _)| is_in_crds(&format!("/{path}")));
        let definitions = files.flat_map(|(_, bytes)| {
            let documents = serde_yaml::Deserializer::from_slice(bytes);
            documents
                .map_while(|document| Option::<Definition>::deserialize(document).ok())
                .flatten()
        });
        let kinds = |Definition { spec: Spec { group, names, versions } }| {
            let served = versions.into_iter().filter(|version| version.served);
            served.map(move |version| format!("{group}/{}/{}", version.name, names.kind))
        };
        definitions.flat_map(kinds).collect()
    }
}
