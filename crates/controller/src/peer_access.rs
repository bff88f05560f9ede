//! Authentication of the Raft links between Controllers, which `raft.require_credentials` turns on.
//!
//! Request signatures cannot protect these links: a signature can be replayed, and the Controller's port may accept
//! unsigned requests for the sake of Java brokers. Two Controllers therefore authenticate each connection between them
//! with a mutual challenge. The dialer is the Controller that opens the connection, and the acceptor is the other one.
//! Each sends a nonce and then a proof, which it computes from its credentials and both nonces (the transcript).
//!
//! The challenge takes two `CONTROLLER_PEER` requests with the header field `challenge`. The dialer starts it only if
//! its own configuration requires credentials, or if the acceptor has refused an unauthenticated message.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mqcontainer_auth::challenge::{Nonce, Proof, Side, Transcript, nonce};
use mqcontainer_config::Security;
use mqcontainer_env::Entropy;
use mqcontainer_protocol::codes::{own, response};
use mqcontainer_protocol::command::Command;
use mqcontainer_remoting::{Client, Connection, ConnectionId};
use parking_lot::Mutex;

/// The header field that names the step of the challenge: `START` or `PROVE`.
const STEP_FIELD: &str = "challenge";

/// The step whose response is the acceptor's nonce.
const START: &str = "start";

/// The step that carries the dialer's nonce and proof, and whose response is the acceptor's proof.
const PROVE: &str = "prove";

/// A fixed label in every transcript, so that a proof for a replication or DLedger link is not valid here.
const CHANNEL_BINDING: [u8; 32] = *b"mqcontainer Controller Raft link";

#[derive(Clone, Copy)]
enum ChallengeState {
    /// The acceptor has sent this nonce and waits for the proof.
    Started(Nonce),
    Authenticated,
}

/// Runs the challenge, as the dialer on this Controller's outgoing connections and as the acceptor on incoming ones.
pub(super) struct PeerAccess {
    security: Security,
    entropy: Arc<dyn Entropy>,
    /// The open, accepted connections that have started a challenge.
    connections: Mutex<HashMap<ConnectionId, ChallengeState>>,
}

impl PeerAccess {
    pub(super) fn new(security: &Security, entropy: &Arc<dyn Entropy>) -> PeerAccess {
        PeerAccess { security: security.clone(), entropy: Arc::clone(entropy), connections: Mutex::default() }
    }

    /// Returns whether Raft messages may be exchanged with `peer` only after a challenge.
    pub(super) fn needs_challenge(&self, peer: IpAddr) -> bool {
        self.security.raft.requires_credentials && !self.security.raft.unsigned_addresses.contains(peer)
    }

    /// Runs the acceptor's side. Returns the response if `command` is a step of the challenge, or a Raft message that
    /// is refused because the connection is not authenticated. Returns `None` if the request may be handled normally.
    pub(super) fn intercept(&self, command: &Command, connection: &Connection) -> Option<Command> {
        if command.code != own::CONTROLLER_PEER {
            return None;
        }
        let mut connections = self.connections.lock();
        let result = match (command.ext.get(STEP_FIELD), connections.get(&connection.id()).copied()) {
            (None, Some(ChallengeState::Authenticated)) => return None,
            (None, _) if !self.needs_challenge(connection.remote().ip()) => return None,
            (Some(START), _) => {
                let acceptor_nonce = nonce(&*self.entropy);
                Some((ChallengeState::Started(acceptor_nonce), acceptor_nonce.to_vec()))
            }
            (Some(PROVE), Some(ChallengeState::Started(acceptor_nonce))) => {
                let proof = self.acceptor_proof(&command.body.to_bytes(), acceptor_nonce);
                proof.map(|proof| (ChallengeState::Authenticated, proof.to_vec()))
            }
            _ => None,
        };
        let Some((state, body)) = result else {
            connections.remove(&connection.id());
            let remark = "Raft messages need the credentials in [security] of the receiving Controller".to_owned();
            return Some(Command { code: response::NO_PERMISSION, remark: Some(remark), ..Command::default() });
        };
        connections.insert(connection.id(), state);
        Some(Command { code: response::SUCCESS, body: Bytes::from(body).into(), ..Command::default() })
    }

    /// Returns the acceptor's proof if `body` is a nonce followed by a valid proof.
    fn acceptor_proof(&self, body: &[u8], acceptor_nonce: Nonce) -> Option<Proof> {
        let (dialer_nonce, proof) = body.split_first_chunk()?;
        let proof = Proof::try_from(proof).ok()?;
        let transcript = Transcript { dialer_nonce: *dialer_nonce, acceptor_nonce, channel_binding: CHANNEL_BINDING };
        let mut accepted = self.security.accepted_credentials();
        let credentials = accepted.find(|credentials| transcript.is_valid_proof(&proof, Side::Dialer, credentials))?;
        Some(transcript.proof(Side::Acceptor, credentials))
    }

    pub(super) fn on_closed(&self, connection: &Connection) {
        self.connections.lock().remove(&connection.id());
    }

    /// Runs the dialer's side on the client's connection to `address`. The error says why the peer is not trusted.
    pub(super) async fn challenge(&self, client: &Client, address: &str, timeout: Duration) -> Result<(), String> {
        let credentials = self.security.credentials.as_ref();
        let credentials = credentials.ok_or("it requires credentials; set access_key and secret_key in [security]")?;
        let call = |step: &str, body: Vec<u8>| {
            let mut command =
                Command { code: own::CONTROLLER_PEER, body: Bytes::from(body).into(), ..Command::default() };
            command.ext.set(STEP_FIELD, step);
            client.call(address, command, timeout)
        };
        let start_response = call(START, Vec::new()).await.map_err(|error| error.to_string())?;
        let acceptor_nonce = Nonce::try_from(&*start_response.body.to_bytes())
            .map_err(|_| "it has other credentials, or has none and is not in raft.unsigned_addresses")?;
        let dialer_nonce = nonce(&*self.entropy);
        let transcript = Transcript { dialer_nonce, acceptor_nonce, channel_binding: CHANNEL_BINDING };
        let body = [&dialer_nonce[..], &transcript.proof(Side::Dialer, credentials)].concat();
        let prove_response = call(PROVE, body).await.map_err(|error| error.to_string())?;
        match Proof::try_from(&*prove_response.body.to_bytes()) {
            Ok(proof) if transcript.is_valid_proof(&proof, Side::Acceptor, credentials) => Ok(()),
            _ => Err("it has other credentials in [security]".to_owned()),
        }
    }
}
