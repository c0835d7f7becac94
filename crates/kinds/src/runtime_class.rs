//! RuntimeClasses.

use k8s_openapi::api::node::v1::RuntimeClass;
use model::Quantity;

use super::{
    Kind,
    core::pod::{resources, spec},
    meta,
    meta::{field::Check, names, quantity},
};

impl Kind for RuntimeClass {
    const QUANTITIES: &'static [&'static str] = &["podFixed"];

    fn default_fields(&mut self) {
        quantity::round(self.overhead.as_mut().and_then(|o| o.pod_fixed.as_mut()));
    }

    fn validate(&self, check: &mut Check) {
        match self.handler.as_str() {
            "" => check.required("handler", ""),
            handler => check.text("handler", handler, names::dns1123_label(handler)),
        }
        let fixed = self.overhead.iter().flat_map(|o| o.pod_fixed.iter().flatten());
        for (name, amount) in fixed {
            let field = format!("overhead.podFixed[{name}]");
            resources::resource_name(&field, name, check);
            if Quantity::of(amount).is_negative() {
                check.invalid(field, &amount.0, "must be greater than or equal to 0");
            }
        }
        let Some(scheduling) = &self.scheduling else { return };
        let selector = scheduling.node_selector.as_ref();
        meta::validate_labels("scheduling.nodeSelector", selector, check);
        let tolerations = scheduling.tolerations.as_deref().unwrap_or_default();
        for (i, toleration) in tolerations.iter().enumerate() {
            let at = format!("scheduling.tolerations[{i}]");
            spec::validate_toleration(&at, toleration, check);
            if tolerations[..i].contains(toleration) {
                check.duplicate(at, toleration);
            }
        }
    }

    fn validate_update(&self, live: &Self, check: &mut Check) {
        check.immutable("handler", &live.handler, &self.handler);
    }
}
