//! Import cycles between the source files of a crate are small, so that a crate can be read from
//! its lowest layer upwards.

use std::collections::BTreeSet;

use super::{
    files,
    imports::{Graph, Module, graph},
    nothing, top,
};

/// The largest allowed number of files in one cycle.
const CYCLE_FILES_MAX: usize = 4;

fn reachable<'a>(graph: &'a Graph, from: &'a Module) -> BTreeSet<&'a Module> {
    let mut visited = BTreeSet::new();
    let mut stack = vec![from];
    while let Some(module) = stack.pop() {
        stack.extend(graph[module].iter().filter(|used| visited.insert(*used)));
    }
    visited
}

/// The strongly connected components of more than one file.
fn cycles(graph: &Graph) -> BTreeSet<Vec<&Module>> {
    let closure: Vec<_> = graph.keys().map(|module| (module, reachable(graph, module))).collect();
    let components = closure.iter().map(|(module, used)| {
        let mutual =
            closure.iter().filter(|(other, its)| used.contains(other) && its.contains(module));
        mutual.map(|(other, _)| *other).collect::<Vec<_>>()
    });
    components.filter(|component| !component.is_empty()).collect()
}

/// One line for each file of a cycle, with the files of the cycle that it uses.
fn describe(graph: &Graph, cycle: &[&Module]) -> String {
    let name =
        |module: &Module| if module.is_empty() { "lib".to_owned() } else { module.join("::") };
    let lines = cycle.iter().map(|module| {
        let used = graph[*module].iter().filter(|used| cycle.contains(used));
        format!("  {} -> {}", name(module), used.map(name).collect::<Vec<_>>().join(", "))
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn import_cycles_are_small() {
    let (mut violations, mut edges) = (Vec::new(), 0);
    for entry in std::fs::read_dir(top().join("crates")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let directory = format!("crates/{name}/src/");
        let files = files(&directory);
        let sources = files.iter().filter(|file| file.path.ends_with(".rs"));
        let graph = graph(sources.map(|file| (&file.path[directory.len()..], file.text())));
        edges += graph.values().map(BTreeSet::len).sum::<usize>();
        for cycle in cycles(&graph).into_iter().filter(|cycle| cycle.len() > CYCLE_FILES_MAX) {
            let (size, uses) = (cycle.len(), describe(&graph, &cycle));
            violations.push(format!(
                "{name}: a cycle of {size} files, at most {CYCLE_FILES_MAX}:\n{uses}"
            ));
        }
    }
    assert!(edges > 500, "only {edges} imports were found");
    nothing(&violations);
}

#[test]
fn cycle_through_a_parent_module_is_found() {
    let graph = graph([
        ("lib.rs", "mod a; mod c; mod d; pub use c::C;"),
        ("a/mod.rs", "mod b; pub struct A(b::B);"),
        ("a/b.rs", "pub struct B(crate::C);"),
        ("c.rs", "pub struct C(Box<crate::a::A>);"),
        ("d.rs", "pub struct D(crate::C);"),
    ]);
    let found: Vec<_> = cycles(&graph).iter().map(|cycle| describe(&graph, cycle)).collect();
    assert_eq!(found, ["  a -> a::b\n  a::b -> c\n  c -> a"]);
}
