//! StorageVersionMigrations: requests to rewrite objects at the current stored version.

use k8s_openapi::api::storagemigration::v1::{
    StorageVersionMigration, StorageVersionMigrationStatus,
};

use crate::{Kind, meta::field::Check};

impl Kind for StorageVersionMigration {
    fn validate(&self, check: &mut Check) {
        if self.spec.as_ref().is_none_or(|spec| spec.resource.resource.is_empty()) {
            check.required("spec.resource.resource", "resource is required");
        }
    }

    fn prepare_create(&mut self) {
        self.status = Some(StorageVersionMigrationStatus::default());
    }

    fn validate_update(&self, live: &Self, check: &mut Check) {
        let resource = |of: &Self| of.spec.clone().unwrap_or_default().resource;
        check.immutable("spec.resource", &resource(live), &resource(self));
    }
}
