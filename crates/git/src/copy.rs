//! The first fetch of a local repository: copies the files of its object store.
//!
//! libgit2 would repack every object and search for deltas, which takes as long as reading and
//! validating the manifests afterwards. The copied objects are not verified here: an object is
//! verified against its ID whenever it is read, and a corrupt object causes the mirror to be cloned
//! again through libgit2. Unusual repositories are also left to libgit2.

use std::{
    ffi::OsStr,
    fs, io,
    path::{Path, PathBuf},
};

use git2::Repository;

/// Maximum number of loose objects copied one by one; above it, one pack of the required objects is
/// faster and leaves fewer files.
const LOOSE_MAX: usize = 2000;

/// Files of an object store that is incomplete or needs another one: alternates, a shallow history.
const UNUSUAL: [&str; 3] = ["objects/info/alternates", "objects/info/http-alternates", "shallow"];

/// Copies every object of the repository at `path` into an empty repository. Returns false when the
/// copy failed for any reason, and removes the copied files then.
pub(super) fn everything(path: &Path, to: &Repository, bytes_max: u64) -> bool {
    let Ok(from) = Repository::open(path) else { return false };
    let from = from.commondir();
    if UNUSUAL.iter().any(|name| from.join(name).exists()) {
        return false;
    }
    let (from, to) = (from.join("objects"), to.path().join("objects"));
    let mut copied = Vec::new();
    let done = copy(&from, &to, bytes_max, &mut copied);
    if let Err(error) = &done {
        tracing::debug!(event = "objects not copied", from = %from.display(), %error);
        // A leftover file is harmless: corrupt objects are detected and repaired when they are
        // read.
        copied.iter().for_each(|path| drop(fs::remove_file(path)));
    }
    done.is_ok()
}

/// Copies the loose objects first: an object that Git packs in the meantime is in a pack that is
/// listed later.
fn copy(from: &Path, to: &Path, bytes_max: u64, copied: &mut Vec<PathBuf>) -> io::Result<()> {
    let mut bytes_left = bytes_max;
    let mut take = |files: Vec<PathBuf>| {
        for file in files {
            let bytes = fs::metadata(from.join(&file))?.len();
            bytes_left = bytes_left.checked_sub(bytes).ok_or_else(|| unusual("too large"))?;
            put(&from.join(&file), &to.join(&file), copied)?;
        }
        Ok::<_, io::Error>(())
    };
    take(loose(from)?)?;
    take(packs(from)?)
}

/// Copies a file atomically.
fn put(from: &Path, to: &Path, copied: &mut Vec<PathBuf>) -> io::Result<()> {
    if let Some(folder) = to.parent() {
        fs::create_dir_all(folder)?;
    }
    let partial = to.with_extension("partial");
    copied.push(partial.clone());
    fs::copy(from, &partial)?;
    fs::rename(&partial, to)?;
    copied.push(to.to_owned());
    Ok(())
}

/// The loose objects, by their paths in the store.
fn loose(store: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for folder in names(store)?.into_iter().filter(|name| is_hexadecimal(name, 2)) {
        let objects = names(&store.join(&folder))?;
        let objects = objects.into_iter().filter(|name| is_hexadecimal(name, 38));
        found.extend(objects.map(|name| Path::new(&folder).join(name)));
        if found.len() > LOOSE_MAX {
            return Err(unusual("too many loose objects"));
        }
    }
    Ok(found)
}

/// The packs, each before its index: Git uses a pack as soon as it finds the index.
fn packs(store: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for name in names(&store.join("pack"))? {
        let index = Path::new("pack").join(name);
        match index.extension().and_then(OsStr::to_str) {
            Some("promisor") => return Err(unusual("objects are stored in a promisor remote")),
            Some("idx") => found.extend([index.with_extension("pack"), index]),
            _ => {}
        }
    }
    Ok(found)
}

fn names(folder: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().into_string().ok());
    entries.filter_map(|entry| name(entry).transpose()).collect()
}

fn is_hexadecimal(name: &str, length: usize) -> bool {
    name.len() == length && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn unusual(words: &str) -> io::Error {
    io::Error::other(words)
}
