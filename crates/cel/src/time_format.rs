//! Converts times and durations from and to text.

use jiff::{SignedDuration, Timestamp, tz::TimeZone};

use super::Failure;

/// Maximum length of a timestamp or duration string; longer strings are rejected.
const TEXT_BYTES_MAX: usize = 128;

/// Parses a time; a date means the beginning of that day.
pub(super) fn timestamp(text: &str) -> Result<Timestamp, Failure> {
    let day = || text.parse::<jiff::civil::Date>().ok()?.to_zoned(TimeZone::UTC).ok();
    let is_day = text.len() == 10;
    let time = match is_day {
        true => day().map(|day| day.timestamp()),
        false if text.len() > TEXT_BYTES_MAX => None,
        false => text.parse::<Timestamp>().ok(),
    };
    time.ok_or_else(|| {
        let shown: String = text.chars().take(40).collect();
        Failure::other(format!("invalid timestamp {shown:?}"))
    })
}

/// The units of a duration in nanoseconds; longer names first.
const UNITS: [(&str, i128); 7] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// Parses a duration such as `1h30m` or `-1.5s`.
pub fn duration(text: &str) -> Result<SignedDuration, Failure> {
    let wrong = || {
        let shown: String = text.chars().take(40).collect();
        Failure::other(format!("invalid duration {shown:?}"))
    };
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let nanos = if unsigned == "0" { Some(0) } else { nanoseconds(unsigned) };
    let nanos = nanos.and_then(|n| i64::try_from(n * sign).ok()).ok_or_else(wrong)?;
    Ok(SignedDuration::from_nanos(nanos))
}

fn nanoseconds(mut rest: &str) -> Option<i128> {
    if rest.is_empty() || rest.len() > TEXT_BYTES_MAX {
        return None;
    }
    let mut all = 0i128;
    while !rest.is_empty() {
        let end = rest.find(|c: char| !(c.is_ascii_digit() || c == '.'))?;
        let (number, after) = rest.split_at(end);
        let (name, unit) = UNITS.iter().find(|(name, _)| after.starts_with(name))?;
        // `ms` is before `m` in the list, so that `m` does not match the beginning of `ms`.
        rest = &after[name.len()..];
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() && fraction.is_empty() || whole.len() > 18 || fraction.len() > 18 {
            return None;
        }
        let parse = |digits: &str| match digits {
            "" => Some(0i128),
            digits => digits.parse().ok(),
        };
        let power = 10i128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        all += parse(whole)? * unit + parse(fraction)? * unit / power;
    }
    Some(all)
}

/// The text of a duration for `string()`: in seconds.
pub(super) fn duration_text(length: SignedDuration) -> String {
    let nanos = length.as_nanos();
    let (sign, nanos) = (if nanos < 0 { "-" } else { "" }, nanos.unsigned_abs());
    let (whole, rest) = (nanos / 1_000_000_000, nanos % 1_000_000_000);
    match rest {
        0 => format!("{sign}{whole}s"),
        rest => format!("{sign}{whole}.{}s", format!("{rest:09}").trim_end_matches('0')),
    }
}
