//! Volumes that are directories on nodes.

use std::{fmt, str::FromStr};

use super::{CommitId, Key, Timestamp};

/// The name of the provisioner in StorageClasses, and of the driver in PersistentVolumes, for
/// volumes that are directories on nodes.
pub const LOCAL_DRIVER: &str = "local.mainstay.io";
/// The Node condition that reports whether the volumes' file system enforces the size of each PVC.
pub const SIZES_CONDITION: &str = "VolumeSizesHeld";
/// The annotation of a PersistentVolume whose directory has been created: the name of its node.
/// Such a directory is never recreated, because it would be empty.
pub const VOLUME_NODE: &str = "local.mainstay.io/node";
/// The annotation of a PersistentVolume whose PVC was deleted by a push: a [`CommitRange`].
pub const VOLUME_DELETED_BY: &str = "local.mainstay.io/deleted-by";
/// The annotation of a PersistentVolume that was created for a single pod; its data skips the
/// trash.
pub const VOLUME_EPHEMERAL: &str = "local.mainstay.io/ephemeral";

/// How long deleted data stays in a node's trash by default: a mistake made before a few days off
/// can still be undone afterwards.
pub const TRASH_SECONDS: u32 = 7 * 24 * 60 * 60;

/// The name prefix of a directory in the trash.
const TRASH: &str = "trash.local.mainstay.io";

/// The directory of a volume on a node.
///
/// Nodes list their directories in `status.volumesInUse`, so servers learn when a directory was
/// deleted, and a new cluster finds the data of the earlier one. `Display` writes the name in this
/// list, `local.mainstay.io/<namespace>/<claim>/<id>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VolumeDir {
    /// The namespace of the PVC for which the directory was created.
    pub namespace: String,
    /// The name of the PVC.
    pub claim: String,
    /// The name of the directory: the uid of the PVC.
    pub id: String,
}

impl VolumeDir {
    /// Whether the directory was created for a PVC with this name.
    pub fn is_of(&self, claim: &Key) -> bool {
        self.namespace == *claim.namespace && self.claim == *claim.name
    }
}

impl fmt::Display for VolumeDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{LOCAL_DRIVER}/{}/{}/{}", self.namespace, self.claim, self.id)
    }
}

/// A string that is not the name of a volume directory.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a valid {LOCAL_DRIVER} volume name")]
pub struct VolumeDirError(String);

impl FromStr for VolumeDir {
    type Err = VolumeDirError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts: Vec<&str> = text.split('/').collect();
        match parts.as_slice() {
            [LOCAL_DRIVER, parts @ ..] if parts.iter().all(|part| !part.is_empty()) => {
                let [namespace, claim, id] = parts else {
                    return Err(VolumeDirError(text.to_owned()));
                };
                let [namespace, claim, id] = [namespace, claim, id].map(|part| (*part).to_owned());
                Ok(Self { namespace, claim, id })
            }
            _ => Err(VolumeDirError(text.to_owned())),
        }
    }
}

/// The commits that a source applied in one step. `Display` writes `<base>..<tip>`, as Git does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitRange {
    /// The previously applied commit; it is not part of the range.
    pub base: CommitId,
    /// The newly applied commit.
    pub tip: CommitId,
}

impl CommitRange {
    /// Parses `<base>..<tip>` with full ids.
    pub fn parse(text: &str) -> Option<Self> {
        let (base, tip) = text.split_once("..")?;
        Some(Self { base: CommitId::parse(base)?, tip: CommitId::parse(tip)? })
    }
}

impl fmt::Display for CommitRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", self.base.as_str(), self.tip.as_str())
    }
}

/// A directory in the trash of a node.
///
/// Nodes list these in `status.volumesInUse` too, under names that do not parse as a
/// [`VolumeDir`], so that a server without trash support ignores them. `Display` writes
/// `trash.local.mainstay.io/<namespace>/<claim>/<id>/<deleted>/<expires>[/<base>..<tip>]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TrashedDir {
    /// The time at which the directory was moved to the trash, by the node's clock.
    pub deleted_at: Timestamp,
    /// The time at which the node erases the directory, unless it needs the space earlier.
    pub expires_at: Timestamp,
    /// The directory.
    pub folder: VolumeDir,
    /// The commits that deleted the PVC; `None` when it was deleted without a commit.
    pub deleted_by: Option<CommitRange>,
}

impl TrashedDir {
    /// Parses a name of `status.volumesInUse`; `None` when it names something else.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(TRASH)?.strip_prefix('/')?.split('/');
        let mut next = || parts.next().filter(|part| !part.is_empty()).map(str::to_owned);
        Some(Self {
            folder: VolumeDir { namespace: next()?, claim: next()?, id: next()? },
            deleted_at: Timestamp(next()?.parse().ok()?),
            expires_at: Timestamp(next()?.parse().ok()?),
            deleted_by: next().and_then(|range| CommitRange::parse(&range)),
        })
    }
}

impl fmt::Display for TrashedDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let VolumeDir { namespace, claim, id } = &self.folder;
        write!(f, "{TRASH}/{namespace}/{claim}/{id}/{}/{}", self.deleted_at.0, self.expires_at.0)?;
        self.deleted_by.iter().try_for_each(|range| write!(f, "/{range}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Must not happen: a server mistakes a directory in the trash for the live data of a PVC.
    #[test]
    fn trashed_volume_name_round_trips_and_never_parses_as_a_live_one() {
        let plain = "trash.local.mainstay.io/shop/data/7f3c/1000/2000".to_owned();
        let by_commit = format!("{plain}/{}..{}", "a".repeat(40), "b".repeat(40));
        for text in [&plain, &by_commit] {
            assert_eq!(&TrashedDir::parse(text).unwrap().to_string(), text);
            assert!(text.parse::<VolumeDir>().is_err());
        }
        assert_eq!(TrashedDir::parse("local.mainstay.io/shop/data/7f3c"), None);
    }

    #[test]
    fn volume_directory_name_round_trips() {
        let text = "local.mainstay.io/shop/data/7f3c";
        let folder: VolumeDir = text.parse().unwrap();
        assert_eq!((folder.claim.as_str(), folder.id.as_str()), ("data", "7f3c"));
        assert_eq!(folder.to_string(), text);
        for other in ["", "local.mainstay.io/a/b", "local.mainstay.io/a//c", "x.io/a/b/c", "a"] {
            assert!(other.parse::<VolumeDir>().is_err(), "{other:?}");
        }
    }
}
