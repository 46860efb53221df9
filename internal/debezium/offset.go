package debezium

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// Offset is Debezium's stored position: its last published event or the end of its snapshot.
type Offset struct {
	Snapshot  any    `json:"snapshot,omitempty"`
	Completed bool   `json:"snapshot_completed,omitempty"`
	LSN       uint64 `json:"lsn,omitempty"`
	LSNCommit uint64 `json:"lsn_commit,omitempty"`
	TxID      int64  `json:"txId,omitempty"`
	Message   string `json:"messageType,omitempty"` // of the record at LSN, such as BEGIN or INSERT
	Micros    int64  `json:"ts_usec,omitempty"`     // Postgres
	File      string `json:"file,omitempty"`
	Pos       uint64 `json:"pos,omitempty"`
	GTIDs     string `json:"gtids,omitempty"`
	Seconds   int64  `json:"ts_sec,omitempty"` // MySQL, MariaDB
}

// ParseOffset parses one JSON offset. It fails if the initial snapshot is incomplete.
func ParseOffset(text []byte) (o Offset, err error) {
	if err := json.Unmarshal(text, &o); err != nil {
		return o, fmt.Errorf("read the offset: %w", err)
	}
	if !o.snapshotDone() {
		return o, errors.New("the connector is still taking its initial snapshot: wait for it to finish")
	}
	return o, nil
}

// snapshotDone reports whether the connector has finished its initial snapshot, or never took one. The type of the
// field "snapshot" depends on Debezium's version.
func (o Offset) snapshotDone() bool {
	switch o.Snapshot {
	case nil, false, "false", "last":
		return true
	}
	return o.Completed
}

// Position returns the position to resume from, in the syntax of `outboxd checkpoint set`.
// It is always a transaction boundary, and depends on the kind of database:
//
//   - Postgres: "slot:LSN", which means the slot's confirmed position, provided that it is not past Debezium's LSN.
//   - MySQL with GTIDs: the set of transactions before Debezium's current one.
//   - Otherwise: the file and offset at which the transaction before Debezium's current one ends.
func (o Offset) Position(kind string) (string, error) {
	switch {
	case kind == "postgres" && o.LSN == 0:
		return "", errors.New("the offset has no lsn")
	case kind == "postgres":
		last := max(o.LSN, o.LSNCommit)
		// Postgres writes an LSN as its upper and lower 32 bits in hexadecimal.
		return fmt.Sprintf("%s:%X/%X", SlotPosition, last>>32, uint32(last)), nil
	case kind == "mysql" && o.GTIDs != "":
		return o.GTIDs, nil
	case o.File != "" && o.Pos > 0:
		return fmt.Sprintf("%s:%d", o.File, o.Pos), nil
	}
	return "", errors.New("the offset has neither gtids nor file and pos")
}

// DescribeDuplicates describes the events that will be published again when resuming from the offset. lag is the slot's
// lag, in bytes, relative to Debezium's last transaction.
func (o Offset) DescribeDuplicates(lag int64) string {
	at := time.Unix(o.Seconds, 0)
	if o.Micros > 0 {
		at = time.UnixMicro(o.Micros)
	}

	const kib, mib = 1 << 10, 1 << 20
	before := ""
	if lag > 0 {
		size := fmt.Sprintf("%d KiB", (lag+kib-1)/kib) // rounded up
		if lag >= 10*mib {
			size = fmt.Sprintf("%d MiB", lag/mib)
		}
		before = fmt.Sprintf("events in the %s of WAL since the slot was last confirmed (see the connector's lsn.flush.mode and flush.lsn.source); ", size)
	}
	return fmt.Sprintf("%sthe last transaction that Debezium saved, committed at %s; and, unless Debezium stopped cleanly, any events it published later", before, at.UTC().Format(time.RFC3339))
}

// PatchRequest returns the body for Kafka Connect's PATCH /connectors/NAME/offsets. prefix is the connector's
// topic.prefix.
func (o Offset) PatchRequest(prefix string) any {
	return map[string]any{
		"offsets": []any{
			map[string]any{"partition": map[string]string{"server": prefix}, "offset": o},
		},
	}
}

// SlotPosition is the position keyword for a Postgres slot's confirmed LSN.
// A ":LSN" suffix sets an upper bound.
const SlotPosition = "slot"

// IsOffsetKey reports whether key is the offset key for a connector and topic.prefix, such as
// ["orders",{"server":"shop"}]. An empty name matches any connector.
func IsOffsetKey(key []byte, name, prefix string) bool {
	var parts []json.RawMessage
	if err := json.Unmarshal(key, &parts); err != nil || len(parts) != 2 {
		return false
	}

	var connector string
	if err := json.Unmarshal(parts[0], &connector); err != nil {
		return false
	}
	var partition struct{ Server string }
	if err := json.Unmarshal(parts[1], &partition); err != nil {
		return false
	}
	return (name == "" || connector == name) && partition.Server == prefix
}

// FileOffset returns the offset for a connector and topic.prefix, or nil, from Debezium Server's offsets file, which is
// a serialized java.util.HashMap of byte arrays.
//
// The file has the description of the class, a block with the map's capacity and size (4 bytes each, big-endian),
// and then the key and the value of each entry.
func FileOffset(file []byte, name, prefix string) (offset []byte, err error) {
	const (
		hashMap = "\xac\xed\x00\x05sr\x00\x11java.util.HashMap"
		entries = "w\x08" // an 8-byte data block follows: capacity and size
	)
	_, rest, ok := bytes.Cut(file, []byte(entries))
	if !ok || len(rest) < 8 || !bytes.HasPrefix(file, []byte(hashMap)) {
		return nil, errors.New("not a Kafka Connect FileOffsetBackingStore file")
	}
	size := binary.BigEndian.Uint32(rest[4:])
	rest = rest[8:]

	for range size {
		var key, value []byte
		key, rest, ok = javaBytes(rest)
		if ok {
			value, rest, ok = javaBytes(rest)
		}
		if !ok {
			return nil, errors.New("the file is truncated or in an unsupported format")
		}
		if IsOffsetKey(key, name, prefix) && value != nil {
			return value, nil
		}
	}
	return nil, nil
}

// javaBytes consumes a serialized byte[] or null. An array is its class, a 4-byte length and the bytes. The first
// array of a file describes the class in full; later ones refer to that description.
func javaBytes(b []byte) (array, rest []byte, ok bool) {
	const (
		null      = "p"                                                       // TC_NULL
		described = "ur\x00\x02[B\xac\xf3\x17\xf8\x06\x08T\xe0\x02\x00\x00xp" // TC_ARRAY, TC_CLASSDESC of byte[]
		again     = "uq"                                                      // TC_ARRAY, TC_REFERENCE
	)
	rest, ok = bytes.CutPrefix(b, []byte(null))
	if ok {
		return nil, rest, true
	}

	rest, ok = bytes.CutPrefix(b, []byte(described))
	if !ok {
		rest, ok = bytes.CutPrefix(b, []byte(again))
		if !ok || len(rest) < 4 {
			return nil, nil, false
		}
		rest = rest[4:] // the handle of the description
	}

	if len(rest) < 4 {
		return nil, nil, false
	}
	n := uint64(binary.BigEndian.Uint32(rest))
	rest = rest[4:]
	if uint64(len(rest)) < n {
		return nil, nil, false
	}
	return rest[:n], rest[n:], true
}
