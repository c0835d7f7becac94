//! Finds the fields that depend on confidential values, and decides whether they can be sealed.

use std::collections::BTreeSet;

use super::{Deployed, Document, Field, decoded, differences, fields, is_checksum};

/// Minimum length of a value that is searched for; shorter ones occur by chance.
const SEARCHED_CHARS_MIN: usize = 6;

/// The fields that depend on `secrets`. `masked` is a run with placeholders for them, if the chart
/// accepts those. Without it, and in random fields, only literal copies are found, and the data of
/// all ConfigMaps counts.
pub(crate) fn dependent(
    first: &[Document],
    second: &[Document],
    masked: Option<&[Document]>,
    secrets: &[String],
) -> BTreeSet<Field> {
    let literal = containing(first, secrets);
    let data = fields(
        first,
        |i| first[i].is_configuration(),
        |f, _| first[f.document].is_data(&f.pointer),
    );
    let suspected = &literal | &data;
    let Some(masked) = masked else { return suspected };
    let random = differences(first, second);
    let mut found = differences(first, masked);
    found.retain(|field| !random.contains(field) || suspected.contains(field));
    found
}

/// The fields that contain one of some texts, literally or in base64.
pub(crate) fn containing(all: &[Document], texts: &[String]) -> BTreeSet<Field> {
    let texts = Vec::from_iter(texts.iter().filter(|text| text.len() >= SEARCHED_CHARS_MIN));
    let contains = |text: &str| texts.iter().any(|one| text.contains(*one));
    fields(
        all,
        |_| !texts.is_empty(),
        |field, value| {
            let text = render::helm::text_of(value);
            contains(&field.pointer)
                || contains(&text)
                || decoded(&text).is_some_and(|t| contains(&t))
        },
    )
}

/// Whether a dependent field gives nothing away: a CA bundle, or a checksum. A value that only
/// looks like a checksum does not in the run with placeholders.
pub(crate) fn is_harmless(field: &Field, first: &[Document], masked: Option<&[Document]>) -> bool {
    let is_digest = |all: &[Document]| is_checksum(&field.text(all));
    !can_be_sealed(field, first)
        && (field.is_ca_bundle() || is_digest(first) && masked.is_some_and(is_digest))
}

/// Whether a field is in the data of a Secret or ConfigMap.
pub(crate) fn can_be_sealed(field: &Field, all: &[Document]) -> bool {
    all[field.document].is_data(&field.pointer)
}

/// Gives fields with placeholders their deployed values in both runs, so that a preview does not
/// show them as changed. Random fields are left to [`generated`](super::generated).
pub(crate) fn assume_unchanged(
    [first, second]: [&mut [Document]; 2],
    dependent: &BTreeSet<Field>,
    deployed: Deployed<'_>,
) {
    for field in dependent - &differences(first, second) {
        let document = &first[field.document];
        let stays_hidden = !document.is_configuration() || document.is_data(&field.pointer);
        let old = deployed(document).filter(|_| stays_hidden);
        if let Some(old) = old.as_ref().and_then(|old| old.pointer(&field.pointer)?.as_str()) {
            first[field.document].set(&field.pointer, old);
            second[field.document].set(&field.pointer, old);
        }
    }
}
