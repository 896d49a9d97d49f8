// The librdkafka client of `scripts/bench production`. harness/production_clients.py describes its commands.

#define _GNU_SOURCE
#include <err.h>
#include <librdkafka/rdkafka.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { TIME_AT = 9, TIME_DIGITS = 12, UNREAD_MAX = 20000, GROUPS = 2, POOL_MAX = 1 << 16 };
enum { COMMAND, ADDRESS, TOPIC, CODEC, AUTHORITY, USER, PASSWORD, WORDS };

static struct group {
    rd_kafka_t *consumer;
    pthread_t thread;
    long *_Atomic latencies;
    atomic_long read;
} groups[GROUPS];

static char *keys[POOL_MAX], *values[POOL_MAX], reason[512];
static long pool_size, origin;
static atomic_long expected;
static atomic_bool is_open;
static rd_kafka_t *producer;
static rd_kafka_topic_t *topic;

static long micros(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000 - origin;
}

static void check(rd_kafka_resp_err_t error) {
    if (error) errx(1, "%s", rd_kafka_err2str(error));
}

static void set(rd_kafka_conf_t *config, const char *key, const char *value) {
    if (rd_kafka_conf_set(config, key, value, reason, sizeof reason)) errx(1, "%s", reason);
}

static rd_kafka_t *new_client(rd_kafka_type_t type, rd_kafka_conf_t *config, char **words) {
    set(config, "bootstrap.servers", words[ADDRESS]);
    set(config, "log_level", "4");
    set(config, "security.protocol", "SASL_SSL");
    set(config, "ssl.ca.location", words[AUTHORITY]);
    set(config, "sasl.mechanism", "SCRAM-SHA-256");
    set(config, "sasl.username", words[USER]);
    set(config, "sasl.password", words[PASSWORD]);
    rd_kafka_t *client = rd_kafka_new(type, config, reason, sizeof reason);
    if (!client) errx(1, "%s", reason);
    return client;
}

static void *consume(void *argument) {
    struct group *group = argument;
    while (is_open) {
        rd_kafka_message_t *record = rd_kafka_consumer_poll(group->consumer, 100);
        if (!record) continue;
        check(record->err);
        if (group->read >= expected) errx(1, "a group has read more records than were sent");
        group->latencies[group->read] = micros() - atol((char *)record->payload + TIME_AT);
        group->read++;
        rd_kafka_message_destroy(record);
    }
    check(rd_kafka_consumer_close(group->consumer));
    rd_kafka_destroy(group->consumer);
    return nullptr;
}

static void on_delivery(rd_kafka_t *client, const rd_kafka_message_t *record, void *opaque) {
    (void)client, (void)opaque;
    check(record->err);
}

static void open_clients(char **words) {
    is_open = true;
    rd_kafka_topic_partition_list_t *topics = rd_kafka_topic_partition_list_new(1);
    rd_kafka_topic_partition_list_add(topics, words[TOPIC], RD_KAFKA_PARTITION_UA);
    for (int number = 0; number < GROUPS; number++) {
        struct group *group = &groups[number];
        char name[300];
        snprintf(name, sizeof name, "%s-%d", words[TOPIC], number);
        rd_kafka_conf_t *config = rd_kafka_conf_new();
        set(config, "group.id", name);
        set(config, "auto.offset.reset", "earliest");
        set(config, "auto.commit.interval.ms", "1000");
        group->consumer = new_client(RD_KAFKA_CONSUMER, config, words);
        check(rd_kafka_poll_set_consumer(group->consumer));
        check(rd_kafka_subscribe(group->consumer, topics));
        if (pthread_create(&group->thread, nullptr, consume, group)) errx(1, "cannot start a thread");
    }
    rd_kafka_topic_partition_list_destroy(topics);
    rd_kafka_conf_t *config = rd_kafka_conf_new();
    set(config, "acks", "all");
    set(config, "enable.idempotence", "true");
    set(config, "compression.type", words[CODEC]);
    set(config, "delivery.report.only.error", "true");
    rd_kafka_conf_set_dr_msg_cb(config, on_delivery);
    producer = new_client(RD_KAFKA_PRODUCER, config, words);
    topic = rd_kafka_topic_new(producer, words[TOPIC], nullptr);
}

static void close_clients(void) {
    is_open = false;
    rd_kafka_topic_destroy(topic);
    rd_kafka_destroy(producer);
    for (int number = 0; number < GROUPS; number++) pthread_join(groups[number].thread, nullptr);
}

static void wait_until_read(long count) {
    for (int number = 0; number < GROUPS; number++) {
        while (groups[number].read < count) rd_kafka_poll(producer, 1);
    }
}

static void send_record(long index, long due) {
    for (long early; (early = due - micros()) > 0;) usleep(early);
    wait_until_read(index - UNREAD_MAX);
    char *key = keys[index % pool_size], *value = values[index % pool_size];
    for (int at = TIME_AT + TIME_DIGITS - 1; at >= TIME_AT; at--, due /= 10) value[at] = '0' + due % 10;
    if (rd_kafka_produce(topic, RD_KAFKA_PARTITION_UA, RD_KAFKA_MSG_F_COPY, value, strlen(value), key,
                         strlen(key), nullptr)) {
        check(rd_kafka_last_error());
    }
}

static int compare(const void *left, const void *right) {
    return (*(const long *)left > *(const long *)right) - (*(const long *)left < *(const long *)right);
}

static void run(long count, long rate) {
    long total = GROUPS * count, *all = calloc(total, sizeof *all);
    if (!all) err(1, "calloc");
    for (int number = 0; number < GROUPS; number++) {
        groups[number].latencies = all + number * count;
        groups[number].read = 0;
    }
    expected = count;
    long start = micros();
    for (long index = 0; index < count; index++) {
        send_record(index, rate ? start + index * 1000 / rate * 1000 : micros());
    }
    wait_until_read(count);
    long elapsed = micros() - start;
    check(rd_kafka_flush(producer, 60000));
    qsort(all, total, sizeof *all, compare);
    printf("%ld %ld %ld", elapsed, all[total / 2], all[total * 99 / 100]);
    free(all);
}

int main(int count, char **arguments) {
    origin = micros();
    char line[8192];
    FILE *pool = count == 2 ? fopen(arguments[1], "r") : nullptr;
    if (!pool) errx(1, "the argument must name the file of records");
    for (; pool_size < POOL_MAX && fgets(line, sizeof line, pool); pool_size++) {
        char *rest = strdup(line);
        keys[pool_size] = strsep(&rest, "\t");
        values[pool_size] = strsep(&rest, "\n");
    }
    fclose(pool);
    while (fgets(line, sizeof line, stdin)) {
        char *words[WORDS], *rest = line;
        for (int index = 0; index < WORDS; index++) words[index] = strsep(&rest, "\t\n");
        if (!strcmp(words[COMMAND], "open")) open_clients(words);
        else if (!strcmp(words[COMMAND], "close")) close_clients();
        else run(atol(words[1]), atol(words[2]));
        puts("");
        fflush(stdout);
    }
}
