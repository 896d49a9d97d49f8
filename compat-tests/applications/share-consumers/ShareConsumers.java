// The cases of KafkaShareConsumer: ShareConsumers BOOTSTRAP. Each has a topic and a group of its own.
import static org.apache.kafka.clients.consumer.AcknowledgeType.*;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Function;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

public class ShareConsumers {
    static final Duration PATIENCE = Duration.ofSeconds(60), POLL = Duration.ofMillis(200);
    static final String LOCK = "share.record.lock.duration.ms", LIMIT = "share.delivery.count.limit";
    static final String RESET = "share.auto.offset.reset", MODE = "share.acknowledgement.mode";
    static String bootstrap;
    static Admin admin;

    interface Case { void run(Queue queue) throws Exception; }

    static void expect(Object actual, Object expected, String what) {
        if (!Objects.equals(actual, expected)) {
            throw new AssertionError(what + ": expected " + expected + ", got " + actual);
        }
    }

    static void expectRefusal(KafkaFuture<?> answer, Class<?> error) throws InterruptedException {
        try {
            answer.get();
            throw new AssertionError("expected " + error);
        } catch (ExecutionException refusal) {
            expect(refusal.getCause().getClass(), error, "the refusal");
        }
    }

    static void await(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + PATIENCE.toNanos();
        while (!condition.call()) {
            if (System.nanoTime() > deadline) throw new AssertionError("waited in vain for " + what);
            Thread.sleep(20);
        }
    }

    static Map<String, Object> config(Map<String, Object> defaults, String... pairs) {
        Map<String, Object> config = new HashMap<>(defaults);
        for (int index = 0; index < pairs.length; index += 2) config.put(pairs[index], pairs[index + 1]);
        return config;
    }

    static String[] numbers(int count) {
        return IntStream.range(0, count).mapToObj(String::valueOf).toArray(String[]::new);
    }

    /** Each record as its value and its delivery count. */
    static List<String> shown(List<ConsumerRecord<String, String>> records) {
        return records.stream().map(each -> each.value() + "#" + each.deliveryCount().orElseThrow()).toList();
    }

    static class Member extends KafkaShareConsumer<String, String> {
        Member(Map<String, Object> config) {
            super(config, new StringDeserializer(), new StringDeserializer());
        }

        /** The records of the first poll that has any. */
        List<ConsumerRecord<String, String>> take() throws Exception {
            List<ConsumerRecord<String, String>> records = new ArrayList<>();
            await("records", () -> {
                poll(POLL).forEach(records::add);
                return !records.isEmpty();
            });
            return records;
        }

        void confirm() {
            expect(Set.copyOf(commitSync().values()), Set.of(Optional.empty()), "the errors of the commit");
        }

        List<String> settle(List<ConsumerRecord<String, String>> records, Function<String, AcknowledgeType> verdict) {
            List<String> deliveries = shown(records);
            for (int index = 0; index < records.size(); index++) {
                acknowledge(records.get(index), verdict.apply(deliveries.get(index)));
            }
            confirm();
            return deliveries;
        }

        void expectDeliveries(Function<String, AcknowledgeType> verdict, String... expected) throws Exception {
            List<String> deliveries = new ArrayList<>();
            while (deliveries.size() < expected.length) deliveries.addAll(settle(take(), verdict));
            expect(deliveries, List.of(expected), "the deliveries");
        }

        void accept(String... expected) throws Exception {
            expectDeliveries(delivery -> ACCEPT, expected);
        }
    }

    static class Queue implements AutoCloseable {
        final String topic, group;
        final Deque<AutoCloseable> clients = new ArrayDeque<>();
        final KafkaProducer<String, String> producer;

        Queue(String name) {
            topic = "java-" + name.replaceAll("\\W+", "-");
            // The keys of a share coordinator have colons between their parts.
            group = "java:" + topic;
            producer = producer();
        }

