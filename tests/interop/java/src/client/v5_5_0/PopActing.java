import java.util.List;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageRequestMode;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;

/** Pops while the master goes and comes back: PopActing namesrvAddr master slave. It says what it wants as Acting does. */
public final class PopActing {
    private static final String REVIVE = "rmq_sys_REVIVE_LOG_DefaultCluster";

    public static void main(String[] args) throws Exception {
        Pop.run(new Shared(args[0]), "pop.acting", env -> tell(env, args[1], args[2]));
        Runtime.getRuntime().halt(0);
    }

    private static void tell(Env env, String master, String slave) throws Exception {
        String topic = env.topicOnOne("acting", 1);
        Popper atMaster = new Popper(env, topic, master);
        Popper atSlave = new Popper(env, topic, slave);
        env.admin.setMessageRequestMode(master, topic, atMaster.group, MessageRequestMode.POP, 0, 60_000);
        env.sendMany(topic, "m", 5);
        List<MessageExt> got = atMaster.pop(3, Popper.HOUR);
        atMaster.ack(Popper.handle(got.get(0)));
        soon(env, "the slave has the mode", () -> atSlave.api
            .queryAssignment(slave, topic, atSlave.group, "any", "AVG", MessageModel.BROADCASTING, 60_000)
            .iterator().next().getMode() == MessageRequestMode.POP);
        soon(env, "the slave has the pop and the ack", () -> atSlave.api.getTopicStatsInfo(slave, REVIVE, 60_000)
            .getOffsetTable().values().stream().anyMatch(queue -> queue.getMaxOffset() == 2));

        Acting.want("the master is gone");
        soon(env, "the slave takes a handle of its master", () -> {
            atSlave.ack(Popper.handle(got.get(1)));
            return true;
        });
        atSlave.hide(Popper.handle(got.get(2)), 0);
        List<MessageExt> there = atSlave.pop(32, Popper.HOUR);
        env.equal("at the slave", "m2' m3 m4", Popper.shown(there));
        // Behind one that is in flight, so no offset can say it.
        atSlave.ackAll(List.of(there.get(0), there.get(2)));

        Acting.want("the master is back");
        soon(env, "the master serves", () -> atMaster.api.getTopicRouteInfoFromNameServer(topic, 60_000)
            .getBrokerDatas().get(0).getBrokerAddrs().containsValue(master));
        atMaster.hide(Popper.handle(there.get(1)), 0);
        env.equal("what is left", "m3'", Popper.shown(atMaster.takeUntil("m3")));
    }

    /** Until then brokers may refuse. */
    private static void soon(Env env, String what, Env.Condition condition) throws Exception {
        env.eventually(what, 120, () -> {
            try {
                return condition.holds();
            } catch (Exception refused) {
                return false;
            }
        });
    }
}
