/* The part of librdkafka's interface that paced.c calls. The wheel of confluent-kafka has the library, but no header. */
#include <stddef.h>
#include <stdint.h>

enum { PRODUCER = 0, PRODUCE_API_KEY = 0 };

typedef struct client client;
typedef struct config config;
typedef struct topic topic;

/* rd_kafka_message_t */
typedef struct {
    int error;
    topic *topic;
    int32_t partition;
    void *payload;
    size_t size;
    void *key;
    size_t key_size;
    int64_t offset;
    void *note;
} message;

typedef void on_delivery(client *, const message *, void *);
typedef int on_new(client *, const config *, void *, char *error, size_t error_size);
typedef int on_request(client *, int socket, const char *broker, int32_t broker_id, int16_t api_key, int16_t version,
                       int32_t correlation_id, size_t size, void *);

config *rd_kafka_conf_new(void);
int rd_kafka_conf_set(config *, const char *key, const char *value, char *error, size_t error_size);
void rd_kafka_conf_set_dr_msg_cb(config *, on_delivery *);
int rd_kafka_conf_interceptor_add_on_new(config *, const char *name, on_new *, void *);
int rd_kafka_interceptor_add_on_request_sent(client *, const char *name, on_request *, void *);
client *rd_kafka_new(int kind, config *, char *error, size_t error_size);
topic *rd_kafka_topic_new(client *, const char *name, void *topic_config);
int rd_kafka_produce(topic *, int32_t partition, int flags, void *payload, size_t size, const void *key, size_t key_size, void *note);
int rd_kafka_poll(client *, int timeout_ms);
int rd_kafka_last_error(void);
const char *rd_kafka_err2str(int error);
