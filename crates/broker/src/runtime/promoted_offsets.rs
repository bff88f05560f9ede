//! The file with the consumer offsets and queue ends at the promotion of a standby. The promotion creates it empty,
//! because only the broker knows them, once it has replayed its log.

use std::io::ErrorKind;
use std::sync::Arc;

use mqcontainer_config::Broker;
use mqcontainer_env::Disk;
use mqcontainer_store::file_names::PROMOTED_OFFSETS;
use mqcontainer_store::replace_using_reserve;

use super::metadata_files::unreadable_error;
use super::startup::StartError;
use crate::engine::core::Core;
use crate::tables::metadata::persistence::MetadataFile;
use crate::tables::offsets::promotion::PromotionFile;

/// Returns whether a promoted standby starts for the first time, as the only voter. It must then replay its whole log
/// before it fills the file. Otherwise its election would apply further commits of the former site, and those would pass
/// for proof that their groups have returned.
pub(super) fn is_first_start(config: &Broker, disk: &dyn Disk) -> bool {
    let is_only_voter = config.dledger.as_ref().is_some_and(|group| group.voters().eq([group.me]));
    is_only_voter && disk.read(&config.store.config_dir().join(PROMOTED_OFFSETS)).is_ok_and(|file| file.is_empty())
}

/// Loads the file. Only the promoted host has it, and the other replicas use the copy in their consumer offsets.
pub(super) fn load(core: &mut Core, disk: &dyn Disk) -> Result<(), StartError> {
    if let Some(file) = read_or_fill(core, disk)? {
        core.consumer_state.offsets.set_promotion(&Arc::new(file));
    }
    if let Some(file) = core.consumer_state.offsets.promotion() {
        core.consumer_state.promoted = file.as_ref().into();
    }
    Ok(())
}

/// An empty or corrupt file gets the current offsets, which can only repeat messages.
fn read_or_fill(core: &Core, disk: &dyn Disk) -> Result<Option<PromotionFile>, StartError> {
    let store = &core.context.config.store;
    let path = store.config_dir().join(PROMOTED_OFFSETS);
    let content = match disk.read(&path) {
        Ok(content) => content,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable_error(&store.config_dir(), MetadataFile::offsets(store), &error)),
    };
    let file = if let Some(file) = PromotionFile::from_json(&content) {
        file
    } else {
        let file =
            PromotionFile::new(core.context.time.wall, &core.consumer_state.offsets, core.context.view.queue_ends());
        replace_using_reserve(disk, store, &path, &file.to_json())?;
        file
    };
    Ok(Some(file))
}
