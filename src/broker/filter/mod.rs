//! Message filters that pulls and POP share (Java: `ExpressionMessageFilter`).

pub mod budget;
pub mod retry;
pub mod sql;
#[cfg(test)]
mod tests;
