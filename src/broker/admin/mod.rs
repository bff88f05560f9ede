//! Administrative requests about the broker as a whole (Java: `AdminBrokerProcessor`).

pub mod handler;
#[cfg(test)]
mod tests;
