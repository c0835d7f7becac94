//! Keeps the files in `crds/` away from Helm, which would parse megabytes of them in each run.
//!
//! Only Helm knows which dependencies the values enable. So it renders an outline of the chart, in
//! which each of these files is a marker, and the markers that it prints are replaced by the files.

use super::Chart;

/// Maximum size of the definitions of one release, as for the output of its templates.
const DEFINITIONS_BYTES_MAX: usize = 32 << 20;

/// A comment, followed by the number of a file.
const MARKER: &str = "# mainstay-crd-file: ";

impl Chart {
    /// The chart without templates and schemas, and with markers; `None` if it has no `crds/`.
    pub(crate) fn outline(&self) -> Option<Self> {
        self.definition_files().next()?;
        let markers = self
            .definition_files()
            .enumerate()
            .map(|(number, (path, _))| (path.clone(), format!("{MARKER}{number}").into_bytes()));
        let metadata = self.files.iter().filter(|(path, _)| {
            let own = within_its_chart(path);
            !own.contains('/') && own != "values.schema.json"
        });
        let metadata = metadata.map(|(path, content)| (path.clone(), content.clone()));
        Some(Self { files: markers.chain(metadata).collect(), bytes: 0 })
    }

    /// Replaces the markers in what Helm has printed for the outline.
    pub(crate) fn expand_outline(&self, printed: &str) -> Result<String, String> {
        let files = Vec::from_iter(self.definition_files());
        let mut expanded = String::new();
        for line in printed.lines() {
            let number = line.strip_prefix(MARKER).and_then(|number| number.parse::<usize>().ok());
            match number.and_then(|number| files.get(number)) {
                Some((_, content)) => {
                    expanded += String::from_utf8_lossy(content).trim_start_matches('\u{feff}')
                }
                None => expanded += line,
            }
            expanded.push('\n');
            if expanded.len() > DEFINITIONS_BYTES_MAX {
                return Err(format!(
                    "the files in crds/ exceed {DEFINITIONS_BYTES_MAX} bytes: split the release"
                ));
            }
        }
        Ok(expanded)
    }

    fn definition_files(&self) -> impl Iterator<Item = (&String, &Vec<u8>)> {
        self.files.iter().filter(|(path, _)| within_its_chart(path).starts_with("crds/"))
    }
}

/// The path of a file, relative to the dependency that it belongs to.
fn within_its_chart(mut path: &str) -> &str {
    while let Some((_, inner)) = path.strip_prefix("charts/").and_then(|rest| rest.split_once('/'))
    {
        path = inner;
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outline_has_markers_only_for_definitions_also_in_a_dependency_called_crds() {
        let mut chart = Chart::default();
        for path in ["Chart.yaml", "templates/crds/a.yaml", "charts/crds/Chart.yaml"] {
            chart.insert(path.to_owned(), b"other".to_vec()).unwrap();
        }
        assert!(chart.outline().is_none());
        let definition = "charts/crds/crds/b.yaml";
        chart.insert(definition.to_owned(), "\u{feff}kind: B".into()).unwrap();
        let outline = chart.outline().unwrap().files;
        assert!(outline.keys().eq(["Chart.yaml", "charts/crds/Chart.yaml", definition]));
        let printed = format!("---\n{}\n", String::from_utf8_lossy(&outline[definition]));
        assert_eq!(chart.expand_outline(&printed).unwrap(), "---\nkind: B\n");
    }
}
