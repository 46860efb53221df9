// Package spill keeps data that may not fit in memory in temporary files.
//
// A [File] is unlinked as soon as it is created, so a process that is killed leaves no data behind. A [Set] partitions
// entries by key, so that they can be joined or sorted a part at a time. Neither is safe for concurrent use.
package spill

import (
	"bufio"
	"io"
	"os"
)

// NewDir creates a directory in parent, or in the system's temporary directory if parent is empty.
// The caller removes it.
func NewDir(parent, prefix string) (string, error) {
	dir, err := os.MkdirTemp(parent, prefix)
	if err != nil {
		return "", fileError{"create a temporary directory", err}
	}
	return dir, nil
}

// File is a temporary file that is created by the first Append. The caller must close it.
type File struct {
	Dir        string // empty for the system's temporary directory
	Prefix     string // of the file's name
	BufferSize int    // for writing; 0 selects bufio's default
	// Confidential makes Append fail if the file cannot be unlinked. Otherwise Close removes such a file.
	Confidential bool

	file   *os.File
	linked bool          // the file still has its name, because unlinking it failed
	writer *bufio.Writer // nil while everything is flushed
	size   int64
}

// Size returns the number of bytes that were appended.
func (f *File) Size() int64 { return f.size }

// Append adds p at the end. It is buffered, so a later call may be the one to report its failure.
func (f *File) Append(p []byte) error {
	if f.writer == nil {
		if err := f.create(); err != nil {
			return fileError{"create a temporary file", err}
		}
		f.writer = bufio.NewWriterSize(f.file, f.BufferSize)
	}
	n, err := f.writer.Write(p)
	f.size += int64(n)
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

// Flush writes what is buffered, and frees the buffer. The methods that read call it themselves.
func (f *File) Flush() error {
	if f.writer == nil {
		return nil
	}
	if err := f.writer.Flush(); err != nil {
		return writeError(err)
	}
	f.writer = nil
	return nil
}

// Overwrite replaces the contents with data of the same size.
func (f *File) Overwrite(data []byte) error {
	if err := f.Flush(); err != nil {
		return err
	}
	_, err := f.file.WriteAt(data, 0)
	return writeError(err)
}

// Fill reads exactly len(p) bytes at offset.
func (f *File) Fill(p []byte, offset int64) error {
	if err := f.Flush(); err != nil {
		return err
	}
	if _, err := f.file.ReadAt(p, offset); err != nil {
		return readError(err)
	}
	return nil
}

// Section returns an unbuffered reader of the bytes between two offsets. Several can be in use at once.
func (f *File) Section(from, to int64) (io.Reader, error) {
	if err := f.Flush(); err != nil {
		return nil, err
	}
	return io.NewSectionReader(f.file, from, to-from), nil
}

// Close discards the file, if it was created.
func (f *File) Close() {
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
