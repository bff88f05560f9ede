//! Lends each handler the parts of the core that it uses.
//!
//! A handler that needs only a few parts takes them as arguments. One that needs more declares a struct of borrows,
//! which is built here. This file therefore shows what each of those handlers may read (`&`) and change (`&mut`).

use super::core::Core;
use crate::broker::handlers::admin::pending_work::PendingWork;
use crate::broker::handlers::admin::trace::Tracer;
use crate::broker::handlers::ha::acting_master::PreOnlineSync;
use crate::broker::handlers::ha::acting_master::step_down::StepDown;
use crate::broker::handlers::lite::LiteHandler;
use crate::broker::handlers::metadata::save::MetadataFiles;
use crate::broker::handlers::metrics::ChunkCollector;
use crate::broker::handlers::offsets::progress::ConsumerView;
use crate::broker::handlers::offsets::reset::OffsetResets;
use crate::broker::handlers::pop::PopHandler;
use crate::broker::handlers::pop::admin::HeldAdminResponses;
use crate::broker::handlers::pull::PullHandler;
use crate::broker::handlers::responses::{Responder, TableStatus};
use crate::broker::handlers::retention::RetentionHandler;
use crate::broker::handlers::retry::admin::RetryTopics;
use crate::broker::handlers::retry::send_back::SendBackHandler;
use crate::broker::handlers::send::SendHandler;

impl Core {
    pub(in crate::broker) fn send_handler(&mut self) -> SendHandler<'_> {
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

    pub(in crate::broker) fn pull_handler(&mut self) -> PullHandler<'_> {
        PullHandler {
            metadata: &mut self.metadata,
            consumer_state: &mut self.consumer_state,
            clients: &self.clients,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(in crate::broker) fn pop_handler(&mut self) -> PopHandler<'_> {
        PopHandler {
            pop: &mut self.pop,
            metadata: &mut self.metadata,
            consumer_state: &mut self.consumer_state,
            stats: &mut self.stats,
            responses: &self.responses,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(in crate::broker) fn lite_handler(&mut self) -> LiteHandler<'_> {
        LiteHandler {
            lite: &mut self.lite,
            consumer_state: &mut self.consumer_state,
            stats: &mut self.stats,
            metadata: &self.metadata,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(in crate::broker) fn send_back_handler(&mut self) -> SendBackHandler<'_> {
        SendBackHandler {
            metadata: &mut self.metadata,
            queue_picker: &mut self.send.queue_picker,
            schedule: &self.schedule,
            pop: &self.pop,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(in crate::broker) fn retention_handler(&mut self) -> RetentionHandler<'_> {
        RetentionHandler {
            sweeps: &mut self.retention_sweeps,
            metadata: &self.metadata,
            responses: &self.responses,
            ha: &self.ha,
            context: &self.context,
        }
    }

    pub(in crate::broker) fn responder(&mut self) -> Responder<'_> {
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

    pub(in crate::broker) fn held_admin_responses(&mut self) -> HeldAdminResponses<'_> {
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

    pub(in crate::broker) fn offset_resets(&mut self) -> OffsetResets<'_> {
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

    pub(in crate::broker) fn retry_topics(&mut self) -> RetryTopics<'_> {
        RetryTopics::new(&mut self.metadata, &mut self.consumer_state.offsets, &mut self.pop, &self.context)
    }

    pub(in crate::broker) fn metadata_files(&mut self) -> MetadataFiles<'_> {
        MetadataFiles {
            metadata: &mut self.metadata,
            offsets: &mut self.consumer_state.offsets,
            delays: &mut self.schedule.delays,
            metadata_writes: &mut self.responses.metadata_writes,
            context: &self.context,
        }
    }

    pub(in crate::broker) fn pre_online_sync(&mut self) -> PreOnlineSync<'_> {
        PreOnlineSync {
            ha: &mut self.ha,
            metadata: &mut self.metadata,
            consumer_state: &mut self.consumer_state,
            schedule: &mut self.schedule,
            pop: &mut self.pop,
            context: &self.context,
        }
    }

    pub(in crate::broker) fn acting_master_step_down(&mut self) -> StepDown<'_> {
        StepDown {
            ha: &mut self.ha,
            schedule: &mut self.schedule,
            transactions: &mut self.transactions,
            pop: &mut self.pop,
            context: &self.context,
        }
    }

    pub(in crate::broker) fn chunk_collector(&mut self) -> ChunkCollector<'_> {
        ChunkCollector {
            stats: &mut self.stats,
            ha: &self.ha,
            consumer_view: ConsumerView {
                metadata: &self.metadata,
                clients: &self.clients,
                offsets: &self.consumer_state.offsets,
                pop: &self.pop,
                lite: &self.lite,
                context: &self.context,
            },
        }
    }

    pub(in crate::broker) fn consumer_view(&self) -> ConsumerView<'_> {
        ConsumerView {
            metadata: &self.metadata,
            clients: &self.clients,
            offsets: &self.consumer_state.offsets,
            pop: &self.pop,
            lite: &self.lite,
            context: &self.context,
        }
    }

    pub(in crate::broker) fn table_status(&self) -> TableStatus<'_> {
        TableStatus { metadata: &self.metadata, consumer_state: &self.consumer_state, delays: &self.schedule.delays }
    }

    pub(in crate::broker) fn pending_work(&self) -> PendingWork<'_> {
        PendingWork {
            delays: &self.schedule.delays,
            transactions: &self.transactions,
            pop: &self.pop,
            context: &self.context,
        }
    }

    pub(in crate::broker) fn tracer(&self) -> Tracer<'_> {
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
