//! What waits in an outbox: a command, or an answer that its writer is still to build.

use std::fmt::Debug;

use super::weight::{BASE_WEIGHT, or_too_long_error, weight};
use crate::protocol::codes::{language, response, version};
use crate::protocol::command::{Command, FLAG_RESPONSE, Serialization};

/// A successful answer as the values that it is made of. Whoever writes it builds it, so that a task which serves many connections need not.
pub trait LazyResponse: Debug + Send + Sync {
    /// About the bytes that the answer will hold.
    fn held_bytes(&self) -> usize;
    /// The answer, with the code of success.
    fn build(self: Box<Self>) -> Command;
}

/// What an answer repeats of its request.
#[derive(Clone, Copy, Debug)]
pub(super) struct EchoedFields {
    pub(super) opaque: i32,
    pub(super) serialization: Serialization,
}

impl EchoedFields {
    pub(super) fn apply_to(self, response: Command) -> Command {
        let EchoedFields { opaque, serialization } = self;
        let (flag, version, language) = (FLAG_RESPONSE, version::CURRENT, language::RUST);
        Command { opaque, serialization, flag, version, language, ..response }
    }
}

/// One frame to be.
#[derive(Debug)]
pub(super) enum Outgoing {
    Built(Command),
    Lazy(EchoedFields, Box<dyn LazyResponse>),
}

impl Outgoing {
    pub(super) fn code(&self) -> i32 {
        match self {
            Outgoing::Built(command) => command.code,
            Outgoing::Lazy(..) => response::SUCCESS,
        }
    }

    /// What it counts for until it is written.
    pub(super) fn weight(&self) -> usize {
        match self {
            Outgoing::Built(command) => weight(command),
            Outgoing::Lazy(_, response) => BASE_WEIGHT + response.held_bytes(),
        }
    }

    /// An answer that no frame can carry becomes one that says so.
    pub(super) fn or_too_long_error(self) -> Outgoing {
        match self {
            Outgoing::Built(response) => Outgoing::Built(or_too_long_error(response)),
            lazy => lazy,
        }
    }

    pub(super) fn build(self) -> Command {
        match self {
            Outgoing::Built(command) => command,
            Outgoing::Lazy(echo, response) => or_too_long_error(echo.apply_to(response.build())),
        }
    }
}
