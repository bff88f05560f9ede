//! The inputs (`Event`) and outputs (`Action`) of a broker's core. They carry the plain types of the features and
//! tables, and depend on no handler.

pub mod action;
pub mod event;
pub(crate) mod outcome;
pub(crate) mod turn_budget;
