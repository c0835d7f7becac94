//! Chooses the images that a node deletes when its disk gets full or when the images are old.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::Timestamp;

use super::pressure::Supply;

/// An image that may be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredImage {
    /// The name by which the image is deleted.
    pub reference: String,
    /// The size in bytes.
    pub bytes: u64,
    /// The time at which the node got the image.
    pub since: Timestamp,
}

/// The limits at which images are deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageRules {
    /// The used percentage of the disk at which the deletion of images starts.
    pub high_percent: u64,
    /// The used percentage of the disk at which the deletion of images ends.
    pub low_percent: u64,
    /// The age below which an image is never deleted.
    pub age_min: Duration,
    /// The time after which an unused image is deleted even if the disk has free space.
    pub unused_max: Option<Duration>,
}

impl Default for ImageRules {
    /// The defaults of the kubelet.
    fn default() -> Self {
        let age_min = Duration::from_secs(2 * 60);
        Self { high_percent: 85, low_percent: 80, age_min, unused_max: None }
    }
}

/// The last use of each image, as far as the agent has seen it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageUses(BTreeMap<String, Timestamp>);

impl ImageUses {
    /// Records the images of the node, and the images that pods use now. An image that the agent
    /// sees for the first time counts as used.
    pub fn note(&mut self, images: &[StoredImage], used: &BTreeSet<String>, now: Timestamp) {
        self.0.retain(|name, _| images.iter().any(|image| image.reference == *name));
        for StoredImage { reference, .. } in images {
            let last = self.0.entry(reference.clone()).or_insert(now);
            if used.contains(reference) {
                *last = now;
            }
        }
    }

    /// Chooses the images to delete, least recently used first, until disk usage reaches the low
    /// threshold. With `is_short`, pods would otherwise be evicted, so every unused image is
    /// deleted.
    pub fn to_remove<'a>(
        &self,
        images: &'a [StoredImage],
        disk: Supply,
        rules: &ImageRules,
        is_short: bool,
        now: Timestamp,
    ) -> Vec<&'a StoredImage> {
        let last_use = |image: &StoredImage| self.0.get(&image.reference).copied().unwrap_or(now);
        let is_unused = |image: &&StoredImage| last_use(image) < now;
        let is_ripe = |image: &&StoredImage| image.since + rules.age_min <= now;
        let mut unused: Vec<&StoredImage> =
            images.iter().filter(is_unused).filter(is_ripe).collect();
        unused.sort_by_key(|image| (last_use(image), image.since, &image.reference));
        let mut excess = if is_short { u64::MAX } else { excess(disk, rules) };
        let is_old = |image: &StoredImage| {
            rules.unused_max.is_some_and(|most| last_use(image) + most <= now)
        };
        let goes = |image: &&StoredImage| {
            let goes = excess > 0 || is_old(image);
            excess = excess.saturating_sub(image.bytes);
            goes
        };
        unused.into_iter().filter(goes).collect()
    }
}

/// The bytes to free; zero while disk usage is below the high threshold.
fn excess(disk: Supply, rules: &ImageRules) -> u64 {
    let used = disk.capacity.saturating_sub(disk.available);
    let mark = |percent: u64| disk.capacity / 100 * percent;
    match disk.capacity > 0 && used >= mark(rules.high_percent) {
        true => used.saturating_sub(mark(rules.low_percent)),
        false => 0,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const GIB: u64 = 1 << 30;

    fn image(name: &str, gib: u64, since: i64) -> StoredImage {
        let since = Timestamp(0).plus_seconds(since);
        StoredImage { reference: name.to_owned(), bytes: gib * GIB, since }
    }

    fn disk(used_percent: u64) -> Supply {
        Supply { available: (100 - used_percent) * GIB, capacity: 100 * GIB }
    }

    #[test]
    fn least_recently_used_images_are_removed_until_enough_space_is_free() {
        let images = [image("a", 4, 0), image("b", 4, 0), image("c", 4, 0), image("new", 4, 290)];
        let mut uses = ImageUses::default();
        let at = |seconds| Timestamp(0).plus_seconds(seconds);
        let used = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        uses.note(&images, &used(&["a", "b", "c"]), at(10));
        uses.note(&images, &used(&["a", "c"]), at(20));
        uses.note(&images, &used(&["c"]), at(300));
        let rules = ImageRules::default();
        let gone = |percent, rules: &ImageRules, is_short| {
            let gone = uses.to_remove(&images, disk(percent), rules, is_short, at(300));
            gone.iter().map(|image| image.reference.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(gone(84, &rules, false), Vec::<&str>::new());
        assert_eq!(gone(85, &rules, false), ["b", "a"]);
        assert_eq!(gone(99, &rules, false), ["b", "a"], "what is used or new stays");
        assert_eq!(gone(50, &rules, true), ["b", "a"], "all that nobody uses");
        let old = ImageRules { unused_max: Some(Duration::from_secs(285)), ..rules };
        assert_eq!(gone(50, &old, false), ["b"]);
    }

    proptest! {
        /// Images are deleted only if they are unused and old enough and the disk is too full, and
        /// no more of them than necessary.
        #[test]
        fn image_gc_removes_no_more_images_than_necessary(
            sizes in proptest::collection::vec((1u64..20, 0i64..300, any::<bool>()), 0..10),
            percent in 0u64..=100,
        ) {
            let images: Vec<StoredImage> = sizes
                .iter()
                .enumerate()
                .map(|(i, (gib, since, _))| image(&i.to_string(), *gib, *since))
                .collect();
            let used: BTreeSet<String> = sizes
                .iter()
                .enumerate()
                .filter(|(_, (.., used))| *used)
                .map(|(i, _)| i.to_string())
                .collect();
            let (rules, now) = (ImageRules::default(), Timestamp(0).plus_seconds(300));
            let mut uses = ImageUses::default();
            uses.note(&images, &BTreeSet::new(), Timestamp(0).plus_seconds(299));
            uses.note(&images, &used, now);
            let gone = uses.to_remove(&images, disk(percent), &rules, false, now);
            for image in &gone {
                prop_assert!(!used.contains(&image.reference));
                prop_assert!(image.since + rules.age_min <= now);
            }
            prop_assert!(percent >= rules.high_percent || gone.is_empty());
            let excess = percent.saturating_sub(rules.low_percent) * GIB;
            if let Some((_, others)) = gone.split_last() {
                prop_assert!(others.iter().map(|image| image.bytes).sum::<u64>() < excess);
            }
        }
    }
}
