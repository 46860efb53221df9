// Package spill keeps data that may not fit in memory in temporary files.
//
// A [File] is unlinked as soon as it is created, so a process that is killed leaves no data behind. A [Set] partitions
// entries by key, so that they can be joined or sorted a part at a time. Neither is safe for concurrent use.
package spill

import (
	"bytes"
	"cmp"
	"io"
	"os"
)

// BytesPerRow is about how much a comparison writes to its temporary files for a row with a UUID, and its record. An
// integer id takes two thirds of that.
const BytesPerRow = 300

// Memory takes the place of a directory, and keeps all contents in memory, so the caller must bound them. No directory
// can have this name.
const Memory = "\x00"

// NewDir creates a directory in parent, or in the system's temporary directory if parent is empty.
// The caller removes it.
func NewDir(parent, prefix string) (string, error) {
	if parent == Memory {
		return Memory, nil
	}
	dir, err := os.MkdirTemp(parent, prefix)
	if err != nil {
		return "", fileError{"create a temporary directory", err}
	}
	return dir, nil
}

// File is a temporary file. It is created only once its contents exceed the buffer, because a small comparison would
// otherwise spend most of its time on creating files. The caller must close it.
type File struct {
	Dir        string // empty for the system's temporary directory
	Prefix     string // of the file's name
	BufferSize int    // 0 selects defaultBuffer
	// Confidential makes Append fail if the file cannot be unlinked. Otherwise Close removes such a file.
	Confidential bool

	file   *os.File
	linked bool   // the file still has its name, because unlinking it failed
	buffer []byte // what the file lacks
	size   int64
}

const defaultBuffer = 4096

// Size returns the number of bytes that were appended.
func (f *File) Size() int64 { return f.size }

// Append adds p at the end. It is buffered, so a later call may be the one to report its failure.
func (f *File) Append(p []byte) error {
	f.size += int64(len(p))
	if limit := cmp.Or(f.BufferSize, defaultBuffer); len(f.buffer)+len(p) > limit && f.Dir != Memory {
		if err := f.write(); err != nil {
			return err
		}
	}
	f.buffer = append(f.buffer, p...)
	return nil
}

// write empties the buffer.
func (f *File) write() error {
	if err := f.create(); err != nil {
		return fileError{"create a temporary file", err}
	}
	_, err := f.file.Write(f.buffer)
	f.buffer = f.buffer[:0]
	return writeError(err)
}

// create creates the file unless it exists.
func (f *File) create() error {
	if f.file != nil {
		return nil
	}
	file, err := os.CreateTemp(f.Dir, f.Prefix)
	if err != nil {
		return err
	}
	err = os.Remove(file.Name())
	if err != nil && f.Confidential {
		_ = file.Close()
		return err
	}
	f.file = file
	f.linked = err != nil
	return nil
}

// Flush writes what is buffered and frees the buffer, unless that has all the contents. The methods that read call it
// themselves.
func (f *File) Flush() error {
	if f.file == nil || f.buffer == nil {
		return nil
	}
	err := f.write()
	f.buffer = nil
	return err
}

// contents returns a reader of all that was appended so far.
func (f *File) contents() (io.ReaderAt, error) {
	if f.file == nil {
		return bytes.NewReader(f.buffer), nil
	}
	return f.file, f.Flush()
}

// Overwrite replaces the contents with data of the same size.
func (f *File) Overwrite(data []byte) error {
	if err := f.Flush(); err != nil || f.file == nil {
		copy(f.buffer, data)
		return err
	}
	_, err := f.file.WriteAt(data, 0)
	return writeError(err)
}

// Fill reads exactly len(p) bytes at offset.
func (f *File) Fill(p []byte, offset int64) error {
	contents, err := f.contents()
	if err != nil {
		return err
	}
	if _, err := contents.ReadAt(p, offset); err != nil {
		return readError(err)
	}
	return nil
}

// Section returns an unbuffered reader of the bytes between two offsets. Several can be in use at once, until the next
// Append.
func (f *File) Section(from, to int64) (io.Reader, error) {
	contents, err := f.contents()
	return io.NewSectionReader(contents, from, to-from), err
}

// Close discards the file, if it was created.
func (f *File) Close() {
	f.buffer = nil
	if f.file == nil {
		return
	}
	_ = f.file.Close()
	if f.linked {
		_ = os.Remove(f.file.Name())
	}
}

func readError(err error) error { return fileError{"read a temporary file", err} }

// writeError returns nil if err is nil.
func writeError(err error) error {
	if err == nil {
		return nil
	}
	return fileError{"write a temporary file", err}
}
