//! The gRPC message types, generated from the definitions in `proto/`. The README there has the command that
//! regenerates them.

pub use generated::apache::rocketmq::v2::*;
pub use generated::google::protobuf::{Duration, Timestamp};
pub use generated::{health, reflection};

use mqcontainer_protocol::ids::Millis;

/// All protobuf definitions as an encoded `FileDescriptorSet`. Each file comes after the files that it imports.
pub(crate) const DESCRIPTORS: &[u8] = include_bytes!("../proto/generated/descriptors.bin");

#[allow(missing_docs, clippy::all, reason = "generated")]
mod generated {
    pub mod apache {
        pub mod rocketmq {
            pub mod v2 {
                include!("../proto/generated/apache.rocketmq.v2.rs");
            }
        }
    }
    pub mod google {
        pub mod protobuf {
            include!("../proto/generated/google.protobuf.rs");
        }
    }
    pub mod health {
        include!("../proto/generated/grpc.health.v1.rs");
    }
    pub mod reflection {
        include!("../proto/generated/grpc.reflection.v1.rs");
    }
}

impl Duration {
    /// Creates a duration from a number of milliseconds.
    #[must_use]
    pub fn from_millis(millis: i64) -> Duration {
        Duration { seconds: millis / 1_000, nanos: (millis % 1_000) as i32 * 1_000_000 }
    }

    /// Returns the duration in whole milliseconds, saturating on overflow.
    #[must_use]
    pub fn millis(self) -> i64 {
        self.seconds.saturating_mul(1_000).saturating_add(i64::from(self.nanos / 1_000_000))
    }
}

impl From<std::time::Duration> for Duration {
    fn from(time: std::time::Duration) -> Duration {
        Duration::from_millis(mqcontainer_protocol::ids::millis(time))
    }
}

impl From<Millis> for Timestamp {
    /// Clamps the time to the years 1970 to 9999. Clients throw on a later time, and would never get past the message
    /// that carries it.
    fn from(time: Millis) -> Timestamp {
        let Duration { seconds, nanos } = Duration::from_millis(time.0.clamp(0, 253_402_300_799_999));
        Timestamp { seconds, nanos }
    }
}

impl Timestamp {
    /// Returns the time in milliseconds since the Unix epoch, as brokers represent it.
    #[must_use]
    pub fn millis(self) -> Millis {
        Millis(Duration { seconds: self.seconds, nanos: self.nanos }.millis())
    }
}

impl From<&str> for Resource {
    fn from(name: &str) -> Resource {
        Resource { resource_namespace: String::new(), name: name.to_owned() }
    }
}

impl From<Code> for Status {
    fn from(code: Code) -> Status {
        Status { code: code.into(), message: code.as_str_name().to_owned() }
    }
}
