//! A check that a TOML text can be parsed. The parser needs about a hundred times the size of its input, and a failed
//! allocation aborts the process. A fixed size limit would refuse the exported definitions of a large cluster.

/// Estimates of the parser's memory, for each byte of the text and for each character that can open a table.
const MEMORY_PER_BYTE: usize = 128;
const MEMORY_PER_TABLE: usize = 1_024;

/// Smaller amounts are not tested. Freeing such a block would make glibc keep more of the memory that is freed later.
const TESTED_BYTES_MIN: usize = 64 << 20;

/// Fails if the system would not grant the memory that parsing `text` needs.
pub fn check_toml_memory(text: &str) -> Result<(), String> {
    let tables = text.bytes().filter(|byte| b"[{.".contains(byte)).count();
    let needed = text.len().saturating_mul(MEMORY_PER_BYTE).saturating_add(tables.saturating_mul(MEMORY_PER_TABLE));
    // Without `black_box`, the compiler may remove the unused allocation. Its pages are never touched.
    let mut block = Vec::<u8>::new();
    let is_granted = needed < TESTED_BYTES_MIN || block.try_reserve_exact(needed).is_ok();
    drop(std::hint::black_box(block));
    if is_granted {
        return Ok(());
    }
    Err(format!("the file is too large: parsing it needs about {} MiB, which this process cannot get", needed >> 20))
}
