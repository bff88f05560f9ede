//! The wire format against frames of stock Java (`golden/`), and the decoders against nonsense.
//!
//! `golden`: every recorded frame is decoded, its typed header and body are read, and all of it is written again and compared.
//! `hostile`: mutated frames and records, seeded, must never panic and never be misread.

mod auto_switch;
mod bodies;
mod golden;
mod headers;
mod hostile;
