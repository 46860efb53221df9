package kafkaconn

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"testing"
)

const fetchAPI = 1

// encode returns the big-endian encoding of fixed-size values and byte slices.
func encode(values ...any) []byte {
	var b bytes.Buffer
	for _, v := range values {
		if err := binary.Write(&b, binary.BigEndian, v); err != nil {
			panic(err)
		}
	}
	return b.Bytes()
}

// rawBatch encodes a batch that spans the offsets first to last, with one record or none.
func rawBatch(first, last int64, attributes int16, hasRecord bool) []byte {
	records := encode(int32(0))
	if hasRecord {
		records = encode(int32(1), []byte{12, 0, 0, 0, 1, 1, 0}) // null key and value, no headers
	}
	body := encode(attributes, int32(last-first), int64(1), int64(1), int64(7), int16(0), int32(0), records)
	return encode(first, int32(len(body)+9), int32(0), int8(2), crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)), body)
}

// rawFetchResponse encodes the response for partition 0 of topic "t", with one aborted transaction.
func rawFetchResponse(version int16, batches []byte) []byte {
	b := encode(int32(0))
	if version >= 7 {
		b = encode(b, int16(0), int32(0))
	}
	b = encode(b, int32(1), appendString(nil, "t"), int32(1), int32(0), int16(0), int64(1000), int64(1000))
	if version >= 5 {
		b = encode(b, int64(0))
	}
	b = encode(b, int32(1), int64(9), int64(500))
	if version >= 11 {
		b = encode(b, int32(-1))
	}
	return encode(b, int32(len(batches)), batches)
}

// serveFetch starts a broker that supports Fetch up to version and always returns the given bytes.
// sarama's mock broker cannot send truncated batches.
func serveFetch(t *testing.T, version int16, batches []byte) string {
	l := listen(t)
	go func() {
		c, err := l.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		for {
			var size int32
			if binary.Read(c, binary.BigEndian, &size) != nil {
				return
			}
			request := make([]byte, size)
			if _, err := io.ReadFull(c, request); err != nil {
				return
			}
			// ApiVersions, version 3 or later.
			body := encode(int16(0), int8(2), int16(fetchAPI), int16(0), version, int8(0), int32(0), int8(0))
			if binary.BigEndian.Uint16(request) == fetchAPI {
				body = rawFetchResponse(version, batches)
			}
			_, _ = c.Write(encode(int32(4+len(body)), request[4:8], body))
		}
	}()
	return l.Addr().String()
}

func TestFetchAdvancesOnlyPastBatchesItReceived(t *testing.T) {
	t.Parallel()
	const offset, control = 10, 0x30
	empty := func(first, last int64) []byte { return rawBatch(first, last, 0, false) }
	full := func(first, last int64) []byte { return rawBatch(first, last, 0, true) }
	for _, c := range []struct {
		name      string
		response  [][]byte
		batches   int
		next      int64
		truncated bool
	}{
		{"no batch", nil, 0, offset, false},
		{"records", [][]byte{full(10, 10), full(20, 21)}, 2, 22, false},
		{"empty batch that starts before the offset", [][]byte{empty(5, 14)}, 0, 15, false},
		{"empty batches with a gap", [][]byte{empty(20, 25), empty(40, 44)}, 0, 45, false},
		{"empty batch, then records", [][]byte{empty(20, 25), full(40, 44)}, 1, 45, false},
		{"control batch", [][]byte{rawBatch(12, 12, control, true)}, 1, 13, false},
		{"empty control batch", [][]byte{rawBatch(12, 12, control, false)}, 0, 13, false},
		{"truncated records", [][]byte{full(10, 19)[:63]}, 0, offset, true},
		{"truncated header", [][]byte{full(10, 19)[:30]}, 0, offset, true},
		{"empty batch, then truncated records", [][]byte{empty(20, 25), full(30, 39)[:63]}, 0, 30, true},
		{"empty batch, then a truncated header", [][]byte{empty(20, 25), full(30, 39)[:30]}, 0, 26, true},
	} {
		for _, version := range []int16{4, 5, 7, 10, 11} {
			t.Run(fmt.Sprintf("%s, version %d", c.name, version), func(t *testing.T) {
				t.Parallel()
				f, err := NewFetcher(Cluster{}.SaramaConfig(t.Context()), serveFetch(t, version, slices.Concat(c.response...)))
				if err != nil {
					t.Fatal(err)
				}
				defer f.Close()
				for range 2 { // the second response must replace the first in the recorder
					got, err := f.Fetch(FetchRequest{Topic: "t", Offset: offset, MaxBytes: 1})
					if err != nil || len(got.Batches) != c.batches || got.Next != c.next || got.Truncated != c.truncated {
						t.Fatalf("got %+v, %v; want %d batches, next %d, truncated %t", got, err, c.batches, c.next, c.truncated)
					}
				}
			})
		}
	}
}

func TestSkipEmptyBatchesRejectsMalformedResponse(t *testing.T) {
	t.Parallel()
	response := encode(int32(0), int32(0), rawFetchResponse(11, rawBatch(20, 25, 0, false)))
	for n := range response {
		if next, err := skipEmptyBatches(response[:n], 11, 10); err == nil {
			t.Errorf("first %d bytes: next = %d, want an error", n, next)
		}
	}
}
