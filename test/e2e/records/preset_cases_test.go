package records

// A frameworkCase is a framework's outbox table, a row as the framework writes it, and the record that its consumers
// expect. In all of them, {u} stands for a name that is unique to the test, and {n} for the row's number, 1 to 9.
type frameworkCase struct {
	name, preset    string
	keyField        string // OUTBOXD_COLUMN_AGGREGATE_ID, only for a table that has no key
	table           string
	postgres, mysql string // column definitions
	columns         string // of the insert
	row             []string
	mysqlRow        []string // if it differs; a value that starts with 0x is binary
	otherRow        []string // a row that is not an outgoing event

	topic, key, value string
	headers           map[string]string
	mysqlID           string // the id header, if it differs
}

const (
	caseUUID    = "0192f3a4-5b6c-7d8e-9fa0-b1c2d3e4f50{n}"
	caseUUIDHex = "0192f3a45b6c7d8e9fa0b1c2d3e4f50{n}"
	caseTime    = "2026-03-04 05:06:0{n}"
	caseBody    = `{"n": {n}, "orderId": 42}`
	nullHeader  = "<null>"

	watermillPostgres = `"offset" bigserial, uuid varchar(36) NOT NULL, created_at timestamp NOT NULL DEFAULT current_timestamp, payload json, metadata json,
		transaction_id xid8 NOT NULL DEFAULT pg_current_xact_id(), PRIMARY KEY (transaction_id, "offset")`
	watermillMySQL = `"offset" bigint AUTO_INCREMENT PRIMARY KEY, uuid varchar(36) NOT NULL, created_at timestamp NOT NULL DEFAULT current_timestamp, payload json, metadata json`
)

