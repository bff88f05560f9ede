use mqcontainer_env::{Disk, SystemDisk};

use super::*;

fn finding(kind: DamageKind, start: i64) -> DamagedRange {
    DamagedRange::new(kind, PhysicalOffset(start)..PhysicalOffset(start + 100))
}

fn list_with_replicas() -> DamageList {
    let list = DamageList::default();
    list.set_has_replicas(true);
    list
}

#[test]
fn readers_wait_only_while_a_replica_may_help() {
    let list = list_with_replicas();
    assert!(list.add(finding(DamageKind::Corrupt, 0)));
    list.skip(list.all()[0].id);
    assert!(!list.add(finding(DamageKind::Corrupt, 0)));
    assert!(!DamageList::default().add(finding(DamageKind::Corrupt, 0)));
}

#[test]
fn acknowledging_does_not_cover_later_damage() {
    let list = DamageList::default();
    list.add(finding(DamageKind::Corrupt, 0));
    list.acknowledge();
    list.add(finding(DamageKind::Corrupt, 0));
    list.add(finding(DamageKind::Corrupt, 100));
    let first_position = Some(PhysicalOffset(100));
    assert_eq!(list.status(), DamageStatus { acknowledged: 1, unrepaired: 1, first_position, ..Default::default() });
}

#[test]
fn a_full_list_still_covers_all_damage() {
    let list = list_with_replicas();
    let starts = (0..FINDINGS_MAX as i64 + 10).map(|index| index * 1_000);
    assert!(starts.clone().all(|start| list.add(finding(DamageKind::Corrupt, start))));
    assert_eq!(list.all().len(), FINDINGS_MAX);
    assert!(starts.into_iter().all(|start| list.at(PhysicalOffset(start)).is_some()));
}

#[test]
fn a_repeated_false_alarm_stays_listed() {
    let list = list_with_replicas();
    for alarm in 0..=FALSE_ALARMS_MAX {
        list.add(finding(DamageKind::Corrupt, 0));
        assert_eq!(list.complete_check(&list.to_check()[0], None), alarm < FALSE_ALARMS_MAX);
    }
}

#[test]
fn the_file_is_shared_with_earlier_releases() {
    let list = list_with_replicas();
    list.update(|state| state.parse("500\n"));
    assert!(list.has_recovery_loss());
    assert_eq!(list.status().inherited, 1, "an upgrade reveals no new damage");
    list.add(finding(DamageKind::Gap, 0));
    let text = list.state.lock().to_text();
    assert_eq!(text.lines().filter_map(|line| line.parse().ok()).collect::<Vec<i64>>(), [500]);
    let mut loaded = State::default();
    loaded.parse(&text);
    assert_eq!(loaded.findings, list.all());
}

/// Returns a file with one finding, in the format of 0.1.3 and 0.1.4.
fn released_file(kind: &str, [skipped, acknowledged, cleared, confirmed, lost]: [bool; 5]) -> String {
    let flags = format!(
        r#""isSkipped":{skipped},"isAcknowledged":{acknowledged},"isCleared":{cleared},"isConfirmed":{confirmed}"#
    );
    let list = format!(r#"{{"findings":[{{"range":{{"start":5,"end":105}},"kind":"{kind}",{flags}}}],"repaired":2}}"#);
    list + if lost { "\n5\n" } else { "\n" }
}

#[test]
fn a_released_file_keeps_its_meaning_and_format_with_any_flags() {
    for bits in 0..32 {
        let flags: [bool; 5] = std::array::from_fn(|index| bits & (1 << index) != 0);
        let [skipped, acknowledged, cleared, confirmed, lost] = flags;
        let text = released_file("corrupt", flags);
        let list = list_with_replicas();
        list.update(|state| state.parse(&text));
        let expected = DamageStatus {
            awaiting_repair: u64::from(!acknowledged && !skipped),
            unrepaired: u64::from(!acknowledged && skipped),
            acknowledged: u64::from(acknowledged),
            inherited: u64::from(acknowledged && !cleared),
            repaired: 2,
            first_position: Some(PhysicalOffset(5)),
            ..DamageStatus::default()
        };
        assert_eq!(list.status(), expected, "{text}");
        let loaded = list.all().remove(0);
        let loaded_flags = (loaded.awaits_repair(), loaded.is_confirmed, list.has_recovery_loss());
        assert_eq!(loaded_flags, (!skipped, confirmed, lost), "{text}");
        // No release writes or heeds `isCleared` without `isAcknowledged`.
        let saved_flags = [skipped, acknowledged, acknowledged && cleared, confirmed, lost];
        assert_eq!(list.state.lock().to_text(), released_file("corrupt", saved_flags));
    }
}

#[test]
fn every_kind_keeps_its_name_in_the_file() {
    for kind in ["unidentified", "corrupt", "suspect", "conflict", "outOfSequence", "gap"] {
        let text = released_file(kind, [false; 5]);
        let mut state = State::default();
        state.parse(&text);
        assert_eq!(state.to_text(), text);
    }
}

#[test]
fn resetting_the_repaired_records_keeps_the_findings() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("lostMessages");
    reset_repaired_records(&SystemDisk, &path).unwrap();
    assert!(!SystemDisk.exists(&path));
    let text = released_file("unidentified", [true; 5]);
    SystemDisk.replace(&path, text.as_bytes(), None).unwrap();
    reset_repaired_records(&SystemDisk, &path).unwrap();
    assert_eq!(SystemDisk.read(&path).unwrap(), text.replace(r#""repaired":2"#, r#""repaired":0"#).into_bytes());
}

#[test]
fn merged_findings_need_the_attention_of_the_more_urgent_one() {
    use Attention::{Cleared, Inherited, New};
    for (old, new, merged) in [(Cleared, New, New), (Cleared, Inherited, Inherited), (New, Inherited, New)] {
        let mut state = State::default();
        state.push(DamagedRange { attention: old, ..finding(DamageKind::Corrupt, 0) });
        let new = DamagedRange { attention: new, ..finding(DamageKind::Corrupt, 200) };
        assert_eq!(state.merge_with_nearest(new).attention, merged);
    }
}
