//! Lends each handler the parts of the core that it uses.
//!
//! A handler that needs only a few parts takes them as arguments. One that needs more declares a struct of borrows,
//! which is built here. This file therefore shows what each of those handlers may read (`&`) and change (`&mut`).

use super::core::Core;
use crate::handlers::admin::pending_work::PendingWork;
use crate::handlers::admin::trace::Tracer;
use crate::handlers::ha::acting_master::PreOnlineSync;
use crate::handlers::ha::acting_master::step_down::StepDown;
use crate::handlers::lite::LiteHandler;
use crate::handlers::metadata::save::MetadataFiles;
use crate::handlers::metrics::ChunkCollector;
use crate::handlers::offsets::progress::ConsumerView;
use crate::handlers::offsets::reset::OffsetResets;
use crate::handlers::pop::PopHandler;
use crate::handlers::pop::admin::HeldAdminResponses;
use crate::handlers::pull::PullHandler;
use crate::handlers::responses::{Responder, TableStatus};
use crate::handlers::retention::RetentionHandler;
use crate::handlers::retry::admin::RetryTopics;
use crate::handlers::retry::send_back::SendBackHandler;
use crate::handlers::send::SendHandler;

impl Core {
    pub(crate) fn send_handler(&mut self) -> SendHandler<'_> {
        SendHandler {
            send: &mut self.send,
            metadata: &mut self.metadata,
            transactions: &mut self.transactions,
            stats: &mut self.stats,
            clients: &self.clients,
            schedule: &self.schedule,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(crate) fn pull_handler(&mut self) -> PullHandler<'_> {
        PullHandler {
            metadata: &mut self.metadata,
            consumer_state: &mut self.consumer_state,
            clients: &self.clients,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(crate) fn pop_handler(&mut self) -> PopHandler<'_> {
        PopHandler {
            clients: &self.clients,
            pop: &mut self.pop,
            metadata: &mut self.metadata,
            consumer_state: &mut self.consumer_state,
            stats: &mut self.stats,
            responses: &self.responses,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(crate) fn lite_handler(&mut self) -> LiteHandler<'_> {
        LiteHandler {
            lite: &mut self.lite,
            consumer_state: &mut self.consumer_state,
            stats: &mut self.stats,
            metadata: &self.metadata,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(crate) fn send_back_handler(&mut self) -> SendBackHandler<'_> {
        SendBackHandler {
            metadata: &mut self.metadata,
            queue_picker: &mut self.send.queue_picker,
            schedule: &self.schedule,
            pop: &self.pop,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(crate) fn retention_handler(&mut self) -> RetentionHandler<'_> {
        RetentionHandler {
            sweeps: &mut self.retention_sweeps,
            metadata: &self.metadata,
            responses: &self.responses,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(crate) fn responder(&mut self) -> Responder<'_> {
        Responder {
            responses: &mut self.responses,
            metadata: &mut self.metadata,
            stats: &mut self.stats,
            consumer_state: &self.consumer_state,
            delays: &self.schedule.delays,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(crate) fn held_admin_responses(&mut self) -> HeldAdminResponses<'_> {
        HeldAdminResponses {
            pop: &mut self.pop,
            metadata_writes: &mut self.responses.metadata_writes,
            ha: &mut self.ha,
            context: &self.context,
            tables: TableStatus {
                metadata: &self.metadata,
                consumer_state: &self.consumer_state,
                delays: &self.schedule.delays,
            },
        }
    }

    pub(crate) fn offset_resets(&mut self) -> OffsetResets<'_> {
        OffsetResets {
            metadata: &mut self.metadata,
            consumer_state: &mut self.consumer_state,
            pop: &mut self.pop,
            deferred_queries: &mut self.deferred_queries,
            clients: &self.clients,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(crate) fn retry_topics(&mut self) -> RetryTopics<'_> {
        RetryTopics::new(&mut self.metadata, &mut self.consumer_state.offsets, &mut self.pop, &self.context)
    }

    pub(crate) fn metadata_files(&mut self) -> MetadataFiles<'_> {
        MetadataFiles {
            metadata: &mut self.metadata,
            offsets: &mut self.consumer_state.offsets,
            delays: &mut self.schedule.delays,
            metadata_writes: &mut self.responses.metadata_writes,
            context: &self.context,
        }
    }

    pub(crate) fn pre_online_sync(&mut self) -> PreOnlineSync<'_> {
        PreOnlineSync {
            ha: &mut self.ha,
            metadata: &mut self.metadata,
            consumer_state: &mut self.consumer_state,
            schedule: &mut self.schedule,
            pop: &mut self.pop,
            context: &self.context,
        }
    }

    pub(crate) fn acting_master_step_down(&mut self) -> StepDown<'_> {
        StepDown {
            ha: &mut self.ha,
            schedule: &mut self.schedule,
            transactions: &mut self.transactions,
            pop: &mut self.pop,
            context: &self.context,
        }
    }

    pub(crate) fn chunk_collector(&mut self) -> ChunkCollector<'_> {
        ChunkCollector {
            stats: &mut self.stats,
            ha: &self.ha,
            consumer_view: ConsumerView {
                metadata: &self.metadata,
                clients: &self.clients,
                offsets: &self.consumer_state.offsets,
                added_queues: &self.consumer_state.added_queues,
                pop: &self.pop,
                lite: &self.lite,
                context: &self.context,
            },
        }
    }

    pub(crate) fn consumer_view(&self) -> ConsumerView<'_> {
        ConsumerView {
            metadata: &self.metadata,
            clients: &self.clients,
            offsets: &self.consumer_state.offsets,
            added_queues: &self.consumer_state.added_queues,
            pop: &self.pop,
            lite: &self.lite,
            context: &self.context,
        }
    }

    pub(crate) fn table_status(&self) -> TableStatus<'_> {
        TableStatus { metadata: &self.metadata, consumer_state: &self.consumer_state, delays: &self.schedule.delays }
    }

    pub(crate) fn pending_work(&self) -> PendingWork<'_> {
        PendingWork {
            delays: &self.schedule.delays,
            transactions: &self.transactions,
            pop: &self.pop,
            context: &self.context,
        }
    }

    pub(crate) fn tracer(&self) -> Tracer<'_> {
        Tracer {
            metadata: &self.metadata,
            clients: &self.clients,
            offsets: &self.consumer_state.offsets,
            transactions: &self.transactions,
            pop: &self.pop,
            lite: &self.lite,
            context: &self.context,
        }
    }
}
