<?php

// A poller for a MySQL outbox with a status column. It claims a batch, sends it, and marks it as processed.
// Debian has no Kafka extension for PHP, so it calls librdkafka, on which that extension is built.

declare(strict_types=1);

const DECLARATIONS = <<<'C'
    typedef struct { int err; } message;
    void *rd_kafka_conf_new(void);
    int rd_kafka_conf_set(void *conf, const char *name, const char *value, char *error, size_t size);
    void rd_kafka_conf_set_dr_msg_cb(void *conf, void (*report)(void *, const message *, void *));
    void *rd_kafka_new(int type, void *conf, char *error, size_t size);
    int rd_kafka_producev(void *producer, ...);
    int rd_kafka_flush(void *producer, int milliseconds);
    C;

// The tags of rd_kafka_producev's arguments, and the flag that copies the value.
const END = 0;
const TOPIC = 1;
const VALUE = 4;
const KEY = 5;
const FLAGS = 7;
const HEADER = 9;
const COPY = 2;

function setting(string $name): string
{
    return getenv($name) ?: throw new RuntimeException("$name is not set");
}

function check(int $code): void
{
    if ($code !== 0) {
        throw new RuntimeException("librdkafka error $code");
    }
}

function poll(PDO $db, FFI $kafka, FFI\CData $producer): void
{
    $rows = $db->query("SELECT id, event_type, payload FROM outbox WHERE status = 'pending' ORDER BY id LIMIT 500")
        ->fetchAll();
    if ($rows === []) {
        return;
    }
    $ids = implode(',', array_column($rows, 'id'));
    $db->exec("UPDATE outbox SET status = 'processing', attempts = attempts + 1 WHERE id IN ($ids)");
    foreach ($rows as $row) {
        $event = json_decode($row['payload'], true, flags: JSON_THROW_ON_ERROR);
        $key = (string) ($event['order_id'] ?? $event['user_id']);
        $value = json_encode($event, JSON_THROW_ON_ERROR);
        check($kafka->rd_kafka_producev(
            $producer,
            ...[TOPIC, $row['event_type']],
            ...[KEY, $key, strlen($key)],
            ...[VALUE, $value, strlen($value)],
            ...[HEADER, 'source', 'shop', strlen('shop')],
            ...[FLAGS, COPY, END],
        ));
    }
    check($kafka->rd_kafka_flush($producer, -1));
    $db->exec("UPDATE outbox SET status = 'processed', processed_at = now(3) WHERE id IN ($ids)");
}

$stopping = false;
pcntl_signal(SIGTERM, function () use (&$stopping): void {
    $stopping = true;
});

$kafka = FFI::cdef(DECLARATIONS, 'librdkafka.so.1');
$conf = $kafka->rd_kafka_conf_new();
check($kafka->rd_kafka_conf_set($conf, 'bootstrap.servers', setting('BROKERS'), null, 0));
check($kafka->rd_kafka_conf_set($conf, 'enable.idempotence', 'true', null, 0));
$kafka->rd_kafka_conf_set_dr_msg_cb($conf, fn (FFI\CData $producer, FFI\CData $message) => check($message->err));
$producer = $kafka->rd_kafka_new(0, $conf, null, 0);

$db = new PDO(setting('DATABASE'));
while (!$stopping) {
    poll($db, $kafka, $producer);
    usleep(100_000);
    pcntl_signal_dispatch();
}
