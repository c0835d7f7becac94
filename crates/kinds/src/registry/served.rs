//! Kinds that are served under several groups or versions: one stored object with several shapes.

use k8s_openapi::Resource;
use schemars::JsonSchema;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use smol_str::SmolStr;

use super::info::{Nature, Shape};
use crate::{
    Conversion, KindInfo, ServedAs,
    codec::{decode, schema},
};

impl ServedAs {
    /// The shape of `T`, and the conversions to and from the stored shape.
    pub(crate) fn of<T>(to_stored: fn(&mut Value), from_stored: fn(&mut Value)) -> Self
    where
        T: Resource + Serialize + DeserializeOwned + JsonSchema,
    {
        Self {
            group: SmolStr::new_static(T::GROUP),
            version: SmolStr::new_static(T::VERSION),
            api_version: SmolStr::new_static(T::API_VERSION),
            shape: Some(Shape {
                read: decode::shaped::<T>,
                schema: schema::schema_of::<T>,
                define: schema::define::<T>,
                to_stored,
                from_stored,
            }),
        }
    }
}

impl KindInfo {
    /// A stored value in the shape of `api_version`; unchanged when this is the stored version, or
    /// when the kind is not served at it.
    pub fn served_at(&self, api_version: &str, mut value: Value) -> Value {
        if let Nature::Custom(custom) = &self.nature {
            return custom.shown(api_version, value);
        }
        let other = self.also.iter().find(|other| other.api_version == api_version);
        if let Some(shape) = other.and_then(|other| other.shape.as_ref()) {
            (shape.from_stored)(&mut value);
            value["apiVersion"] = api_version.into();
        }
        value
    }

    /// The webhook that converts objects between the versions of the kind; `None` when
    /// [`served_at`](Self::served_at) is enough.
    pub fn conversion(&self) -> Option<&Conversion> {
        match &self.nature {
            Nature::BuiltIn { .. } => None,
            Nature::Custom(custom) => custom.conversion(),
        }
    }

    /// Whether the objects at `api_version` are byte for byte the stored ones.
    pub fn is_shown_as_stored(&self, api_version: &str) -> bool {
        let plain = match &self.nature {
            Nature::BuiltIn { .. } => true,
            Nature::Custom(custom) => custom.is_plain(),
        };
        plain && self.api_version == api_version
    }

    /// Whether the kind is served at its stored version.
    pub(crate) fn is_served_as_stored(&self) -> bool {
        match &self.nature {
            Nature::BuiltIn { .. } => true,
            Nature::Custom(custom) => custom.serves(&self.api_version),
        }
    }

    /// All group and version pairs at which the kind is served, each with its `apiVersion`.
    pub fn group_versions(&self) -> impl Iterator<Item = (&SmolStr, &SmolStr, &SmolStr)> {
        let stored = self.is_served_as_stored();
        let stored = stored.then_some((&self.group, &self.version, &self.api_version));
        let others = self.also.iter().map(|o| (&o.group, &o.version, &o.api_version));
        stored.into_iter().chain(others)
    }
}
