/* Sends records of 1 KiB at a steady rate with librdkafka, each in a request of its own, to one partition after the other.
 *
 *     paced BROKERS TOPIC PARTITIONS RATE SECONDS [BACKLOG_SECONDS]
 *
 * It first writes one record to each partition. Then it prints the line "begin", sends, waits for every acknowledgement, and prints
 * "end" and its figures as JSON. Latency counts from the planned send time. With BACKLOG_SECONDS it stops sending once the records of
 * so many seconds are unacknowledged, so that a rate that is far too high costs little time. */
#define _GNU_SOURCE
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <time.h>

#include "rdkafka.h"

static constexpr int RECORD_BYTES = 1024;
static constexpr double NANOS = 1e9;

static atomic_long acknowledged, requests;
static char payload[RECORD_BYTES];

[[noreturn]] static void fail(const char *what, const char *why) {
    fprintf(stderr, "paced: %s: %s\n", what, why);
    _Exit(1);
}

static double positive(const char *text) {
    char *end;
    double value = strtod(text, &end);
    if (*end || !(value > 0)) fail(text, "not a positive number");
    return value;
}

static int64_t now(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec * (int64_t)NANOS + time.tv_nsec;
}

static void sleep_until(int64_t due) {
    struct timespec time = {due / (int64_t)NANOS, due % (int64_t)NANOS};
    while (now(CLOCK_MONOTONIC) < due) clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, nullptr);
}

/* A record's note holds its planned send time, and from here on its latency. */
static void delivered(client *, const message *record, void *) {
    if (record->error) fail("a record was not delivered", rd_kafka_err2str(record->error));
    int64_t *note = record->note;
    if (note) *note = now(CLOCK_MONOTONIC) - *note;
    acknowledged++;
}

static int count_request(client *, int, const char *, int32_t, int16_t api_key, int16_t, int32_t, size_t, void *) {
    if (api_key == PRODUCE_API_KEY) requests++;
    return 0;
}

static int count_requests(client *producer, const config *, void *, char *, size_t) {
    return rd_kafka_interceptor_add_on_request_sent(producer, "count", count_request, nullptr);
}

static client *new_producer(const char *brokers) {
    const char *settings[][2] = {
        {"bootstrap.servers", brokers},
        {"acks", "all"},
        {"linger.ms", "0"},
        {"batch.num.messages", "1"},
        {"queue.buffering.max.messages", "0"},
        {"message.timeout.ms", "60000"},
        {"log_level", "3"},
    };
    char error[512];
    config *conf = rd_kafka_conf_new();
    for (size_t i = 0; i < sizeof settings / sizeof *settings; i++) {
        if (rd_kafka_conf_set(conf, settings[i][0], settings[i][1], error, sizeof error)) fail(settings[i][0], error);
    }
    rd_kafka_conf_set_dr_msg_cb(conf, delivered);
    int refused = rd_kafka_conf_interceptor_add_on_new(conf, "count", count_requests, nullptr);
    if (refused) fail("cannot count requests", rd_kafka_err2str(refused));
    client *producer = rd_kafka_new(PRODUCER, conf, error, sizeof error);
    if (!producer) fail("cannot create a producer", error);
    return producer;
}

static void *poll_deliveries(void *producer) {
    for (;;) rd_kafka_poll(producer, 1000);
    return nullptr;
}

static void send_record(topic *to, long partition, int64_t *note) {
    if (rd_kafka_produce(to, (int32_t)partition, 0, payload, sizeof payload, nullptr, 0, note)) {
        fail("librdkafka refused a record", rd_kafka_err2str(rd_kafka_last_error()));
    }
}

/* Ends in time, because a record that times out is reported as a failure. */
static void wait_for(long records) {
    while (acknowledged < records) sleep_until(now(CLOCK_MONOTONIC) + 1000000);
}

static int ascending(const void *left, const void *right) {
    int64_t a = *(const int64_t *)left, b = *(const int64_t *)right;
    return (a > b) - (a < b);
}

int main(int count, char **arguments) {
    if (count != 6 && count != 7) fail("usage", "paced BROKERS TOPIC PARTITIONS RATE SECONDS [BACKLOG_SECONDS]");
    long partitions = (long)positive(arguments[3]);
    double rate = positive(arguments[4]);
    long planned = (long)(rate * positive(arguments[5]));
    long backlog = count == 7 ? (long)(rate * positive(arguments[6])) : planned;
    if (partitions < 1 || planned < 1) fail("nothing to send", "it takes at least one partition and one record");
    int64_t *notes = calloc((size_t)planned, sizeof *notes);
    if (!notes) fail("too many records", "out of memory");
    for (size_t i = 0; i < sizeof payload; i++) payload[i] = (char)random();

    client *producer = new_producer(arguments[1]);
    topic *to = rd_kafka_topic_new(producer, arguments[2], nullptr);
    if (!to) fail(arguments[2], rd_kafka_err2str(rd_kafka_last_error()));
    pthread_t poller;
    if (pthread_create(&poller, nullptr, poll_deliveries, producer)) fail("pthread_create", "cannot start a thread");
    for (long partition = 0; partition < partitions; partition++) send_record(to, partition, nullptr);
    wait_for(partitions);
    acknowledged = 0;
    requests = 0;

    prctl(PR_SET_TIMERSLACK, 1); /* Otherwise every record is sent 50 microseconds late. */
    puts("begin");
    fflush(stdout);
    int64_t begin = now(CLOCK_MONOTONIC), cpu = now(CLOCK_PROCESS_CPUTIME_ID);
    long sent = 0;
    for (; sent < planned && sent - acknowledged <= backlog; sent++) {
        notes[sent] = begin + (int64_t)((double)sent * NANOS / rate);
        sleep_until(notes[sent]);
        send_record(to, sent % partitions, &notes[sent]);
    }
    wait_for(sent);
    int64_t elapsed = now(CLOCK_MONOTONIC) - begin;
    cpu = now(CLOCK_PROCESS_CPUTIME_ID) - cpu;
    puts("end");
    fflush(stdout);

    qsort(notes, (size_t)sent, sizeof *notes, ascending);
    printf("{\"planned\": %ld, \"records\": %ld, \"written\": %ld, \"requests\": %ld, \"seconds\": %.3f, \"p50_ms\": %.3f, "
           "\"p99_ms\": %.3f, \"client_cpu_seconds\": %.3f}\n",
           planned, sent, sent + partitions, (long)requests, (double)elapsed / NANOS, (double)notes[sent / 2] / 1e6,
           (double)notes[sent * 99 / 100] / 1e6, (double)cpu / NANOS);
    fflush(stdout);
    _Exit(0); /* Without the library's exit handlers, since its threads still run. */
}
