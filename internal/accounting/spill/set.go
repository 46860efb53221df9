package spill

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"io"
)

// Files is the number of files in a Set.
const Files = 256

const (
	fileBuffer = 16 << 10 // for each file that is written, and for each run that is merged
	shardBytes = 1 << 20  // the default of Set.ShardSize
	maxShards  = 256      // of one file, because one byte selects the shard
)

// A Set is a set of temporary files that partitions entries by the hash of a key.
//
// The lowest byte of the hash selects the file. The next one is stored with the entry, and divides a large file into
// shards. In a file, each entry is that byte, its length as a uvarint, and its contents.
type Set struct {
	ShardSize int64 // bytes of a file that are processed at a time
	SortLimit int   // how many entries are sorted in memory

	dir   string
	seed  maphash.Seed
	files [Files]File
	count [Files]int64                    // of each file's entries
	head  [1 + binary.MaxVarintLen64]byte // scratch space for what precedes an entry
}

// NewSet returns an empty Set whose files are created in dir. The caller must close it.
func NewSet(dir, name string) *Set {
	s := &Set{ShardSize: shardBytes, SortLimit: maxSortEntries, dir: dir, seed: maphash.MakeSeed()}
	for n := range s.files {
		s.files[n] = File{Dir: dir, Prefix: name, BufferSize: fileBuffer}
	}
	return s
}

// Close removes the files.
func (s *Set) Close() {
	for n := range s.files {
		s.files[n].Close()
	}
}

// Add appends entry to the file for key.
func (s *Set) Add(key, entry []byte) error {
	hash := maphash.Bytes(s.seed, key)
	s.head[0] = byte(hash / Files) // the second byte of the hash
	s.count[hash%Files]++
	return writeEntry(&s.files[hash%Files], s.head[:1], entry)
}

// writeEntry appends head, the length of entry, and entry. It uses the spare capacity of head.
func writeEntry(f *File, head, entry []byte) error {
	if err := f.Append(binary.AppendUvarint(head, uint64(len(entry)))); err != nil {
		return err
	}
	return f.Append(entry)
}

// readEntry returns the next entry, or io.EOF after the last.
func readEntry(r *bufio.Reader) ([]byte, error) {
	size, err := binary.ReadUvarint(r)
	if errors.Is(err, io.EOF) {
		return nil, io.EOF
	}
	if err != nil {
		return nil, readError(err)
	}

	entry := make([]byte, size)
	_, err = io.ReadFull(r, entry)
	if errors.Is(err, io.EOF) { // the caller must not take this for the regular end
		return nil, readError(io.ErrUnexpectedEOF)
	}
	if err != nil {
		return nil, readError(err)
	}
	return entry, nil
}

// Entries calls visit for each entry of a shard, in the order they were added. visit may retain the entry.
// It may be called repeatedly, and reads the file each time.
type Entries func(visit func(entry []byte) error) error

// EachShard calls process for each shard, which holds all the entries of some keys. A large file has several shards,
// so that memory does not grow with the number of keys.
func (s *Set) EachShard(progress Progress, process func(Entries) error) error {
	return s.EachFile(progress, func(n int) error {
		shards := min(1+s.files[n].Size()/s.ShardSize, maxShards)
		for shard := range shards {
			inShard := func(hash byte) bool { return int64(hash)%shards == shard }
			entries := func(visit func([]byte) error) error { return s.read(n, inShard, visit) }
			if err := process(entries); err != nil {
				return err
			}
		}
		return nil
	})
}

// A Progress receives the number of entries that have been processed, and that of all. It may be nil.
type Progress func(done, total int64)

// EachFile calls process with the number of each file.
func (s *Set) EachFile(progress Progress, process func(n int) error) error {
	var done, total int64
	for _, count := range s.count {
		total += count
	}
	for n, count := range s.count {
		if err := process(n); err != nil {
			return err
		}
		if done += count; progress != nil && count > 0 {
			progress(done, total)
		}
	}
	return nil
}

// Each calls visit for every entry of file n. visit may retain the entry.
func (s *Set) Each(n int, visit func(entry []byte) error) error {
	return s.read(n, func(byte) bool { return true }, visit)
}

// read calls visit for the entries of file n whose stored hash byte is selected.
func (s *Set) read(n int, selected func(hash byte) bool, visit func(entry []byte) error) error {
	f := &s.files[n]
	if f.Size() == 0 {
		return nil
	}
	if f.Dir == Memory {
		return readBuffer(f.buffer, selected, visit)
	}
	contents, err := f.Section(0, f.Size())
	if err != nil {
		return err
	}
	r := bufio.NewReaderSize(contents, int(min(f.Size(), 64<<10)))
	for {
		hash, err := r.ReadByte()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return readError(err)
		}
		if !selected(hash) {
			if err := skipEntry(r); err != nil {
				return err
			}
			continue
		}

		entry, err := readEntry(r)
		if err != nil {
			return err
		}
		if err := visit(entry); err != nil {
			return err
		}
	}
}

// readBuffer is read for a file in Memory, whose entries never move and so need no copy.
func readBuffer(rest []byte, selected func(hash byte) bool, visit func(entry []byte) error) error {
	for len(rest) > 0 {
		size, n := binary.Uvarint(rest[1:])
		start, end := 1+n, 1+n+int(size)
		if selected(rest[0]) {
			if err := visit(rest[start:end:end]); err != nil {
				return err
			}
		}
		rest = rest[end:]
	}
	return nil
}

func skipEntry(r *bufio.Reader) error {
	size, err := binary.ReadUvarint(r)
	if err != nil {
		return readError(err)
	}
	if _, err := r.Discard(int(size)); err != nil {
		return readError(err)
	}
	return nil
}
