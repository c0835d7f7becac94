//! The import graph of a crate: which source file uses items of which other file.
//!
//! `mod` declarations and re-exports are not uses, and a path through a re-export leads to the file
//! that defines the item. The analysis is lexical, so it does not see method calls.

use std::collections::{BTreeMap, BTreeSet};

use super::code::{only_code, without_tests};

/// The module path of a file, such as `["workloads", "job"]`; empty for the crate root.
pub(crate) type Module = Vec<String>;

/// The files that each file uses.
pub(crate) type Graph = BTreeMap<Module, BTreeSet<Module>>;

type Path = Vec<String>;

/// Keywords that are followed by the name of a new item.
const ITEM_KEYWORDS: [&str; 7] = ["const", "enum", "fn", "static", "struct", "trait", "type"];

/// Builds the graph from pairs of a path below `src/` and the file's text. Tests are left out.
pub(crate) fn graph<'a>(files: impl IntoIterator<Item = (&'a str, &'a str)>) -> Graph {
    let mut sources = BTreeMap::new();
    for (path, text) in files {
        let mut module: Module =
            path.trim_end_matches(".rs").split('/').map(str::to_owned).collect();
        if module.iter().any(|part| part == "tests" || part.ends_with("_tests")) {
            continue;
        }
        module.pop_if(|last| matches!(last.as_str(), "lib" | "mod"));
        sources.insert(module, Source::parse(&without_tests(&only_code(text))));
    }
    let resolver = Resolver { sources: &sources };
    sources.keys().map(|module| (module.clone(), resolver.used_files(module))).collect()
}

/// The names and paths in one file.
#[derive(Default)]
struct Source {
    /// The items that are defined at the top level.
    items: BTreeSet<String>,
    /// The names that `use` declarations bind, each with its paths.
    imports: BTreeMap<String, Vec<Path>>,
    /// The paths that are imported with `*`.
    globs: Vec<Path>,
    /// The paths in the code and in private `use` declarations.
    paths: BTreeSet<Path>,
}

impl Source {
    fn parse(code: &str) -> Self {
        let tokens = tokenize(code);
        let mut source = Self::default();
        let (mut rest, mut depth) = (tokens.as_slice(), 0);
        while let Some(&token) = rest.first() {
            let before = &tokens[..tokens.len() - rest.len()];
            let previous = before.last().copied().unwrap_or_default();
            if token == "use" {
                rest = &rest[1..];
                // `)` ends a visibility such as `pub(crate)`.
                source.parse_use_tree(&mut rest, Path::new(), matches!(previous, "pub" | ")"));
            } else if is_identifier(token) {
                let path = take_path(&mut rest);
                let is_field = previous == "." || rest.first() == Some(&":");
                if ITEM_KEYWORDS.contains(&previous) {
                    source.items.extend((depth == 0).then(|| token.to_owned()));
                } else if path.len() > 1 || !is_field && !matches!(previous, "let" | "mod" | "::") {
                    source.paths.insert(path);
                }
            } else {
                depth += i32::from(token == "{") - i32::from(token == "}");
                rest = &rest[1..];
            }
        }
        source
    }

    fn parse_use_tree(&mut self, rest: &mut &[&str], mut path: Path, is_reexport: bool) {
        path.extend(take_path(rest));
        skip(rest, "::");
        if skip(rest, "{") {
            while !rest.is_empty() && !skip(rest, "}") {
                let length = rest.len();
                self.parse_use_tree(rest, path.clone(), is_reexport);
                skip(rest, ",");
                assert!(rest.len() < length, "cannot parse the import of {path:?}");
            }
        } else if skip(rest, "*") {
            self.globs.push(path);
        } else {
            path.pop_if(|last| last == "self");
            let alias = if skip(rest, "as") { take_path(rest).pop() } else { None };
            let Some(name) = alias.or_else(|| path.last().cloned()) else { return };
            if !is_reexport {
                self.paths.insert(path.clone());
            }
            self.imports.entry(name).or_default().push(path);
        }
    }
}

fn is_identifier(token: &str) -> bool {
    token.starts_with(|c: char| c.is_alphanumeric() || c == '_')
}

/// Splits code into identifiers, `::`, `..` and single characters.
fn tokenize(code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = if is_identifier(rest) {
            rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len())
        } else if rest.starts_with("::") || rest.starts_with("..") {
            2
        } else {
            first.len_utf8()
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    tokens
}

/// Consumes the next token if it is `token`.
fn skip(rest: &mut &[&str], token: &str) -> bool {
    let is_next = rest.first() == Some(&token);
    *rest = &rest[usize::from(is_next)..];
    is_next
}

/// Consumes identifiers that are joined by `::`.
fn take_path(rest: &mut &[&str]) -> Path {
    let mut path = Path::new();
    while let Some(&name) = rest.first().filter(|token| is_identifier(token)) {
        path.push(name.to_owned());
        *rest = &rest[1..];
        if !skip(rest, "::") {
            break;
        }
    }
    path
}

