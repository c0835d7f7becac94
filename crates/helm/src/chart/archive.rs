//! Unpacks chart archives, including those that they contain.

use std::io::{self, Read};

use flate2::read::GzDecoder;

use super::{CHART_BYTES_MAX, Chart, DEPTH_MAX};

impl Chart {
    /// Adds a file. The archive of a dependency becomes a directory, so that its schema is seen.
    pub(super) fn add(
        &mut self,
        path: String,
        content: Vec<u8>,
        depth: usize,
    ) -> Result<(), String> {
        let is_dependency = path.rsplit('/').nth(1) == Some("charts");
        match path.strip_suffix(".tgz").filter(|_| is_dependency) {
            Some(stem) => self.unpack(&format!("{stem}.d/"), &content, depth + 1),
            None => self.insert(path, content),
        }
    }

    /// Adds the files of an archive, with `prefix` in the place of its top directory.
    pub(super) fn unpack(
        &mut self,
        prefix: &str,
        archive: &[u8],
        depth: usize,
    ) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err(format!("dependencies are nested more than {DEPTH_MAX} levels deep"));
        }
        let invalid = |error: io::Error| {
            format!("a chart archive is corrupt or exceeds {CHART_BYTES_MAX} bytes: {error}")
        };
        let room = CHART_BYTES_MAX.saturating_sub(self.bytes) as u64;
        let mut archive = tar::Archive::new(GzDecoder::new(archive).take(room));
        for entry in archive.entries().map_err(invalid)? {
            let mut entry = entry.map_err(invalid)?;
            let path = String::from_utf8_lossy(&entry.path_bytes()).replace('\\', "/");
            let inner = path.trim_start_matches("./").split_once('/').unwrap_or_default().1;
            // Helm has applied the ignore rules when it made the archive.
            if !entry.header().entry_type().is_file() || matches!(inner, "" | ".helmignore") {
                self.bytes =
                    self.bytes.saturating_add(entry.size().try_into().unwrap_or(usize::MAX));
                continue;
            }
            let mut content = Vec::new();
            entry.read_to_end(&mut content).map_err(invalid)?;
            self.add(format!("{prefix}{inner}"), content, depth)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn archive(path: &str, content: &[u8]) -> Vec<u8> {
        let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let mut header = tar::Header::new_old();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content).unwrap();
        builder.into_inner().unwrap().finish().unwrap()
    }

    #[test]
    fn nested_archive_becomes_a_directory() {
        let mut chart = Chart::default();
        let inner = archive("db/Chart.yaml", b"name: db");
        chart.unpack("", &archive("shop/charts/db-1.0.0.tgz", &inner), 0).unwrap();
        assert_eq!(chart.subcharts(""), ["charts/db-1.0.0.d/"]);
    }

    #[test]
    fn path_cannot_leave_the_chart() {
        for path in ["shop/../../etc/x", "shop//etc/x"] {
            let error = Chart::default().unpack("", &archive(path, b""), 0).unwrap_err();
            assert!(error.contains("invalid path"), "{error}");
        }
    }

    #[test]
    fn size_and_nesting_are_limited() {
        let mut full = Chart { bytes: CHART_BYTES_MAX - 2000, ..Chart::default() };
        assert!(full.unpack("", &archive("a/big", &[0; 4000]), 0).is_err());
        let nest = |inner: Vec<u8>, _| archive("a/charts/a.tgz", &inner);
        let deep = (0..=DEPTH_MAX).fold(archive("a/Chart.yaml", b""), nest);
        assert!(Chart::default().unpack("", &deep, 0).unwrap_err().contains("nested"));
    }
}
