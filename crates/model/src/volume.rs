//! Volumes that are folders on nodes.

use std::{fmt, str::FromStr};

use super::{CommitId, Key, Timestamp};

/// The name of the provisioner in StorageClasses, and of the driver in PersistentVolumes, for
/// volumes that are folders on nodes.
pub const LOCAL_DRIVER: &str = "local.mainstay.io";
/// The condition of a Node that says whether the file system with the volumes holds each claim to
/// its size.
pub const SIZES_CONDITION: &str = "VolumeSizesHeld";
/// The annotation of a PersistentVolume whose folder has been created: the name of its node. Such a
/// folder is never created again, because it would be empty.
pub const VOLUME_NODE: &str = "local.mainstay.io/node";
/// The annotation of a PersistentVolume whose claim a push has deleted: a [`CommitRange`].
pub const VOLUME_DELETED_BY: &str = "local.mainstay.io/deleted-by";
/// The annotation of a PersistentVolume that was made for one pod; its data skip the trash.
pub const VOLUME_EPHEMERAL: &str = "local.mainstay.io/ephemeral";

/// How long deleted data stay in the trash of a node by default: a mistake that is made before a
/// few days off can be undone afterwards.
pub const TRASH_SECONDS: u32 = 7 * 24 * 60 * 60;

/// The first part of the name of a folder in the trash.
const TRASH: &str = "trash.local.mainstay.io";

/// The folder of a volume on a node.
///
/// Nodes list their folders in `status.volumesInUse`. So servers learn when a folder is gone, and a
/// new cluster finds the data of the earlier one. `Display` writes the name in this list,
/// `local.mainstay.io/<namespace>/<claim>/<id>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VolumeFolder {
    /// The namespace of the claim for which the folder was made.
    pub namespace: String,
    /// The name of the claim.
    pub claim: String,
    /// The name of the folder: the uid of the claim.
    pub id: String,
}

impl VolumeFolder {
    /// Whether the folder was made for a claim with this name.
    pub fn is_of(&self, claim: &Key) -> bool {
        self.namespace == *claim.namespace && self.claim == *claim.name
    }
}

impl fmt::Display for VolumeFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{LOCAL_DRIVER}/{}/{}/{}", self.namespace, self.claim, self.id)
    }
}

/// A text that is not the name of a volume's folder.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} names no volume of {LOCAL_DRIVER}")]
pub struct VolumeFolderError(String);

impl FromStr for VolumeFolder {
    type Err = VolumeFolderError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts: Vec<&str> = text.split('/').collect();
        match parts.as_slice() {
            [LOCAL_DRIVER, parts @ ..] if parts.iter().all(|part| !part.is_empty()) => {
                let [namespace, claim, id] = parts else {
                    return Err(VolumeFolderError(text.to_owned()));
                };
                let [namespace, claim, id] = [namespace, claim, id].map(|part| (*part).to_owned());
                Ok(Self { namespace, claim, id })
            }
            _ => Err(VolumeFolderError(text.to_owned())),
        }
    }
}

/// The commits that a source admitted in one step. `Display` writes `<base>..<tip>`, as Git does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitRange {
    /// The commit that ran before; it is not a part of the range.
    pub base: CommitId,
    /// The commit that was admitted.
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

/// A folder in the trash of a node.
///
/// Nodes list these in `status.volumesInUse` too, under names that do not parse as a
/// [`VolumeFolder`], so that a server which knows no trash ignores them. `Display` writes
/// `trash.local.mainstay.io/<namespace>/<claim>/<id>/<deleted>/<expires>[/<base>..<tip>]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TrashedFolder {
    /// The time at which the folder was moved to the trash, by the node's clock.
    pub deleted_at: Timestamp,
    /// The time at which the node erases the folder, unless it needs the space earlier.
    pub expires_at: Timestamp,
    /// The folder.
    pub folder: VolumeFolder,
    /// The commits that deleted the claim; `None` when it was deleted without a commit.
    pub deleted_by: Option<CommitRange>,
}

impl TrashedFolder {
    /// Parses a name of `status.volumesInUse`; `None` when it names something else.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(TRASH)?.strip_prefix('/')?.split('/');
        let mut next = || parts.next().filter(|part| !part.is_empty()).map(str::to_owned);
        Some(Self {
            folder: VolumeFolder { namespace: next()?, claim: next()?, id: next()? },
            deleted_at: Timestamp(next()?.parse().ok()?),
            expires_at: Timestamp(next()?.parse().ok()?),
            deleted_by: next().and_then(|range| CommitRange::parse(&range)),
        })
    }
}

impl fmt::Display for TrashedFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let VolumeFolder { namespace, claim, id } = &self.folder;
        write!(f, "{TRASH}/{namespace}/{claim}/{id}/{}/{}", self.deleted_at.0, self.expires_at.0)?;
        self.deleted_by.iter().try_for_each(|range| write!(f, "/{range}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Must not happen: a server takes a folder in the trash for the live data of a claim.
    #[test]
    fn trashed_volume_name_round_trips_and_never_parses_as_a_live_one() {
        let plain = "trash.local.mainstay.io/shop/data/7f3c/1000/2000".to_owned();
        let by_commit = format!("{plain}/{}..{}", "a".repeat(40), "b".repeat(40));
        for text in [&plain, &by_commit] {
            assert_eq!(&TrashedFolder::parse(text).unwrap().to_string(), text);
            assert!(text.parse::<VolumeFolder>().is_err());
        }
        assert_eq!(TrashedFolder::parse("local.mainstay.io/shop/data/7f3c"), None);
    }

    #[test]
    fn volume_directory_name_round_trips() {
        let text = "local.mainstay.io/shop/data/7f3c";
        let folder: VolumeFolder = text.parse().unwrap();
        assert_eq!((folder.claim.as_str(), folder.id.as_str()), ("data", "7f3c"));
        assert_eq!(folder.to_string(), text);
        for other in ["", "local.mainstay.io/a/b", "local.mainstay.io/a//c", "x.io/a/b/c", "a"] {
            assert!(other.parse::<VolumeFolder>().is_err(), "{other:?}");
        }
    }
}
