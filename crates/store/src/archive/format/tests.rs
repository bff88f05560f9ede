use mqcontainer_protocol::ids::{Millis, PhysicalOffset, QueueId};
use proptest::prelude::*;

use super::entry::{ENTRY_BYTES, Entry};
use super::locator::{self, LocatorBuilder};
use super::manifest::{Anchor, ArchivedTopic, Manifest, ObjectSummary, Run};
use super::names::{ArchiveId, Part, StateName, UploadName};
use super::state::{self, PublishedState};
use super::*;

const NAME: UploadName = UploadName { base: 4_096, archive: ArchiveId(0xa), writer: 0xb, random: 0xc };

fn run(topic: u32, object: u32, last_position: i64) -> Run {
    Run {
        topic,
        queue: QueueId(3),
        first_offset: 70,
        count: 2,
        first_ordinal: 2 * object,
        object,
        start: 0,
        bytes: 200,
        first_position: PhysicalOffset(4_096),
        last_position: PhysicalOffset(last_position),
        first_time: Millis(1),
        latest_time: Millis(2),
    }
}

fn manifest() -> Manifest {
    Manifest {
        name: NAME,
        end: PhysicalOffset(8_192),
        anchor: Anchor { position: PhysicalOffset(6_000), size: 100, checksum: 7 },
        topics: ["a", "b"].map(|name| ArchivedTopic { name: name.into(), retention_millis: 9 }).into(),
        objects: vec![ObjectSummary { len: 280, checksum: 1 }; 2],
        locator: ObjectSummary { len: 36, checksum: 2 },
        locator_keys: vec![4_096],
        runs: vec![run(0, 0, 5_000), run(1, 1, 6_000)],
    }
}

#[test]
fn names_are_stable_and_only_their_exact_form_is_recognized() {
    let upload = "000000000000000a-000000000000000b-000000000000000c";
    assert_eq!(NAME.manifest_path(), format!("manifests/00000000000000004096-{upload}"));
    assert_eq!(NAME.path_of(Part::Data(12)), format!("data/00000000000000004096/{upload}-12"));
    assert_eq!(UploadName::from_manifest_path(&NAME.manifest_path()), Some(NAME));
    assert_eq!(UploadName::from_data_path(&NAME.path_of(Part::Locator)), Some(NAME));
    let data = NAME.path_of(Part::Data(7));
    assert_eq!(UploadName::from_data_path(&format!("{data}.new")), Some(NAME));
    for suffix in [".bak", "/", "/../x", "\n"] {
        assert_eq!(UploadName::from_data_path(&format!("{data}{suffix}")), None, "{suffix:?}");
    }
    assert_eq!(UploadName::from_manifest_path(&UploadName::first_of(i64::MAX).manifest_path()), None);
    for path in [format!("manifests/4096-{upload}"), NAME.manifest_path() + "-1", NAME.manifest_path() + ".new"] {
        assert_eq!(UploadName::from_manifest_path(&path), None, "{path}");
    }
    let state = StateName { generation: 17, archive: NAME.archive };
    assert_eq!(state.path(), "state/000000000000000a-0000000000000011");
    assert_eq!(StateName::from_path(&state.path()), Some(state));
}

#[test]
fn every_flipped_bit_and_every_truncation_of_a_manifest_or_a_state_is_noticed() {
    let published =
        PublishedState { floors: [("a".to_owned(), 5)].into(), excluded: [NAME].into(), ..Default::default() };
    assert_eq!(Manifest::decode(&manifest().encode()), Some(manifest()));
    assert_eq!(state::decode(&state::encode(&published).unwrap()), Some(published.clone()));
    let decodes = |bytes: &[u8]| Manifest::decode(bytes).is_some() || state::decode::<PublishedState>(bytes).is_some();
    for bytes in [manifest().encode(), state::encode(&published).unwrap()] {
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(!decodes(&flipped) && !decodes(&bytes[..bit / 8]), "bit {bit}");
        }
    }
}

#[test]
fn a_manifest_whose_runs_point_outside_is_refused_despite_its_checksum() {
    let changes: [fn(&mut Manifest); 6] = [
        |manifest| manifest.runs[0].topic = 2,
        |manifest| manifest.runs[1].object = 2,
        |manifest| manifest.runs[0].bytes += 1,
        |manifest| manifest.runs[0].last_position = manifest.end,
        |manifest| manifest.locator_keys.push(5_000),
        |manifest| manifest.topics[0].name = "../a".into(),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut manifest = manifest();
        change(&mut manifest);
        assert_eq!(Manifest::decode(&manifest.encode()), None, "change {number}");
    }
}

#[test]
fn an_object_is_needed_until_a_floor_passes_its_last_message() {
    let live = |floor| manifest().live_parts(|_| PhysicalOffset(floor));
    assert_eq!(live(5_000), [Part::Data(0), Part::Data(1), Part::Locator]);
    assert_eq!(live(5_001), [Part::Data(1), Part::Locator]);
    assert_eq!(live(6_001), []);
}

#[test]
fn an_entry_is_valid_only_at_its_own_place() {
    let entry = Entry {
        position: PhysicalOffset(1),
        tags_code: 2,
        store_time: Millis(3),
        start: 4,
        size: 5,
        record_checksum: 6,
    };
    let mut bytes = Vec::new();
    entry.encode(NAME, 1, &mut bytes);
    let bytes: [u8; ENTRY_BYTES] = bytes.try_into().unwrap();
    let run = run(0, 0, 5_000);
    assert_eq!(Entry::decode(&bytes, NAME, &run, 1), Some(entry));
    assert_eq!(Entry::decode(&bytes, NAME, &run, 0), None);
    assert_eq!(Entry::decode(&bytes, UploadName { random: 0xd, ..NAME }, &run, 1), None);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(57), ..Default::default() })]

    #[test]
    fn a_locator_finds_exactly_the_ordinals_of_a_key(count in 1..20_000_u32, distinct in 1..9_000_u32, wanted in 0..9_000_u32) {
        let key_of = |ordinal: u32| ordinal.wrapping_mul(7_919) % distinct;
        let mut builder = LocatorBuilder::default();
        (0..count).for_each(|ordinal| builder.add(key_of(ordinal), ordinal));
        let built = builder.finish();
        let key = wanted % (distinct + 1);
        let found: Vec<_> = locator::pages_with(&built.first_keys, built.bytes.len() as u32, key)
            .flat_map(|page| locator::matches_in_page(&built.bytes[page.start as usize..page.end as usize], key).unwrap())
            .collect();
        prop_assert_eq!(found, (0..count).filter(|ordinal| key_of(*ordinal) == key).collect::<Vec<_>>());
    }

    #[test]
    fn the_decoders_accept_or_refuse_any_changed_manifest(changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..4)) {
        let mut bytes = manifest().encode();
        bytes.truncate(bytes.len() - 4);
        for (index, byte) in changes {
            *index.get_mut(&mut bytes) = byte;
        }
        exercise_archive_decoders(&bytes);
    }
}
