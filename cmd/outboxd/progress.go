package main

import (
	"fmt"
	"io"
	"strings"
	"time"
)

// progress shows how far a long reading is: one line that is written over on a
// terminal, else a line now and then.
type progress struct {
	w        io.Writer
	terminal bool
	every    time.Duration // without a terminal
	at       time.Time
	drawn    bool
}

func (b *progress) show(what string, done, of int64) {
	every := b.every
	if b.terminal {
		every = 100 * time.Millisecond
	}
	now := time.Now()
	if b.at.IsZero() {
		b.at = now
	}
	if now.Sub(b.at) < every {
		return
	}
	b.at = now
	if !b.terminal {
		if of > 0 {
			_, _ = fmt.Fprintf(b.w, "%s: %d of %d\n", what, done, of)
		} else {
			_, _ = fmt.Fprintf(b.w, "%s: %d\n", what, done)
		}
		return
	}
	b.drawn = true
	if of <= 0 {
		_, _ = fmt.Fprintf(b.w, "\r\x1b[K%-22s %d", what, done)
		return
	}
	const width = 30
	full := int(min(done, of) * width / of)
	_, _ = fmt.Fprintf(b.w, "\r\x1b[K%-22s [%s%s] %d%%  %d of %d", what, strings.Repeat("#", full), strings.Repeat(".", width-full), min(done, of)*100/of, done, of)
}

func (b *progress) end() {
	if b.drawn {
		_, _ = fmt.Fprint(b.w, "\r\x1b[K")
	}
}
