//! Entries of a connection's outbox (its queue of commands to write): a finished command, or a response that the
//! connection's task builds just before writing it.

use std::fmt::Debug;

use mqcontainer_protocol::codes::{response, version};
use mqcontainer_protocol::command::{Command, FLAG_RESPONSE, Serialization};

use super::command_size::{BASE_CHARGED_BYTES, charged_bytes, replace_with_error_if_too_long};

/// The data of a successful response that has not been turned into a `Command` yet. The connection's task builds the
/// command. This takes work off the task that handled the request, such as a broker's actor, which serves many
/// connections.
pub trait LazyResponse: Debug + Send + Sync {
    /// Returns the approximate number of bytes that the response will hold.
    fn held_bytes(&self) -> usize;
    /// Builds the response, with the SUCCESS code.
    fn build(self: Box<Self>) -> Command;
}

/// The fields of a response that its request determines.
#[derive(Clone, Copy, Debug)]
pub(super) struct EchoedFields {
    pub(super) opaque: i32,
    pub(super) serialization: Serialization,
    pub(super) language: u8,
}

impl EchoedFields {
    pub(super) fn apply_to(self, response: Command) -> Command {
        let EchoedFields { opaque, serialization, language } = self;
        let (flag, version) = (FLAG_RESPONSE, version::CURRENT);
        Command { opaque, serialization, flag, version, language, ..response }
    }
}

/// A frame waiting to be encoded.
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

    pub(super) fn is_response(&self) -> bool {
        match self {
            Outgoing::Built(command) => command.is_response(),
            Outgoing::Lazy(..) => true,
        }
    }

    /// Returns the bytes that count against the memory limits until the frame is written.
    pub(super) fn charged_bytes(&self) -> usize {
        match self {
            Outgoing::Built(command) => charged_bytes(command),
            Outgoing::Lazy(_, response) => BASE_CHARGED_BYTES + response.held_bytes(),
        }
    }

    /// Replaces a response that exceeds the maximum frame length with an error response. A lazy response is left
    /// unchanged, because `build` checks its length.
    pub(super) fn replace_with_error_if_too_long(self) -> Outgoing {
        match self {
            Outgoing::Built(response) => Outgoing::Built(replace_with_error_if_too_long(response)),
            lazy => lazy,
        }
    }

    pub(super) fn build(self) -> Command {
        match self {
            Outgoing::Built(command) => command,
            Outgoing::Lazy(echo, response) => replace_with_error_if_too_long(echo.apply_to(response.build())),
        }
    }
}
