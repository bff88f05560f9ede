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
