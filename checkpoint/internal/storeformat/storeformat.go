// Package storeformat has the parts of a checkpoint's stored format that the file store and the topic store share.
// Earlier releases verify what it produces, so its output must not change.
package storeformat

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/outboxd/outboxd/checkpoint"
)

// Done is the stored form of checkpoint.Done, which identifies the delivered rows of a partly delivered transaction.
type Done struct {
	Tx   string `json:"tx"`
	Rows uint32 `json:"rows"`
	ID   string `json:"id"`
}

// Time returns the stored form of a time: RFC 3339, in UTC.
func Time(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// IsValidUTF8 reports whether c.Name, c.Position and c.Ledger are valid UTF-8. JSON would alter them otherwise.
func IsValidUTF8(c checkpoint.Checkpoint) bool {
	for _, text := range []string{c.Name, string(c.Position), c.Ledger} {
		if !utf8.ValidString(text) {
			return false
		}
	}
	return true
}

// Checksum computes the checksum of a stored checkpoint. Values are length-prefixed or quoted, so that different
// contents never hash the same input.
type Checksum struct{ hash hash.Hash }

// NewChecksum starts a checksum with the format's version and the fields that are always present.
func NewChecksum(version int, fields ...string) Checksum {
	c := Checksum{sha256.New()}
	fmt.Fprintf(c.hash, "%d", version)
	for _, field := range fields {
		c.addText(field)
	}
	return c
}

func (c Checksum) addText(text string) { fmt.Fprintf(c.hash, "\n%d:%s", len(text), text) }

// A Quoter quotes text for a checksum. A store writes with strconv.Quote, whose output depends on the Unicode version
// of the Go release: it escapes the characters that this version has not assigned.
type Quoter func(string) string

// Matches reports whether stored is the checksum that sum computes with the Quoter of any release.
func Matches(stored string, sum func(Quoter) string) bool {
	return stored == sum(strconv.Quote) || stored == sum(quoteUnicode15)
}

func (c Checksum) addQuoted(quote Quoter, texts ...string) {
	quoted := make([]string, len(texts))
	for i, text := range texts {
		quoted[i] = quote(text)
	}
	fmt.Fprintf(c.hash, "\n[%s]", strings.Join(quoted, " "))
}

// AddOptional adds those of done, refused and paused that are not nil.
func (c Checksum) AddOptional(quote Quoter, done *Done, refused *checkpoint.Refused, paused *checkpoint.Paused) {
	if done != nil {
		fmt.Fprintf(c.hash, "\n%d:%s\n%d\n%d:%s", len(done.Tx), done.Tx, done.Rows, len(done.ID), done.ID)
	}
	if refused != nil {
		c.addQuoted(quote,
			refused.Tx,
			strconv.Itoa(int(refused.Row)),
			refused.ID,
			refused.Table,
			refused.Reason,
			strconv.FormatBool(refused.Skip),
			refused.Why,
		)
		if refused.Behind != "" {
			c.addText(string(refused.Behind))
		}
	}
	if paused != nil {
		c.addQuoted(quote, "paused", paused.By, paused.Why, Time(paused.At))
	}
}

// AddParkedCount adds the number of the parked entries (checkpoint.Parked) that are stored apart from the checkpoint.
func (c Checksum) AddParkedCount(entries int) { fmt.Fprintf(c.hash, "\n%d parked", entries) }

// AddParked adds the JSON text of a parked entry, or of a slice of them.
func (c Checksum) AddParked(parked any) {
	text, _ := json.Marshal(parked) // cannot fail for strings, numbers and times
	c.addText(string(text))
}

// String returns the checksum as it is stored.
func (c Checksum) String() string { return "sha256:" + hex.EncodeToString(c.hash.Sum(nil)) }
