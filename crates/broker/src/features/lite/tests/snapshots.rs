//! What a master that leaves on purpose passes on to its successor.

use super::*;

#[test]
fn subscriptions_handles_and_invisible_times_survive_on_a_host_with_another_clock() {
    for skew_millis in [-30_000, 30_000] {
        let fixture = &mut lite_fixture("", "");
        send(fixture, "ab");
        subscribe(fixture, "one", "COMPLETE_ADD", "ab", "");
        assert_eq!(pop(fixture, "one", &[]), "a0 b0");
        let now = fixture.now;
        fixture.machine.core.begin_ha_shutdown(now);
        fixture.advance_millis(0);
        fixture.change_host(skew_millis);
        restart_cleanly(fixture);
        fixture.advance_millis(0);

        fixture.advance_millis(4_999);
        assert_eq!(pop(fixture, "one", &[]), POLLING_TIMEOUT, "{skew_millis}");
        assert_eq!(ack_or_change_time(fixture, "a0", &[]), 0);
        fixture.advance_millis(1);
        assert_eq!(pop(fixture, "one", &[]), "b0+", "{skew_millis}");
    }
}
