//! Assembles the pause program for the target, and writes its code to `$OUT_DIR/pause.bin`.
#![expect(clippy::disallowed_methods, reason = "a build script reads its environment and files")]

use std::{env, error::Error, fs, path::Path};

fn main() -> Result<(), Box<dyn Error>> {
    let architecture = env::var("CARGO_CFG_TARGET_ARCH")?;
    let source = format!("pause/{architecture}.s");
    println!("cargo:rerun-if-changed={source}");
    if !Path::new(&source).exists() {
        return Err(format!("{architecture} is not supported: {source} is missing").into());
    }
    let objects = cc::Build::new().file(&source).debug(false).try_compile_intermediates()?;
    let object = fs::read(objects.first().ok_or("the assembler wrote no object file")?)?;
    if section(&object, ".rela.text").is_some() {
        return Err(format!("{source} needs relocation; use only local labels in .text").into());
    }
    let code = section(&object, ".text").ok_or("the object file has no .text section")?;
    fs::write(Path::new(&env::var("OUT_DIR")?).join("pause.bin"), code)?;
    Ok(())
}

/// The content of a section of a little-endian ELF64 file. The offsets are those of elf(5).
fn section<'a>(elf: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let number = |at: usize, bytes: usize| {
        Some(elf.get(at..at + bytes)?.iter().rfold(0, |sum, byte| (sum << 8) | usize::from(*byte)))
    };
    // e_shoff, e_shentsize, e_shnum, e_shstrndx
    let (table, entry_bytes) = (number(0x28, 8)?, number(0x3a, 2)?);
    let (count, names_index) = (number(0x3c, 2)?, number(0x3e, 2)?);
    let header = |index: usize| table + index * entry_bytes;
    // sh_offset, sh_size
    let content = |at: usize| elf.get(number(at + 0x18, 8)?..)?.get(..number(at + 0x20, 8)?);
    let names = content(header(names_index))?;
    // sh_name
    let name_of = |at: usize| names.get(number(at, 4)?..)?.split(|byte| *byte == 0).next();
    (0..count).map(header).find(|at| name_of(*at) == Some(name.as_bytes())).and_then(content)
}
