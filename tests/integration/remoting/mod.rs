//! Tests of remoting and dispatch over real loopback sockets.
//!
//! - `frames`: every request arrives and gets one response.
//! - `hostile`: malformed input closes only the sender's connection.
//! - `backpressure`: limits pause reading, reject requests or close connections.
//! - `calls`: requests from the server to a client, and outgoing connections.
//! - `cluster_id`: servers of different clusters refuse each other.
//! - `handshake`: the library function accepts the arguments of every release.
//! - `lifecycle`: opening and closing ports and connections.
//! - `local`: the same behaviour for in-process connections, which use no socket.
//! - `tolerance`: an unreadable header fails at most its own request, and old clients get headers they can parse.

mod backpressure;
mod calls;
mod cluster_id;
mod frames;
mod handshake;
mod hostile;
mod lifecycle;
mod local;
mod tolerance;
