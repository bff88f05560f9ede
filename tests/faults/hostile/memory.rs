//! Memory budget of the server process. Each test phase raises the budget by the server limit that should bound the
//! phase's memory use.

use crate::hostile::program::Program;
use crate::support::TestResult;

/// Memory allowed for one idle connection: its task, its socket and its table entries.
pub const CONNECTION_BYTES: usize = 8 << 10;

/// Memory allowed for a connection whose large frame has to wait until the server has memory for it. Such a connection
/// holds only the bytes of the socket read in which the frame began.
pub const READ_BYTES: usize = 64 << 10;

pub struct MemoryBudget<'p> {
    program: &'p Program,
    allowed_bytes: usize,
}

impl<'p> MemoryBudget<'p> {
    /// Starts with the peak memory before any peer connects, plus slack for freed buffers that the allocator retains.
    pub fn at_start(program: &'p Program) -> TestResult<MemoryBudget<'p>> {
        const ALLOCATOR_SLACK: usize = 32 << 20;
        Ok(MemoryBudget { program, allowed_bytes: program.memory_peak()? + ALLOCATOR_SLACK })
    }

    /// Adds `limit` to the budget and asserts that the peak memory so far is within the budget.
    pub fn raise_and_check(&mut self, phase: &str, limit: usize) -> TestResult<()> {
        self.allowed_bytes += limit;
        let (peak, allowed_bytes) = (self.program.memory_peak()?, self.allowed_bytes);
        eprintln!("{phase}: peak memory {} MiB, budget {} MiB", peak >> 20, allowed_bytes >> 20);
        assert!(peak <= allowed_bytes, "{phase}: {peak} bytes of memory, the limits allow {allowed_bytes}");
        Ok(())
    }
}