        /** The group's settings come first, so that a broker that knows the topic knows them too. */
        void create(String... settings) throws Exception {
            List<AlterConfigOp> changes = new ArrayList<>();
            config(Map.of(RESET, "earliest"), settings).forEach((key, value) ->
                changes.add(new AlterConfigOp(new ConfigEntry(key, (String) value), AlterConfigOp.OpType.SET)));
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), changes)).all().get();
            admin.createTopics(List.of(new NewTopic(topic, Optional.of(1), Optional.empty()))).all().get();
        }

        KafkaProducer<String, String> producer(String... settings) {
            var config = config(Map.of("bootstrap.servers", bootstrap, "linger.ms", 10_000), settings);
            var created = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
            clients.push(() -> created.close(Duration.ZERO));
            return created;
        }

        Member member(String... settings) {
            Member member = new Member(config(
                Map.of("bootstrap.servers", bootstrap, "group.id", group, MODE, "explicit", "fetch.max.wait.ms", 100),
                settings));
            clients.push(member);
            member.subscribe(List.of(topic));
            return member;
        }

        /** Writes the values as one batch. */
        void send(KafkaProducer<String, String> sender, int partition, String... values) throws Exception {
            List<Future<RecordMetadata>> answers = new ArrayList<>();
            for (String value : values) answers.add(sender.send(new ProducerRecord<>(topic, partition, "key", value)));
            sender.flush();
            for (var answer : answers) answer.get();
        }

        void send(String... values) throws Exception {
            send(producer, 0, values);
        }

        Map<TopicPartition, SharePartitionOffsetInfo> offsets() throws Exception {
            var all = Map.of(group, new ListShareGroupOffsetsSpec());
            return admin.listShareGroupOffsets(all).partitionsToOffsetInfo(group).get();
        }

        /** Nothing more is delivered, and the stored state says that nothing is left. */
        void expectFinished(Member member) throws Exception {
            await("a lag of 0", () -> {
                expect(member.poll(POLL).count(), 0, "further records");
                var offsets = offsets().values();
                return !offsets.isEmpty() && offsets.stream().allMatch(each -> each != null && each.lag().orElse(-1L) == 0);
            });
        }

        void leave(Member member) throws Exception {
            member.close();
            await("an empty group", () ->
                admin.describeShareGroups(List.of(group)).all().get().get(group).groupState() == GroupState.EMPTY);
        }

        /** A group that starts at the end has no known start until a record arrives. Returns what arrived. */
        Set<String> probe(Member member) throws Exception {
            Set<String> values = new HashSet<>();
            await("a new record", () -> {
                send("probe");
                member.poll(POLL).forEach(record -> {
                    values.add(record.value());
                    member.acknowledge(record);
                });
                return !values.isEmpty();
            });
            member.confirm();
            send("last probe");
            while (!member.settle(member.take(), delivery -> ACCEPT).contains("last probe#1")) continue;
            return values;
        }

        @Override
        public void close() throws Exception {
            for (AutoCloseable client : clients) client.close();
        }
    }

    static void implicit(Queue queue) throws Exception {
        queue.create();
        Member member = queue.member(MODE, "implicit");
        List<Long> confirmed = new ArrayList<>();
        member.setAcknowledgementCommitCallback((offsets, error) -> {
            if (error == null) offsets.values().forEach(confirmed::addAll);
        });
        queue.send("a", "b");
        expect(shown(member.take()), List.of("a#1", "b#1"), "the first poll");
        queue.send("c");
        expect(shown(member.take()), List.of("c#1"), "the second poll");
        member.confirm();
        queue.expectFinished(member);
        expect(confirmed.stream().sorted().toList(), List.of(0L, 1L, 2L), "the confirmed offsets");
    }

    static void explicit(Queue queue) throws Exception {
        queue.create();
        queue.send("a", "b", "c");
        Member member = queue.member();
        var verdicts = Map.of("a#1", ACCEPT, "b#1", RELEASE, "c#1", REJECT, "b#2", ACCEPT);
        member.expectDeliveries(delivery -> verdicts.getOrDefault(delivery, ACCEPT), "a#1", "b#1", "c#1", "b#2");
        queue.expectFinished(member);
    }

    static void deliveryLimit(Queue queue) throws Exception {
        queue.create(LIMIT, "3");
        queue.send("a");
        Member member = queue.member();
        member.expectDeliveries(delivery -> RELEASE, "a#1", "a#2", "a#3");
        queue.expectFinished(member);
    }

    static void lockExpiry(Queue queue) throws Exception {
        queue.create(LOCK, "2000");
        queue.send("a");
        Member slow = queue.member();
        var held = slow.take();
        expect(shown(queue.member().take()), List.of("a#2"), "what the other member gets");
        slow.acknowledge(held.get(0));
        var errors = slow.commitSync().values().stream().map(error -> error.map(Object::getClass)).toList();
        expect(errors, List.of(Optional.of(InvalidRecordStateException.class)), "the late acknowledgement");
    }

    static void renew(Queue queue) throws Exception {
        queue.create(LOCK, "5000");
        queue.send("a");
        Member member = queue.member();
        member.expectDeliveries(delivery -> RENEW, "a#1");
        expect(member.acquisitionLockTimeoutMs(), Optional.of(5000), "the lock's duration");
        for (long end = System.nanoTime() + 7_000_000_000L; System.nanoTime() < end; Thread.sleep(500)) {
            member.expectDeliveries(delivery -> RENEW, "a#1");
        }
        member.accept("a#1");
        queue.expectFinished(member);
    }

    static void closing(Queue queue) throws Exception {
        queue.create(LOCK, "60000");
        queue.send("a");
        Member first = queue.member();
        first.take();
        long taken = System.nanoTime();
        first.close();
        queue.member().accept("a#2");
        expect(System.nanoTime() - taken < 50_000_000_000L, true, "it came before the lock expired");
    }

    static void acquireMode(Queue queue, String mode, int expected) throws Exception {
        queue.create();
        queue.send(numbers(20));
        Member member = queue.member("share.acquire.mode", mode, "max.poll.records", "5");
        expect(member.take().size(), expected, "the records of one poll");
        queue.send("next");
        long offset = queue.member().take().get(0).offset();
        // A client may have fetched once more by now.
        expect(offset >= expected && (expected == 20 || offset < 20), true, "another member begins at " + offset);
    }

    static void severalMembers(Queue queue) throws Exception {
        queue.create(LOCK, "60000");
        queue.send(numbers(100));
        Map<Member, List<ConsumerRecord<String, String>>> held = new HashMap<>();
        for (int index = 0; index < 3; index++) {
            Member member = queue.member("share.acquire.mode", "record_limit", "max.poll.records", "10");
            held.put(member, member.take());
        }
        List<String> deliveries = new ArrayList<>();
        await("all records", () -> {
            held.forEach((member, records) -> {
                if (!records.isEmpty()) deliveries.addAll(member.settle(records, delivery -> ACCEPT));
                records.clear();
                member.poll(POLL).forEach(records::add);
            });
            return deliveries.size() >= 100;
        });
        var expected = Arrays.stream(numbers(100)).map(value -> value + "#1").sorted().toList();
        expect(deliveries.stream().sorted().toList(), expected, "the deliveries");
    }

    static void readCommitted(Queue queue) throws Exception {
        queue.create("share.isolation.level", "read_committed");
        var producer = queue.producer("transactional.id", queue.topic);
        producer.initTransactions();
        producer.beginTransaction();
        queue.send(producer, 0, "aborted");
        producer.abortTransaction();
        queue.send("plain");
        producer.beginTransaction();
        queue.send(producer, 0, "committed");
        Member member = queue.member();
        member.accept("plain#1");
        expect(member.poll(Duration.ofSeconds(1)).count(), 0, "the records of an open transaction");
        producer.commitTransaction();
        member.accept("committed#1");
        queue.expectFinished(member);
    }

    static String letter(Queue queue, String content, int offset, int count, String message) {
        Map<String, Object> headers = new TreeMap<>();
        Map.of("topic", queue.topic, "partition", 0, "offset", offset, "group", queue.group, "delivery.count", count,
            "message", message).forEach((name, value) -> headers.put("__dlq.errors." + name, value));
        return content + " " + headers;
    }

    static void deadLetters(Queue queue, boolean copies) throws Exception {
        String topic = "dlq." + queue.topic;
        var enabled = Map.of("errors.deadletterqueue.group.enable", "true");
        admin.createTopics(List.of(new NewTopic(topic, Optional.of(1), Optional.empty()).configs(enabled))).all().get();
        queue.create(LIMIT, "2", "errors.deadletterqueue.topic.name", topic,
            "errors.deadletterqueue.copy.record.enable", String.valueOf(copies));
        queue.send("a", "b", "c");
        Member member = queue.member();
        var verdicts = Map.of("a#1", ACCEPT, "b#1", REJECT);
        member.expectDeliveries(delivery -> verdicts.getOrDefault(delivery, RELEASE), "a#1", "b#1", "c#1", "c#2");
        queue.expectFinished(member);
        var config = config(Map.of("bootstrap.servers", bootstrap, "auto.offset.reset", "earliest"));
        List<String> letters = new ArrayList<>();
        try (var reader = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            reader.assign(List.of(new TopicPartition(topic, 0)));
            await("two letters", () -> {
                for (var record : reader.poll(POLL)) {
                    Map<String, String> headers = new TreeMap<>();
                    record.headers().forEach(header ->
                        headers.put(header.key(), new String(header.value(), StandardCharsets.UTF_8)));
                    letters.add(record.key() + "=" + record.value() + " " + headers);
                }
                return letters.size() >= 2;
            });
        }
        expect(letters.stream().sorted().toList(), List.of(
            letter(queue, copies ? "key=b" : "null=null", 1, 1, "Offset rejected by client."),
            letter(queue, copies ? "key=c" : "null=null", 2, 2, "Offset delivery count exceeded the threshold.")),
            "the letters");
    }

    static void newPartition(Queue queue) throws Exception {
        queue.create(RESET, "latest");
        queue.send("old");
        Member member = queue.member();
        expect(queue.probe(member), Set.of("probe"), "what a group gets that starts at the end");
        admin.createPartitions(Map.of(queue.topic, NewPartitions.increaseTo(2))).all().get();
        // The member does not poll meanwhile, so the record is older than the partition's first fetch.
        queue.send(queue.producer, 1, "first");
        member.accept("first#1");
    }

    static void reset(Queue queue) throws Exception {
        queue.create();
        queue.send("a", "b", "c");
        Member member = queue.member();
        member.accept("a#1", "b#1", "c#1");
        TopicPartition partition = new TopicPartition(queue.topic, 0);
        expectRefusal(admin.alterShareGroupOffsets(queue.group, Map.of(partition, 1L)).all(), GroupNotEmptyException.class);
        queue.leave(member);
        admin.alterShareGroupOffsets(queue.group, Map.of(partition, 1L)).all().get();
        expect(queue.offsets().get(partition).startOffset(), 1L, "the start offset");
        queue.member().accept("b#1", "c#1");
    }

    static void deletion(Queue queue, Callable<KafkaFuture<Void>> delete) throws Exception {
        queue.create();
        queue.send("a", "b");
        Member member = queue.member();
        member.accept("a#1", "b#1");
        expectRefusal(delete.call(), GroupNotEmptyException.class);
        queue.leave(member);
        delete.call().get();
        queue.member().accept("a#1", "b#1");
    }

    static boolean passes(String name, Case test) {
        String outcome = "pass\t";
        try (Queue queue = new Queue(name)) {
            test.run(queue);
        } catch (Throwable error) {
            error.printStackTrace();
            outcome = "fail\t" + error.toString().replaceAll("\\s+", " ");
        }
        System.out.println("RESULT\tjava share\t" + name + "\t" + outcome);
        return outcome.startsWith("pass");
    }

    public static void main(String[] args) throws Exception {
        bootstrap = args[0];
        admin = Admin.create(config(Map.of("bootstrap.servers", bootstrap)));
        Map<String, Case> cases = new LinkedHashMap<>();
        cases.put("implicit", ShareConsumers::implicit);
        cases.put("explicit", ShareConsumers::explicit);
        cases.put("delivery-limit", ShareConsumers::deliveryLimit);
        cases.put("renew", ShareConsumers::renew);
        cases.put("lock expiry", ShareConsumers::lockExpiry);
        cases.put("closing releases", ShareConsumers::closing);
        cases.put("batch_optimized", queue -> acquireMode(queue, "batch_optimized", 20));
        cases.put("record_limit", queue -> acquireMode(queue, "record_limit", 5));
        cases.put("several members", ShareConsumers::severalMembers);
        cases.put("share read_committed", ShareConsumers::readCommitted);
        cases.put("dead letters", queue -> deadLetters(queue, false));
        cases.put("dead letters with copies", queue -> deadLetters(queue, true));
        cases.put("new partition", ShareConsumers::newPartition);
        cases.put("reset", ShareConsumers::reset);
        cases.put("offsets deleted", queue ->
            deletion(queue, () -> admin.deleteShareGroupOffsets(queue.group, Set.of(queue.topic)).all()));
        cases.put("group deleted", queue -> deletion(queue, () -> admin.deleteShareGroups(List.of(queue.group)).all()));
        // The cases mostly wait, so several run at a time.
        ExecutorService pool = Executors.newFixedThreadPool(4);
        List<Future<Boolean>> outcomes = new ArrayList<>();
        cases.forEach((name, test) -> outcomes.add(pool.submit(() -> passes(name, test))));
        boolean allPass = true;
        for (var outcome : outcomes) allPass &= outcome.get();
        System.exit(allPass ? 0 : 1);
    }
}
