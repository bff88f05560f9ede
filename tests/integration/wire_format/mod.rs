//! Tests of the wire format against frames recorded from unmodified Java RocketMQ, and of the decoders
//! against malformed input.
//!
//! - `auto_switch`: recorded AutoSwitchHA replication frames are decoded, encoded again and compared.
//! - `golden`: every recorded frame is decoded with its typed header and body, encoded again and compared.
//! - `hostile`: frames and records mutated with fixed seeds must never cause a panic or be misread.
//! - `tolerance`: bodies and headers that some Java release accepts although no Java client writes them.

mod auto_switch;
mod bodies;
mod golden;
mod headers;
mod hostile;
mod tolerance;
mod trace_records;
