//! What waits in an outbox: a command, or an answer that its writer is still to build.

use std::fmt::Debug;

use super::weight::{FIXED, fitting, weight};
use crate::protocol::codes::{language, response, version};
use crate::protocol::command::{Command, FLAG_RESPONSE, Serialization};

/// A successful answer as the values that it is made of. Whoever writes it builds it, so that a task which serves many connections need not.
pub trait Unbuilt: Debug + Send + Sync {
    /// About the bytes that the answer will hold.
    fn held_bytes(&self) -> usize;
    /// The answer, with the code of success.
    fn build(self: Box<Self>) -> Command;
}

/// What an answer repeats of its request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Echo {
    pub(super) opaque: i32,
    pub(super) serialization: Serialization,
}

impl Echo {
    pub(super) fn answer(self, response: Command) -> Command {
        let Echo { opaque, serialization } = self;
        let (flag, version, language) = (FLAG_RESPONSE, version::OURS, language::RUST);
        Command { opaque, serialization, flag, version, language, ..response }
    }
}

/// One frame to be.
#[derive(Debug)]
pub(super) enum Outgoing {
    Built(Command),
    Unbuilt(Echo, Box<dyn Unbuilt>),
}

impl Outgoing {
    pub(super) fn code(&self) -> i32 {
        match self {
            Outgoing::Built(command) => command.code,
            Outgoing::Unbuilt(..) => response::SUCCESS,
        }
    }

    /// What it counts for until it is written.
    pub(super) fn weight(&self) -> usize {
        match self {
            Outgoing::Built(command) => weight(command),
            Outgoing::Unbuilt(_, answer) => FIXED + answer.held_bytes(),
        }
    }

    /// An answer that no frame can carry becomes one that says so.
    pub(super) fn fitting(self) -> Outgoing {
        match self {
            Outgoing::Built(answer) => Outgoing::Built(fitting(answer)),
            unbuilt => unbuilt,
        }
    }

    pub(super) fn build(self) -> Command {
        match self {
            Outgoing::Built(command) => command,
            Outgoing::Unbuilt(echo, answer) => fitting(echo.answer(answer.build())),
        }
    }
}
