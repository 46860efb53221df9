package replay

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/sink"
)

// spoolMemory is how much of a spool is kept in memory. A smaller replay needs no file.
const spoolMemory = 4 << 20

// spool holds the messages that were selected until they are sent, in memory or in a temporary file. It does not
// keep their timestamps. All calls of add precede the first call of next.
//
// A message is encoded as:
//
//   - its partition, or -1 if the producer chooses it
//   - its number of headers
//   - the fields topic, table, id, key and value
//   - a name field and a value field for each header
//
// Numbers are varints. A field is a length followed by that many bytes.
type spool struct {
	file   spill.File
	tail   []byte // the messages after those in the file
	count  int    // of all messages
	reader *bufio.Reader
	err    error // the first error of reader; later reads return zero values
}

func newSpool(dir string) spool {
	return spool{file: spill.File{Dir: dir, Prefix: "outboxd-replay-", Confidential: true}}
}

func (s *spool) add(m *sink.Message) error {
	partition := int64(-1)
	if m.Pinned {
		partition = int64(m.Partition)
	}
	s.count++
	s.tail = binary.AppendVarint(s.tail, partition)
	s.tail = binary.AppendVarint(s.tail, int64(len(m.Headers)))
	s.put([]byte(m.Topic), []byte(m.Table), m.ID, m.Key, m.Value)
	for _, h := range m.Headers {
		s.put([]byte(h.Name), h.Value)
	}
	if len(s.tail) < spoolMemory {
		return nil
	}
	size := s.file.Size() + int64(len(s.tail))
	if err := s.flush(); err != nil {
		return fault.New(fault.CodeConfig, fault.ExitConfig, err, "cannot write the selected events to a temporary file in "+spill.Dir(s.file.Dir),
			fault.Detail("It needs about %d bytes for each selected event. The first %d took %d MB.", size/int64(s.count), s.count, size/1e6),
			nothingSent, spill.Fix(s.file.Dir), fault.Do("Or select fewer events."))
	}
	return nil
}

// put appends each field after its length, which is -1 for nil.
func (s *spool) put(fields ...[]byte) {
	for _, f := range fields {
		length := int64(len(f))
		if f == nil {
			length = -1
		}
		s.tail = append(binary.AppendVarint(s.tail, length), f...)
	}
}

func (s *spool) flush() error {
	if err := s.file.Append(s.tail); err != nil {
		return err
	}
	s.tail = s.tail[:0]
	return s.file.Flush() // a full disk must be noticed before anything is sent
}

// next returns the oldest message that it has not returned yet, or io.EOF.
func (s *spool) next() (m sink.Message, _ error) {
	if s.reader == nil {
		spilled, err := s.file.Section(0, s.file.Size())
		if err != nil {
			return sink.Message{}, err
		}
		s.reader = bufio.NewReaderSize(io.MultiReader(spilled, bytes.NewReader(s.tail)), 64<<10)
	}
	if partition := s.readNumber(); partition >= 0 {
		m.Pinned = true
		m.Partition = int32(partition)
	}
	m.Headers = make([]sink.Header, s.readNumber())
	m.Topic = string(s.readField())
	m.Table = string(s.readField())
	m.ID = s.readField()
	m.Key = s.readField()
	m.Value = s.readField()
	for i := range m.Headers {
		m.Headers[i] = sink.Header{Name: string(s.readField()), Value: s.readField()}
	}
	return m, s.err
}

func (s *spool) readNumber() (n int64) {
	if s.err == nil {
		n, s.err = binary.ReadVarint(s.reader)
	}
	return n
}

func (s *spool) readField() []byte {
	length := s.readNumber()
	if length < 0 || s.err != nil {
		return nil
	}
	b := make([]byte, length)
	_, s.err = io.ReadFull(s.reader, b)
	return b
}

func (s *spool) close() { s.file.Close() }
