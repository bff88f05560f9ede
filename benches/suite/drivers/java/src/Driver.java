import java.io.BufferedReader;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.net.InetAddress;
import java.net.Socket;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/** Runs the loads that the suite requests. harness/driver.rs describes the protocol. */
abstract class Driver {
    static final int THREADS = 16;
    static final int IN_FLIGHT = 1024;
    static final byte[] BODY = new byte[1024];

    /** The results of the current load. */
    final AtomicLong messages = new AtomicLong(), failed = new AtomicLong();
    /** Percentiles cover the first calls of a load, as many as fit here. */
    private final long[] latencyNanos = new long[1 << 21];
    private final AtomicInteger latencyCount = new AtomicInteger();
    private final ExecutorService pool = Executors.newCachedThreadPool();

    /** A blocking call of a client. It returns the number of messages, or -1 if the thread should stop. */
    interface Call {
        int run(int thread) throws Exception;
    }

    /** A blocking call whose latency counts from {@code start}. It returns whether the thread should go on. */
    interface ScheduledCall {
        boolean run(int thread, long start) throws Exception;
    }

    /** An asynchronous send of one message. It calls {@code done} with its error, or with null if it succeeds. */
    interface AsyncSend {
        void start(int producer, Consumer<Throwable> done) throws Exception;
    }

    abstract void run(String load, double seconds, long amount) throws Exception;

    /** Directs the following loads to a topic of the server at {@code address}. Only some drivers can change servers. */
    void use(String address, String topic) throws Exception {
        throw new UnsupportedOperationException("this driver has a fixed server");
    }

    /**
     * Serves the suite at the given port, or the standard input if the port is "-". Exits when the requests end or a load
     * throws an exception.
     */
    final void serve(String port) {
        new Random(1).nextBytes(BODY);
        try {
            if (port.equals("-")) {
                serve(System.in, System.out);
            } else {
                Socket socket = new Socket(InetAddress.getLoopbackAddress(), Integer.parseInt(port));
                socket.setTcpNoDelay(true);
                serve(socket.getInputStream(), new PrintStream(socket.getOutputStream(), true));
            }
        } catch (Throwable error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }

    private void serve(InputStream input, PrintStream responses) throws Exception {
        BufferedReader requests = new BufferedReader(new InputStreamReader(input));
        for (String line; (line = requests.readLine()) != null; ) {
            String[] words = line.split(" ");
            messages.set(0);
            failed.set(0);
            latencyCount.set(0);
            long start = System.nanoTime();
            if (words[0].equals("use")) {
                use(words[1], words[2]);
            } else {
                run(words[0], Double.parseDouble(words[1]), Long.parseLong(words[2]));
            }
            long elapsed = System.nanoTime() - start;
            responses.println(messages + " " + failed + " " + elapsed + " " + percentiles());
        }
    }

    private String percentiles() {
        int count = Math.min(latencyCount.get(), latencyNanos.length);
        Arrays.sort(latencyNanos, 0, count);
        return count == 0 ? "0 0" : latencyNanos[count / 2] + " " + latencyNanos[count * 99 / 100];
    }

    final void recordFailure(Throwable error) {
        if (failed.getAndIncrement() == 0) {
            error.printStackTrace();
        }
    }

    static long deadline(double seconds) {
        return System.nanoTime() + (long) (seconds * 1e9);
    }

    /** Repeats a call in all threads, at a total of {@code rate} calls per second, or without pauses if that is 0. */
    final void repeat(double seconds, long rate, Call call) throws Exception {
        schedule(THREADS, 1, seconds, rate, (thread, start) -> timeCall(call, thread, start));
    }

    /**
     * Like {@link #repeat}, but records nothing. The threads are assigned to the groups in turn, and each group has its own
     * share of the schedule, so that a slow one does not get fewer calls.
     */
    final void schedule(int threads, int groups, double seconds, long rate, ScheduledCall call) throws Exception {
        long start = System.nanoTime(), end = deadline(seconds);
        AtomicLongArray calls = new AtomicLongArray(groups);
        inThreads(threads, thread -> {
            int group = thread % groups;
            while (true) {
                long number = calls.getAndIncrement(group) * groups + group;
                long due = rate == 0 ? System.nanoTime() : start + number * 1_000_000_000 / rate;
                if (due >= end || !call.run(thread, awaitDue(due))) {
                    return;
                }
            }
        });
    }

    /**
     * Keeps {@link #IN_FLIGHT} messages in flight, divided among the producers, each of which has a thread. It stops after
     * {@code seconds}, or after {@code limit} messages unless that is 0.
     */
    final void saturate(int producers, double seconds, long limit, AsyncSend send) throws Exception {
        pipeline(producers, IN_FLIGHT / producers, seconds, limit, send);
    }

    /** Like {@link #saturate}, with {@code window} messages in flight from each producer. */
    final void pipeline(int producers, int window, double seconds, long limit, AsyncSend send) throws Exception {
        long end = deadline(seconds);
        AtomicLong sent = new AtomicLong();
        inThreads(producers, producer -> {
            Semaphore permits = new Semaphore(window);
            Consumer<Throwable> done = error -> {
                if (error == null) {
                    messages.incrementAndGet();
                } else {
                    recordFailure(error);
                }
                permits.release();
            };
            while ((limit == 0 || sent.getAndIncrement() < limit) && System.nanoTime() < end) {
                acquire(permits, 1);
                send.start(producer, done);
            }
            acquire(permits, window);
        });
    }

    static void acquire(Semaphore permits, int count) throws Exception {
        if (!permits.tryAcquire(count, 1, TimeUnit.MINUTES)) {
            throw new TimeoutException("the load has made no progress for a minute");
        }
    }

    private interface Work {
        void run(int thread) throws Exception;
    }

    private void inThreads(int count, Work work) throws Exception {
        AtomicInteger threads = new AtomicInteger();
        Callable<Void> worker = () -> {
            work.run(threads.getAndIncrement());
            return null;
        };
        List<Future<Void>> workers = pool.invokeAll(Collections.nCopies(count, worker));
        for (Future<Void> finished : workers) {
            finished.get();
        }
    }

    /**
     * Sleeps until {@code due}, and returns the time from which latency counts. That is the due time, except that, as in
     * `mqcontainer bench`, oversleeping it does not count.
     */
    static long awaitDue(long due) {
        long start = due;
        for (long now = System.nanoTime(); now < due; start = now = System.nanoTime()) {
            LockSupport.parkNanos(due - now);
        }
        return start;
    }

    final void recordLatencySince(long start) {
        int index = latencyCount.getAndIncrement();
        if (index < latencyNanos.length) {
            latencyNanos[index] = System.nanoTime() - start;
        }
    }

    private boolean timeCall(Call call, int thread, long start) {
        try {
            int count = call.run(thread);
            if (count < 0) {
                return false;
            }
            messages.addAndGet(count);
            recordLatencySince(start);
        } catch (Exception error) {
            recordFailure(error);
        }
        return true;
    }
}
