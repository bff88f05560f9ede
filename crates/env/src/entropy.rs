//! Source of randomness.

/// A source of unpredictable random numbers.
pub trait Entropy: Send + Sync {
    /// A number, uniform over all 64 bits.
    fn next_u64(&self) -> u64;
}

/// The kernel's generator.
#[derive(Debug, Default)]
pub struct SystemEntropy;

impl SystemEntropy {
    /// Returns random bytes for a secret.
    ///
    /// # Errors
    /// Fails if the kernel supplies no random bytes.
    #[expect(clippy::disallowed_methods, reason = "env wraps the operating system")]
    pub fn secret_bytes<const N: usize>() -> std::io::Result<[u8; N]> {
        let mut bytes = [0; N];
        getrandom::fill(&mut bytes).map_err(|error| std::io::Error::other(error.to_string()))?;
        Ok(bytes)
    }
}

impl Entropy for SystemEntropy {
    /// # Panics
    /// Panics if the kernel supplies no random bytes, which happens only if a sandbox blocks the system call. If the
    /// kernel's generator is not yet seeded early in boot, the call waits instead of failing.
    fn next_u64(&self) -> u64 {
        number_or_panic(SystemEntropy::secret_bytes())
    }
}

/// Converts the bytes to a number. Panics on an error instead of using a fallback value, because these numbers serve as
/// nonces and must never be predictable.
fn number_or_panic(random_bytes: std::io::Result<[u8; 8]>) -> u64 {
    match random_bytes {
        Ok(bytes) => u64::from_le_bytes(bytes),
        Err(error) => panic!("the kernel supplies no random numbers ({error}); allow the getrandom system call"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "allow the getrandom system call")]
    fn a_failure_never_yields_a_predictable_number() {
        number_or_panic(Err(std::io::ErrorKind::PermissionDenied.into()));
    }
}
