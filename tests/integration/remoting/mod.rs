//! Remoting and dispatch over real sockets on the loopback address.
//!
//! One file per promise: `frames` (what is sent arrives), `hostile` (nonsense costs the sender its connection and nobody
//! else anything), `flow` (limits pause, refuse or close), `calls` (server to client), `lifecycle` (ports and connections
//! begin and end), `local` (all of that without a socket, within a process).

mod backpressure;
mod calls;
mod frames;
mod harness;
mod hostile;
mod lifecycle;
mod local;
