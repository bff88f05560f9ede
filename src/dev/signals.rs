//! The signals that stop `dev`.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use mqcontainer_env::ignores_hangup;
use rustix::process::Signal;
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tokio::signal::unix::{self, SignalKind};

/// The signals of Ctrl-C and `Ctrl-\`.
const KEYBOARD_SIGNALS: [Signal; 2] = [Signal::INT, Signal::QUIT];

/// The `si_code` of a signal that the kernel has sent, as it does for a key.
const SI_KERNEL: i32 = 0x80;

/// A signal with its origin.
pub(super) enum Received {
    /// The terminal has sent it to the whole process group.
    Key(Signal),
    /// A process has sent it, or the terminal has hung up.
    Sent(Signal),
}

/// The signals that would otherwise end the process before it has removed its store.
pub(super) struct StopSignals {
    streams: Vec<(Signal, unix::Signal)>,
    /// Records who has sent each of `KEYBOARD_SIGNALS`, which tokio does not tell.
    origins: SignalsInfo<WithRawSiginfo>,
}

impl StopSignals {
    pub fn listen() -> io::Result<StopSignals> {
        // Handlers run in the order of their registration, so an origin is recorded before its stream is woken.
        let origins = SignalsInfo::<WithRawSiginfo>::new(KEYBOARD_SIGNALS.map(Signal::as_raw))?;
        let hangup = (!ignores_hangup()).then_some(Signal::HUP);
        let listen = |signal: Signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?));
        let signals = KEYBOARD_SIGNALS.into_iter().chain([Signal::TERM]).chain(hangup);
        Ok(StopSignals { streams: signals.map(listen).collect::<io::Result<_>>()?, origins })
    }

    pub async fn recv(&mut self) -> Signal {
        poll_fn(|context| {
            let mut streams = self.streams.iter_mut();
            let received = streams.find_map(|(signal, stream)| stream.poll_recv(context).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Like `recv`, and tells the keys of a terminal apart.
    pub async fn recv_with_origin(&mut self) -> Received {
        let signal = self.recv().await;
        if !KEYBOARD_SIGNALS.contains(&signal) {
            return Received::Sent(signal);
        }
        let sent = self.origins.pending().find(|origin| origin.si_code != SI_KERNEL);
        sent.and_then(|origin| Signal::from_named_raw(origin.si_signo)).map_or(Received::Key(signal), Received::Sent)
    }
}
