//! Compiles the settings of jemalloc.

fn main() {
    println!("cargo:rerun-if-changed=src/settings.c");
    // Nothing references a symbol in the archive, so the linker would otherwise drop it.
    cc::Build::new()
        .file("src/settings.c")
        .link_lib_modifier("+whole-archive")
        .compile("mainstay_allocator_settings");
}
