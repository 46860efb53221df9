package spill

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

// Files is the number of files in a Set.
const Files = 256

const (
	partBuffer = 16 << 10
	shardBytes = 1 << 20
)

// A Set is a set of temporary files that partitions entries by the hash of a key.
type Set struct {
	path      string // file name without the numeric suffix
	seed      maphash.Seed
	files     [Files]*os.File // created on first use
	bufs      [Files]*bufio.Writer
	sizes     [Files]int
	ShardSize int // bytes of a file that are processed at a time
	SortLimit int // how many entries are sorted in memory
}

// NewSet returns an empty Set whose files are created in dir. The caller must close it.
func NewSet(dir, name string) *Set {
	return &Set{path: filepath.Join(dir, name), seed: maphash.MakeSeed(), ShardSize: shardBytes, SortLimit: maxSortEntries}
}

func (s *Set) buffer(n uint64) (*bufio.Writer, error) {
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

// Close removes the files.
func (s *Set) Close() {
	for _, f := range s.files {
		if f != nil {
			_ = f.Close()
			_ = os.Remove(f.Name())
		}
	}
}

// Add appends entry to the file for key.
func (s *Set) Add(key, entry []byte) error {
	hash := maphash.Bytes(s.seed, key)
	b, err := s.buffer(hash % Files)
	if err != nil {
		return err
	}
	_ = b.WriteByte(byte(hash / Files)) // selects the shard; writeEntry reports an error
	size, err := writeEntry(b, entry)
	s.sizes[hash%Files] += size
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

// Entries calls visit for each entry of a shard, in the order they were added. visit may retain the entry.
type Entries func(visit func(entry []byte) error) error

// EachShard calls process for each shard, which holds all the entries of some keys. A large file has several shards,
// so that memory does not grow with the number of keys.
func (s *Set) EachShard(process func(Entries) error) error {
	for n := range Files {
		shards := min(1+s.sizes[n]/s.ShardSize, 256)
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

// Each calls visit for every entry of file n. visit may retain the entry.
func (s *Set) Each(n int, visit func(entry []byte) error) error {
	return s.read(n, func(byte) bool { return true }, visit)
}

func (s *Set) read(n int, selected func(hash byte) bool, visit func(entry []byte) error) error {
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
