//! What must hold, one file each, every one with a history that it must catch.

pub mod acknowledged;
pub mod admitted;
pub mod agreed;
pub mod answered;
pub mod converged;
pub mod counted;
pub mod delivered;
pub mod due;
pub mod elected;
pub mod epochs;
pub mod kept;
pub mod lease;
pub mod numbered;
pub mod ordered;
pub mod owned;
pub mod prefix;
pub mod promised;
pub mod punctual;
pub mod quorum;
pub mod ready;
pub mod replicated;
pub mod settled;
pub mod shown;
pub mod survived;
pub mod voted;
