//! Memory budget of the server process. Each test phase adds the limit that bounds its memory use.

use crate::hostile::program::Program;
use crate::support::Outcome;

/// Memory allowed for one idle connection: its task, its socket and its table entries.
pub const CONNECTION_BYTES: usize = 8 << 10;

/// Data that a connection has already buffered while it waits for memory: the single read in which its frame began.
pub const READ_BYTES: usize = 64 << 10;

pub struct MemoryBudget<'p> {
    program: &'p Program,
    allowed: usize,
}

impl<'p> MemoryBudget<'p> {
    /// Starts with the peak memory before any peer connects, plus slack for freed buffers that the allocator retains.
    pub fn at_start(program: &'p Program) -> Outcome<MemoryBudget<'p>> {
        const ALLOCATOR_SLACK: usize = 32 << 20;
        Ok(MemoryBudget { program, allowed: program.memory_peak()? + ALLOCATOR_SLACK })
    }

    /// Adds `limit` to the budget and asserts that the peak memory so far is within the budget.
    pub fn assert_within(&mut self, phase: &str, limit: usize) -> Outcome<()> {
        self.allowed += limit;
        let (peak, allowed) = (self.program.memory_peak()?, self.allowed);
        eprintln!("{phase}: peak memory {} MiB, budget {} MiB", peak >> 20, allowed >> 20);
        assert!(peak <= allowed, "{phase}: {peak} bytes of memory, the limits allow {allowed}");
        Ok(())
    }
}
