//! How an actor ends: by an ordered stop, or because its store has failed.

use std::path::PathBuf;
use std::sync::Arc;

use super::dledger::ends_write;
use super::{Actor, Inbound, Waiting};
use crate::broker::engine::action::Action;
use crate::broker::engine::event::Event;
use crate::broker::engine::machine::{Host, Input};
use crate::broker::error::Error;
use crate::broker::runtime::handle::{Exit, Mail};
use crate::env::{Disk, Share};

impl Actor {
    /// The ordered stop.
    pub(super) async fn stop(&mut self) -> Exit {
        let mut waiting = Waiting::default();
        self.shell.parts.mailbox.close();
        while let Ok(request) = self.shell.parts.mailbox.try_recv() {
            waiting.requests.push(request);
        }
        self.drain(&mut waiting);
        self.finish_requests().await;
        self.inputs.push(Input::Event(Event::Stopping));
        self.turn();
        self.machine.store.drain();
        loop {
            self.turn();
            if self.shell.under_way == 0 && self.shell.jobs.is_empty() && self.machine.store.is_drained() {
                break;
            }
            if let Some(result) = self.shell.parts.inbound.recv().await {
                waiting.results.push(result);
                self.drain(&mut waiting);
            }
        }
        self.finish().await
    }

    /// Writes what is left: the tables, then the store to its last byte. What cannot be written keeps nothing else from it.
    async fn finish(&mut self) -> Exit {
        let now = self.shell.now();
        let files = self.machine.core.final_files();
        let last = self.machine.store.stopping(now);
        let mut unsaved = Vec::new();
        for (file, content) in files {
            let (disk, folder) = (Arc::clone(&self.shell.parts.env.disk), self.shell.parts.config_folder.clone());
            unsaved.extend(save(&self.shell.parts.share, disk, folder, (file.file_name(), content)).await.err());
        }
        let disk = Arc::clone(&self.shell.parts.env.disk);
        let done = match self.shell.parts.share.run(move || last.run(&*disk)).await {
            Ok(done) => Some(done),
            Err(full) => {
                unsaved.push(full.to_string());
                None
            }
        };
        // A write that failed before leaves nothing to be done for the log, which is no success.
        unsaved.extend(self.machine.store.poisoned().map(str::to_owned));
        let now = self.shell.now();
        for event in done.map(|done| self.machine.store.complete(done, now.wall)).unwrap_or_default() {
            match event {
                crate::store::Event::Failed(error) => unsaved.push(error.to_string()),
                crate::store::Event::Flushed(flushed) => {
                    let mut actions = Vec::new();
                    self.machine.core.handle(now, Event::Flushed(flushed), &mut actions);
                    let replies = actions.into_iter().filter(|action| matches!(action, Action::Reply { .. }));
                    replies.for_each(|reply| self.shell.act(&self.machine.core, reply));
                }
                _ => {}
            }
        }
        match unsaved.is_empty() {
            true => Exit::Stopped,
            false => Exit::Failed(unsaved.join("; ")),
        }
    }

    /// Answers whoever waits and ends; the supervisor starts the broker anew.
    pub(super) async fn fail(&mut self, reason: String) -> Exit {
        tracing::error!(broker = %self.shell.parts.owner, reason, "broker failed");
        self.shell.parts.mailbox.close();
        while let Ok(Mail { request, .. }) = self.shell.parts.mailbox.try_recv() {
            let reason = format!("the broker has failed: {reason}");
            request.reply.answer(Error::Busy { reason }.to_response());
        }
        // Jobs under way still hold the store's files; the next start must not meet them.
        while self.shell.under_way > 0 {
            match self.shell.parts.inbound.recv().await {
                Some(Inbound::Job(_) | Inbound::JobLost) => self.shell.under_way -= 1,
                Some(Inbound::Event(event)) if ends_write(&event) => self.shell.under_way -= 1,
                Some(_) => {}
                None => break,
            }
        }
        Exit::Failed(reason)
    }
}

/// Each file is a job of its own, so that a disk that is slow can be told from one that hangs.
async fn save(
    share: &Share,
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    (name, content): (&'static str, Vec<u8>),
) -> Result<(), String> {
    let replace = move || {
        let backup = folder.join(format!("{name}.bak"));
        disk.replace(&folder.join(name), &content, Some(&backup))
    };
    let saved = share.run(replace).await.map_err(|full| full.to_string())?;
    saved.map_err(|error| format!("{name}: {error}"))
}
