package compare

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"math"
	"os"
	"path/filepath"
)

const (
	parts      = 256
	partBuffer = 16 << 10
	shardBytes = 1 << 20
)

// A spill is a set of temporary files that partitions entries by the hash of a key.
type spill struct {
	path      string // file name without the numeric suffix
	seed      maphash.Seed
	files     [parts]*os.File // created on first use
	bufs      [parts]*bufio.Writer
	sizes     [parts]int
	shardSize int // bytes of a file that are processed at a time
	sortLimit int // how many entries are sorted in memory
}

func newSpill(dir, name string) *spill {
	return &spill{path: filepath.Join(dir, name), seed: maphash.MakeSeed(), shardSize: shardBytes, sortLimit: maxSortEntries}
}

func (s *spill) buffer(n uint64) (*bufio.Writer, error) {
	if s.bufs[n] == nil {
		f, err := os.OpenFile(fmt.Sprintf("%s.%03d", s.path, n), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return nil, fmt.Errorf("create a temporary file: %w", err)
		}
		_ = os.Remove(f.Name()) // so that a killed process leaves nothing behind; otherwise close removes it
		s.files[n], s.bufs[n] = f, bufio.NewWriterSize(f, partBuffer)
	}
	return s.bufs[n], nil
}

func (s *spill) close() {
	for _, f := range s.files {
		if f != nil {
			_ = f.Close()
			_ = os.Remove(f.Name())
		}
	}
}

// add appends entry to the file for key.
func (s *spill) add(key, entry []byte) error {
	hash := maphash.Bytes(s.seed, key)
	b, err := s.buffer(hash % parts)
	if err != nil {
		return err
	}
	_ = b.WriteByte(byte(hash / parts)) // selects the shard; writeEntry reports an error
	size, err := writeEntry(b, entry)
	s.sizes[hash%parts] += size
	return err
}

func writeEntry(w *bufio.Writer, entry []byte) (size int, err error) {
	head := binary.AppendUvarint(w.AvailableBuffer(), uint64(len(entry)))
	if _, err = w.Write(head); err == nil {
		_, err = w.Write(entry)
	}
	if err != nil {
		return 0, fmt.Errorf("write a temporary file: %w", err)
	}
	return len(head) + len(entry), nil
}

// readEntry returns the next entry, or io.EOF after the last.
func readEntry(r *bufio.Reader) ([]byte, error) {
	size, err := binary.ReadUvarint(r)
	if errors.Is(err, io.EOF) {
		return nil, io.EOF
	}
	entry := make([]byte, size)
	if err == nil {
		_, err = io.ReadFull(r, entry)
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return nil, fmt.Errorf("read a temporary file: %w", err)
	}
	return entry, nil
}

// entries calls visit for each entry of a shard, in the order they were added. visit may retain the entry.
type entries func(visit func(entry []byte) error) error

// eachShard calls process for each shard, which holds all the entries of some keys. A large file has several shards,
// so that memory does not grow with the number of keys.
func (s *spill) eachShard(process func(entries) error) error {
	for n := range parts {
		shards := min(1+s.sizes[n]/s.shardSize, 256)
		for i := range shards {
			err := process(func(visit func([]byte) error) error {
				return s.read(n, func(hash byte) bool { return int(hash)%shards == i }, visit)
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// each calls visit for every entry of file n. visit may retain the entry.
func (s *spill) each(n int, visit func(entry []byte) error) error {
	return s.read(n, func(byte) bool { return true }, visit)
}

func (s *spill) read(n int, selected func(hash byte) bool, visit func(entry []byte) error) error {
	if s.bufs[n] == nil {
		return nil
	}
	if err := s.bufs[n].Flush(); err != nil {
		return fmt.Errorf("write a temporary file: %w", err)
	}
	r := bufio.NewReaderSize(io.NewSectionReader(s.files[n], 0, math.MaxInt64), 64<<10)
	for {
		hash, err := r.ReadByte()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("read a temporary file: %w", err)
		case selected(hash):
			var entry []byte
			if entry, err = readEntry(r); err == nil {
				err = visit(entry)
			}
		default:
			err = skipEntry(r)
		}
		if err != nil {
			return err
		}
	}
}

func skipEntry(r *bufio.Reader) error {
	size, err := binary.ReadUvarint(r)
	if err == nil {
		_, err = r.Discard(int(size))
	}
	if err != nil {
		return fmt.Errorf("read a temporary file: %w", err)
	}
	return nil
}

// entry encodes and decodes the fields of one spilled entry.
type entry struct{ b []byte }

func (e *entry) int(v int64)    { e.b = binary.AppendVarint(e.b, v) }
func (e *entry) bytes(v []byte) { e.b = append(binary.AppendUvarint(e.b, uint64(len(v))), v...) }
func (e *entry) string(v string) {
	e.b = append(binary.AppendUvarint(e.b, uint64(len(v))), v...)
}

func (e *entry) bool(v bool) {
	if v {
		e.int(1)
	} else {
		e.int(0)
	}
}

func (e *entry) readInt() int64 {
	v, n := binary.Varint(e.b)
	e.b = e.b[max(n, 0):]
	return v
}

func (e *entry) readBytes() []byte {
	size, n := binary.Uvarint(e.b)
	e.b = e.b[max(n, 0):]
	v := e.b[:min(size, uint64(len(e.b)))]
	e.b = e.b[len(v):]
	return v
}
