//! An image with PostgreSQL and a shell, made of the Debian packages that `tests/run prepare`
//! unpacks and the libraries that their programs load.

use std::{
    collections::BTreeMap,
    env::consts::ARCH,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use mainstay::agent::runtime::pause_image;

use super::world::run;

/// The name of the image. Its entrypoint is `sh -ec`, so the first argument is a script.
pub(crate) const IMAGE: &str = "mainstay.test/postgres:1";

/// The id of the user `postgres` and of its group.
pub(crate) const USER: u32 = 999;

/// The directory with the unpacked packages, if it exists.
pub(crate) fn packages() -> Option<PathBuf> {
    let target = Path::new(env!("CARGO_BIN_EXE_mainstay")).ancestors().nth(2).unwrap();
    Some(target.join("tools/postgresql")).filter(|root| root.exists())
}

/// Returns the image as a Docker archive.
pub(crate) fn archive(root: &Path) -> Vec<u8> {
    let home = entries(&root.join("usr/lib/postgresql")).pop().unwrap();
    let share = root.join("usr/share/postgresql").join(home.file_name().unwrap());
    let in_image = |path: &Path| {
        let relative = path.strip_prefix(root).or_else(|_| path.strip_prefix("/"));
        relative.unwrap().to_str().unwrap().to_owned()
    };

    let passwd = format!("postgres:x:{USER}:{USER}::/:/bin/sh\n");
    let mut files = BTreeMap::from([("etc/passwd".to_owned(), passwd.into_bytes())]);
    let mut binaries = ["/bin/chmod", "/bin/sh", "/bin/sleep"].map(PathBuf::from).to_vec();
    // `initdb` loads these two modules.
    binaries.extend(["lib/plpgsql.so", "lib/dict_snowball.so"].map(|name| home.join(name)));
    for name in ["initdb", "pg_isready", "postgres", "psql"] {
        let program = home.join("bin").join(name);
        let wrapper = format!("#!/bin/sh\nexec /{} \"$@\"\n", in_image(&program));
        files.insert(format!("usr/bin/{name}"), wrapper.into_bytes());
        binaries.push(program);
    }
    let libraries = binaries.iter().flat_map(|binary| libraries(root, binary));
    for path in libraries.chain(binaries.clone()).chain(files_below(&share)) {
        files.entry(in_image(&path)).or_insert_with(|| fs::read(&path).unwrap());
    }
    let files: Vec<_> =
        files.iter().map(|(path, bytes)| pause_image::File { path, mode: 0o755, bytes }).collect();
    pause_image::archive(IMAGE, &files, &["/bin/sh", "-ec"]).unwrap()
}

/// The shared libraries that a binary loads: from the packages, or else from this machine.
fn libraries(root: &Path, binary: &Path) -> Vec<PathBuf> {
    let search = format!("{0}/usr/lib/{ARCH}-linux-gnu:{0}/lib/{ARCH}-linux-gnu", root.display());
    let list = run(Command::new("ldd").arg(binary).env("LD_LIBRARY_PATH", search));
    assert!(
        !list.contains("not found"),
        "remove {}, run tests/run prepare:\n{list}",
        root.display()
    );
    let paths = list.lines().filter_map(|line| Some(&line[line.find('/')?..line.rfind(" (")?]));
    paths.map(PathBuf::from).collect()
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }
    entries(path).iter().flat_map(|entry| files_below(entry)).collect()
}