var frameworkCases = []frameworkCase{
	{
		name: "quarkus", preset: "quarkus", table: "outboxevent",
		postgres: `id uuid PRIMARY KEY, aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL, type varchar(255) NOT NULL, timestamp timestamptz NOT NULL, payload varchar(8000), tracingspancontext varchar(256)`,
		mysql:    `id binary(16) PRIMARY KEY, aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL, type varchar(255) NOT NULL, timestamp datetime(6) NOT NULL, payload varchar(8000), tracingspancontext varchar(256)`,
		columns:  `id, aggregatetype, aggregateid, type, timestamp, payload`,
		row:      []string{caseUUID, "order{u}", "42", "OrderCreated", caseTime, caseBody},
		mysqlRow: []string{"0x" + caseUUIDHex, "order{u}", "42", "OrderCreated", caseTime, caseBody},
		topic:    "outbox.event.order{u}", key: "42", value: caseBody,
		headers: map[string]string{"id": caseUUID, "eventType": "OrderCreated", "aggregateType": "order{u}"},
	},
	{
		name: "laravel", preset: "laravel", table: "outbox_messages",
		postgres: `id bigserial PRIMARY KEY, aggregate_type varchar(255) NOT NULL, aggregate_id bigint NOT NULL, event_type varchar(255) NOT NULL, payload json NOT NULL, created_at timestamp(0), updated_at timestamp(0)`,
		mysql:    `id bigint unsigned AUTO_INCREMENT PRIMARY KEY, aggregate_type varchar(255) NOT NULL, aggregate_id bigint unsigned NOT NULL, event_type varchar(255) NOT NULL, payload json NOT NULL, created_at timestamp NULL, updated_at timestamp NULL`,
		columns:  `aggregate_type, aggregate_id, event_type, payload`,
		row:      []string{`App\Models\Order{u}`, "42", `App\Events\OrderPlaced`, caseBody},
		topic:    "outbox.event.Order{u}", key: "42", value: caseBody,
		headers: map[string]string{"id": "{n}", "eventType": `App\Events\OrderPlaced`, "aggregateType": `App\Models\Order{u}`},
	},
	{
		name: "prisma", preset: "prisma", table: "OutboxEntry",
		postgres: `id text PRIMARY KEY, "aggregateType" text NOT NULL, "aggregateId" text NOT NULL, "eventType" text NOT NULL, payload jsonb NOT NULL, "createdAt" timestamp(3) NOT NULL`,
		mysql:    `id varchar(191) PRIMARY KEY, "aggregateType" varchar(191) NOT NULL, "aggregateId" varchar(191) NOT NULL, "eventType" varchar(191) NOT NULL, payload json NOT NULL, "createdAt" datetime(3) NOT NULL`,
		row:      []string{"cm3x{n}", "cart{u}", "42", "CartClosed", caseBody, caseTime},
		topic:    "outbox.event.cart{u}", key: "42", value: caseBody,
		headers: map[string]string{"id": "cm3x{n}", "eventType": "CartClosed", "aggregateType": "cart{u}"},
	},
	{
		name: "hibernate", preset: "hibernate", table: "outbox_event",
		postgres: `id uuid PRIMARY KEY, aggregate_type varchar(255), aggregate_id uuid, event_type varchar(255), payload text, created_at timestamptz`,
		mysql:    `id binary(16) PRIMARY KEY, aggregate_type varchar(255), aggregate_id binary(16), event_type varchar(255), payload longtext, created_at datetime(6)`,
		row:      []string{caseUUID, "bill{u}", "ffffffff-0000-4000-8000-000000000042", "BillSent", caseBody, caseTime},
		mysqlRow: []string{"0x" + caseUUIDHex, "bill{u}", "0xffffffff000040008000000000000042", "BillSent", caseBody, caseTime},
		topic:    "outbox.event.bill{u}", key: "ffffffff-0000-4000-8000-000000000042", value: caseBody,
		headers: map[string]string{"id": caseUUID, "eventType": "BillSent", "aggregateType": "bill{u}"},
	},
	{
		name: "eventuate", preset: "eventuate", table: "message",
		postgres: `id varchar(1000) PRIMARY KEY, destination text NOT NULL, headers text NOT NULL, payload text NOT NULL, published smallint DEFAULT 0, message_partition smallint, creation_time bigint`,
		mysql:    `id varchar(255) PRIMARY KEY, destination longtext NOT NULL, headers longtext NOT NULL, payload longtext NOT NULL, published smallint DEFAULT 0, message_partition smallint, creation_time bigint`,
		columns:  `id, destination, headers, payload, creation_time`,
		row:      []string{"0000019a-000{n}", "com.shop.Order{u}", `{"PARTITION_ID":"42","ID":"0000019a-000{n}"}`, `{"total":{n}}`, "177260000000{n}"},
		topic:    "com.shop.Order{u}", key: "42", value: `{"payload":"{\"total\":{n}}","headers":{"PARTITION_ID":"42","ID":"0000019a-000{n}"}}`,
		headers: map[string]string{"id": "0000019a-000{n}"},
	},
	{
		name: "cap", preset: "cap", table: "cap.published",
		postgres: `"Id" bigint PRIMARY KEY, "Version" varchar(20) NOT NULL, "Name" varchar(200) NOT NULL, "Content" text, "Retries" int NOT NULL, "Added" timestamp NOT NULL, "ExpiresAt" timestamp, "StatusName" varchar(50) NOT NULL`,
		mysql:    `"Id" bigint PRIMARY KEY, "Version" varchar(20), "Name" varchar(200) NOT NULL, "Content" longtext, "Retries" int, "Added" datetime NOT NULL, "ExpiresAt" datetime, "StatusName" varchar(40) NOT NULL`,
		columns:  `"Id", "Version", "Name", "Content", "Retries", "Added", "StatusName"`,
		row: []string{
			"186000000000000000{n}", "v1", "order.placed{u}",
			`{"Headers":{"cap-callback-name":null,"cap-kafka-key":"42","cap-msg-id":"186000000000000000{n}","cap-msg-name":"order.placed{u}","cap-msg-type":"Order"},"Value":{"Total":{n}}}`,
			"0", caseTime, "Scheduled",
		},
		topic: "order.placed{u}", key: "42", value: `{"Total":{n}}`,
		headers: map[string]string{"cap-callback-name": nullHeader, "cap-kafka-key": "42", "cap-msg-id": "186000000000000000{n}", "cap-msg-name": "order.placed{u}", "cap-msg-type": "Order"},
	},
	{
		name: "watermill", preset: "watermill", keyField: "metadata:$.order", table: "watermill_orders{u}", postgres: watermillPostgres, mysql: watermillMySQL,
		columns: `uuid, payload, metadata`,
		row:     []string{caseUUID, caseBody, `{"order":"42"}`},
		topic:   "orders{u}", key: "42", value: caseBody,
		headers: map[string]string{"_watermill_message_uuid": caseUUID, "order": "42"},
	},
	{
		name: "forwarder", preset: "watermill-forwarder", keyField: "payload:$.metadata.order", table: "watermill_forwarder_topic", postgres: watermillPostgres, mysql: watermillMySQL,
		columns: `uuid, payload, metadata`,
		row:     []string{"wrapper-{n}", `{"destination_topic":"forwarded{u}","uuid":"` + caseUUID + `","payload":"bm90IEpTT04=","metadata":{"order":"42"}}`, `{}`},
		topic:   "forwarded{u}", key: "42", value: "not JSON",
		headers: map[string]string{"_watermill_message_uuid": caseUUID, "order": "42"},
	},
	{
		name: "symfony", preset: "symfony", table: "messenger_messages",
		postgres: `id bigserial PRIMARY KEY, body text NOT NULL, headers text NOT NULL, queue_name varchar(190) NOT NULL, created_at timestamp(0) NOT NULL, available_at timestamp(0) NOT NULL, delivered_at timestamp(0)`,
		mysql:    `id bigint AUTO_INCREMENT PRIMARY KEY, body longtext NOT NULL, headers longtext NOT NULL, queue_name varchar(190) NOT NULL, created_at datetime NOT NULL, available_at datetime NOT NULL, delivered_at datetime`,
		columns:  `body, headers, queue_name, created_at, available_at`,
		row:      []string{`O:5:\"Order\":1:{s:1:\"n\";i:{n};}`, `[]`, "queue{u}", caseTime, caseTime},
		topic:    "queue{u}", key: "{n}", value: `O:5:\"Order\":1:{s:1:\"n\";i:{n};}`,
		headers: map[string]string{"id": "{n}"},
	},
	{
		name: "modulith", preset: "modulith", keyField: "payload:$.orderId", table: "event_publication",
		postgres: `id uuid PRIMARY KEY, listener_id text NOT NULL, event_type text NOT NULL, serialized_event text NOT NULL, publication_date timestamptz NOT NULL, completion_date timestamptz`,
		mysql:    `ID varchar(36) PRIMARY KEY, LISTENER_ID varchar(512) NOT NULL, EVENT_TYPE varchar(512) NOT NULL, SERIALIZED_EVENT varchar(4000) NOT NULL, PUBLICATION_DATE timestamp(6) NOT NULL, COMPLETION_DATE timestamp(6) NULL`,
		columns:  `id, listener_id, event_type, serialized_event, publication_date`,
		row:      []string{caseUUID, "org.springframework.modulith.events.support.DelegatingEventExternalizer.externalize(java.lang.Object)", "com.shop.order.Placed{u}", caseBody, caseTime},
		otherRow: []string{"aaaaaaaa-0000-4000-8000-00000000000{n}", "com.shop.stock.Stock.on(com.shop.order.Placed{u})", "com.shop.order.Placed{u}", caseBody, caseTime},
		topic:    "order.Placed{u}", key: "42", value: caseBody,
		headers: map[string]string{"id": caseUUID, "__TypeId__": "com.shop.order.Placed{u}"},
	},
	{
		name: "masstransit", preset: "masstransit", keyField: "$.orderId", table: "OutboxMessage",
		postgres: `"SequenceNumber" bigint GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, "EnqueueTime" timestamptz, "SentTime" timestamptz NOT NULL, "Headers" text, "Properties" text, "OutboxId" uuid,
			"MessageId" uuid NOT NULL, "ContentType" varchar(256) NOT NULL, "MessageType" text NOT NULL, "Body" text NOT NULL, "ConversationId" uuid, "CorrelationId" uuid, "InitiatorId" uuid, "DestinationAddress" varchar(256)`,
		mysql: `"SequenceNumber" bigint AUTO_INCREMENT PRIMARY KEY, "EnqueueTime" datetime(6), "SentTime" datetime(6) NOT NULL, "Headers" longtext, "Properties" longtext, "OutboxId" char(36),
			"MessageId" char(36) NOT NULL, "ContentType" varchar(256) NOT NULL, "MessageType" longtext NOT NULL, "Body" longtext NOT NULL, "ConversationId" char(36), "CorrelationId" char(36), "InitiatorId" char(36), "DestinationAddress" varchar(256)`,
		columns: `"SentTime", "MessageId", "ContentType", "MessageType", "ConversationId", "Body"`,
		row: []string{
			caseTime, caseUUID, "application/vnd.masstransit+json", "urn:message:Shop.Contracts:Placed{u};urn:message:Shop.Contracts:IEvent", "cccccccc-0000-4000-8000-000000000001",
			`{"messageId":"` + caseUUID + `","messageType":["urn:message:Shop.Contracts:Placed{u}"],"message":` + caseBody + `,"headers":{"tenant":"eu"},"host":{"processId":1}}`,
		},
		topic: "Shop.Contracts.Placed{u}", key: "42", value: caseBody,
		headers: map[string]string{"MessageId": caseUUID, "ConversationId": "cccccccc-0000-4000-8000-000000000001", "CorrelationId": nullHeader, "InitiatorId": nullHeader, "tenant": "eu"},
	},
	{
		name: "efcore", preset: "efcore", keyField: "payload:$.orderId", table: "OutboxMessages{u}",
		postgres: `"Id" uuid PRIMARY KEY, "Type" text NOT NULL, "Content" jsonb NOT NULL, "OccurredOnUtc" timestamptz NOT NULL, "ProcessedOnUtc" timestamptz, "Error" text`,
		mysql:    `"Id" char(36) PRIMARY KEY, "Type" longtext NOT NULL, "Content" longtext NOT NULL, "OccurredOnUtc" datetime(6) NOT NULL, "ProcessedOnUtc" datetime(6), "Error" longtext`,
		columns:  `"Id", "Type", "Content", "OccurredOnUtc"`,
		row:      []string{caseUUID, "Shop.OrderPlaced", caseBody, caseTime},
		topic:    "outbox.event.OutboxMessages{u}", key: "42", value: caseBody,
		headers: map[string]string{"id": caseUUID, "eventType": "Shop.OrderPlaced"},
	},
	{
		name: "rails", preset: "active-outbox", table: "outboxes",
		postgres: `id bigserial PRIMARY KEY, identifier uuid NOT NULL UNIQUE, event varchar NOT NULL, payload jsonb, aggregate varchar NOT NULL, aggregate_identifier bigint NOT NULL, created_at timestamp(6) NOT NULL, updated_at timestamp(6) NOT NULL`,
		mysql:    `id bigint AUTO_INCREMENT PRIMARY KEY, identifier varchar(255) NOT NULL UNIQUE, event varchar(255) NOT NULL, payload json, "aggregate" varchar(255) NOT NULL, aggregate_identifier bigint NOT NULL, created_at datetime(6) NOT NULL, updated_at datetime(6) NOT NULL`,
		columns:  `identifier, event, payload, "aggregate", aggregate_identifier, created_at, updated_at`,
		row:      []string{caseUUID, "USER_CREATED.ADMIN", `{"after": {"n": {n}}, "before": null}`, "Admin::User{u}", "42", caseTime, caseTime},
		mysqlRow: []string{caseUUID, "USER_CREATED.ADMIN", `"{\"after\": {\"n\": {n}}, \"before\": null}"`, "Admin::User{u}", "42", caseTime, caseTime},
		topic:    "outbox.event.User{u}", key: "42", value: `{"after": {"n": {n}}, "before": null}`,
		headers: map[string]string{"id": caseUUID, "eventType": "USER_CREATED.ADMIN", "aggregateType": "Admin::User{u}"},
	},
	{
		name: "django", preset: "django", keyField: "payload:$.orderId", table: "published",
		postgres: `id uuid PRIMARY KEY, version varchar(100), destination varchar(255) NOT NULL, body jsonb NOT NULL, added timestamptz NOT NULL, expires_at timestamptz NOT NULL, retry int NOT NULL, status int NOT NULL, headers jsonb NOT NULL`,
		mysql:    `id char(32) PRIMARY KEY, version varchar(100), destination varchar(255) NOT NULL, body json NOT NULL, added datetime(6) NOT NULL, expires_at datetime(6) NOT NULL, retry int unsigned NOT NULL, status int NOT NULL, headers json NOT NULL`,
		row:      []string{caseUUIDHex, "v1", "/topic/orders{u}.v1", caseBody, caseTime, caseTime, "0", "1", `{"dop-msg-id":"` + caseUUID + `","dop-msg-type":"Published"}`},
		mysqlID:  caseUUIDHex,
		topic:    "orders{u}.v1", key: "42", value: caseBody,
		headers: map[string]string{"id": caseUUID, "dop-msg-id": caseUUID, "dop-msg-type": "Published"},
	},
}
