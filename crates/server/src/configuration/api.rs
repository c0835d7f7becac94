//! Converts the settings of the API: the audit log and the write mode.

use config::{AuditConfig, AuditLevelConfig, WritesConfig};

use crate::Error;

/// Opens the audit log that the configuration names.
pub(crate) fn audit(config: &AuditConfig) -> Result<apiserver::Audit, Error> {
    let Some(file) = config.file.clone() else { return Ok(apiserver::Audit::off()) };
    let path = file.display().to_string();
    let level = match config.level {
        AuditLevelConfig::Metadata => apiserver::AuditLevel::Metadata,
        AuditLevelConfig::Request => apiserver::AuditLevel::Request,
    };
    let file_bytes_max = u64::from(config.file_mebibytes_max) << 20;
    let files_kept = usize::from(config.files_kept);
    apiserver::Audit::open(apiserver::AuditSettings { file, level, file_bytes_max, files_kept })
        .map_err(|cause| Error::File { field: "audit.file", path, cause })
}

pub(crate) fn writes(config: WritesConfig) -> apiserver::Writes {
    match config {
        WritesConfig::Commit => apiserver::Writes::Commit,
        WritesConfig::Refuse => apiserver::Writes::Refuse,
        WritesConfig::Direct => apiserver::Writes::Direct,
    }
}