/// Modules and items have separate namespaces: `render::render` names one of each.
#[derive(Clone, Copy, PartialEq)]
enum Namespace {
    Modules,
    Items,
}

/// The lookups in progress. Globs may import each other, so none is started twice.
type Lookups = Vec<(Module, String, Namespace)>;

struct Resolver<'a> {
    sources: &'a BTreeMap<Module, Source>,
}

impl Resolver<'_> {
    fn used_files(&self, module: &Module) -> BTreeSet<Module> {
        let paths = self.sources[module].paths.iter();
        let files = paths.filter_map(|path| self.item(module, path, &mut Lookups::new()));
        files.filter(|file| file != module).collect()
    }

    /// The file that defines the item that a path names; `None` for modules and other crates.
    fn item(&self, from: &Module, path: &[String], active: &mut Lookups) -> Option<Module> {
        let mut module = from.clone();
        for (index, name) in path.iter().enumerate() {
            let inner = self.lookup(&module, name, Namespace::Modules, active);
            match inner {
                Some(inner) if index + 1 < path.len() => module = inner,
                _ => {
                    // A name that is not found in the module of a path is defined there by a macro.
                    let is_imported = self.sources[&module].imports.contains_key(name);
                    let by_macro = index > 0 && inner.is_none() && !is_imported;
                    let file = self.lookup(&module, name, Namespace::Items, active);
                    return file.or(by_macro.then_some(module));
                }
            }
        }
        None
    }

    /// The module that a path names.
    fn module(&self, from: &Module, path: &[String], active: &mut Lookups) -> Option<Module> {
        let step = |module: Module, name| self.lookup(&module, name, Namespace::Modules, active);
        path.iter().map(String::as_str).try_fold(from.clone(), step)
    }

    /// The module that `name` means in `scope`, or the file that defines the item of that name.
    fn lookup(
        &self,
        scope: &Module,
        name: &str,
        namespace: Namespace,
        active: &mut Lookups,
    ) -> Option<Module> {
        let source = &self.sources[scope];
        let own = match (namespace, name) {
            (Namespace::Items, _) => source.items.contains(name).then(|| scope.clone()),
            (Namespace::Modules, "crate") => Some(Module::new()),
            (Namespace::Modules, "self") => Some(scope.clone()),
            (Namespace::Modules, "super") => scope.split_last().map(|(_, parent)| parent.to_vec()),
            (Namespace::Modules, _) => Some([scope.as_slice(), &[name.to_owned()]].concat()),
        };
        if let Some(own) = own.filter(|module| self.sources.contains_key(module)) {
            return Some(own);
        }
        let lookup = (scope.clone(), name.to_owned(), namespace);
        if active.contains(&lookup) {
            return None;
        }
        active.push(lookup);
        let mut imports = source.imports.get(name).into_iter().flatten();
        let imported = imports.find_map(|path| match namespace {
            Namespace::Modules => self.module(scope, path, active),
            Namespace::Items => self.item(scope, path, active),
        });
        let found = imported.or_else(|| {
            source.globs.iter().find_map(|glob| {
                let module = self.module(scope, glob, active)?;
                self.lookup(&module, name, namespace, active)
            })
        });
        active.pop();
        found
    }
}

/// The edges of a graph as `user -> used`.
fn edges(files: &[(&str, &str)]) -> Vec<String> {
    let name = |module: &Module| format!("/{}", module.join("/"));
    let mut edges = Vec::new();
    for (user, used) in graph(files.iter().copied()) {
        edges.extend(used.iter().map(|used| format!("{} -> {}", name(&user), name(used))));
    }
    edges
}

#[test]
fn path_through_a_reexport_leads_to_the_defining_file() {
    let files = [
        ("lib.rs", "mod a; mod b; pub use a::{Thing as Renamed, c::*};"),
        ("a/mod.rs", "pub mod c; mod d; pub(crate) use self::d::Thing;"),
        ("a/c.rs", "pub fn globbed() {}"),
        ("a/d.rs", "pub struct Thing;"),
        ("b.rs", "use crate::Renamed; fn f() { super::globbed() }"),
    ];
    assert_eq!(edges(&files), ["/b -> /a/c", "/b -> /a/d"]);
}

#[test]
fn code_of_a_parent_module_uses_and_is_used() {
    let files = [
        ("lib.rs", "mod a;"),
        ("a.rs", "mod b; mod c; mod d; pub use c::C; pub struct A(C); fn f(d: u8) { b::run(d) }"),
        ("a/b.rs", "use super::*; pub fn run(_: A) {}"),
        ("a/c.rs", "pub struct C; #[cfg(test)] mod tests { use crate::a::A; }"),
        ("a/d.rs", "use crate::a::{self}; fn g(_: a::A) {}"),
    ];
    assert_eq!(edges(&files), ["/a -> /a/b", "/a -> /a/c", "/a/b -> /a", "/a/d -> /a"]);
}
