//! A three-way merge of lines that is finer than Git's: changes of adjacent lines do not conflict.

use std::ops::Range;

use git2::{DiffOptions, Patch};
use model::CommitId;

use super::{error::Result, mirror::Reader};

/// The result of [`Reader::merge_lines`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergedLines {
    /// The merged file.
    pub content: Vec<u8>,
    /// Whether both sides changed the same lines; there, the file has our version.
    pub has_conflicts: bool,
}

impl Reader {
    /// Merges the changes that `ours` and `theirs` made to a file of `base`; `None` if the file is
    /// missing from any of the three. The caller must check that the result means what it should.
    pub fn merge_lines(
        &self,
        path: &str,
        base: &CommitId,
        ours: &CommitId,
        theirs: &CommitId,
    ) -> Result<Option<MergedLines>> {
        let read = |commit| self.read_path(commit, path);
        let (Some(base), Some(ours), Some(theirs)) = (read(base)?, read(ours)?, read(theirs)?)
        else {
            return Ok(None);
        };
        merge(&base, &ours, &theirs).map(Some)
    }
}

/// The replacement of some lines of the base; the range is empty for an insertion.
#[derive(Debug, PartialEq, Eq)]
struct Hunk {
    lines: Range<usize>,
    content: Vec<u8>,
}

impl Hunk {
    fn overlaps(&self, other: &Self) -> bool {
        self.lines == other.lines
            || self.lines.start < other.lines.end && other.lines.start < self.lines.end
    }
}

fn merge(base: &[u8], ours: &[u8], theirs: &[u8]) -> Result<MergedLines> {
    let (mut merged, mut has_conflicts) = (hunks(base, ours)?, false);
    let mut theirs = hunks(base, theirs)?;
    theirs.retain(|hunk| {
        let rival = merged.iter().find(|own| own.overlaps(hunk));
        has_conflicts |= rival.is_some_and(|own| own != hunk);
        rival.is_none()
    });
    merged.extend(theirs);
    merged.sort_by_key(|hunk| (hunk.lines.start, hunk.lines.end));
    let (base, mut content, mut next) = (lines(base), Vec::new(), 0);
    for hunk in merged {
        content.extend(base[next..hunk.lines.start].concat());
        content.extend(hunk.content);
        next = hunk.lines.end;
    }
    content.extend(base[next..].concat());
    Ok(MergedLines { content, has_conflicts })
}

fn hunks(old: &[u8], new: &[u8]) -> Result<Vec<Hunk>> {
    let mut options = DiffOptions::new();
    options.context_lines(0).interhunk_lines(0).force_text(true);
    let patch = Patch::from_buffers(old, None, new, None, Some(&mut options))?;
    let new = lines(new);
    let hunk = |index| {
        let (hunk, _) = patch.hunk(index)?;
        let content = new[range(hunk.new_start(), hunk.new_lines())].concat();
        Ok(Hunk { lines: range(hunk.old_start(), hunk.old_lines()), content })
    };
    (0..patch.num_hunks()).map(hunk).collect()
}

/// A diff counts lines from 1, and gives an empty range by the line before it.
fn range(start: u32, count: u32) -> Range<usize> {
    let first = start as usize - usize::from(count > 0);
    first..first + count as usize
}

fn lines(text: &[u8]) -> Vec<&[u8]> {
    text.split_inclusive(|byte| *byte == b'\n').collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter stands for one line.
    fn merged(base: &str, ours: &str, theirs: &str) -> (String, bool) {
        let file = |text: &str| text.bytes().flat_map(|line| [line, b'\n']).collect::<Vec<u8>>();
        let merged = merge(&file(base), &file(ours), &file(theirs)).unwrap();
        (String::from_utf8(merged.content).unwrap().replace('\n', ""), merged.has_conflicts)
    }

    #[test]
    fn changes_of_adjacent_lines_are_merged() {
        for (ours, theirs, expected) in [
            ("aXcd", "abYd", "aXYd"),
            ("aXbcd", "aYcd", "aXYcd"),
            ("abXcd", "aYcd", "aYXcd"),
            ("acd", "abd", "ad"),
            ("Xabcd", "Ybcd", "XYbcd"),
            ("abcdX", "abc", "abcX"),
            ("aXcd", "aXcd", "aXcd"),
        ] {
            assert_eq!(merged("abcd", ours, theirs), (expected.to_owned(), false));
            assert_eq!(merged("abcd", theirs, ours), (expected.to_owned(), false));
        }
    }

    #[test]
    fn our_version_stays_where_both_sides_changed_the_same_lines() {
        assert_eq!(merged("abcd", "aXcd", "aYcZ"), ("aXcZ".to_owned(), true));
        assert_eq!(merged("abcd", "abXcd", "abYcd"), ("abXcd".to_owned(), true));
        assert_eq!(merged("abcd", "abXcd", "ad"), ("abXcd".to_owned(), true));
    }
}
