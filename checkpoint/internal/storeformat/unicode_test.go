package storeformat

import (
	"crypto/sha256"
	"fmt"
	"io"
	"strconv"
	"testing"
	"unicode"
)

// hashOfAll returns a hash of what convert makes of each character.
func hashOfAll(convert func(string) string) string {
	h := sha256.New()
	for r := range unicode.MaxRune + 1 {
		_, _ = io.WriteString(h, convert(string(r)))
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

// A Go release with newer Unicode tables fails this test. Before it is adopted:
//
//   - Keep writing checksums with Unicode 17's quoting, or the previous release could not open them. Add a Quoter like
//     quoteUnicode15, and let the stores use it in place of strconv.Quote.
//   - Compare strings.ToLower in both releases. The names of MySQL's table locks depend on it; see newLeaseLocks.
func TestQuotingIsThatOfUnicode17(t *testing.T) {
	t.Parallel()
	const ofGo127 = "57d83ba2aab72d218f3d4effc5d06a5484a1eeb0eead7f97f66877a63dbb242f"
	if hashOfAll(strconv.Quote) != ofGo127 {
		t.Errorf("strconv.Quote has changed with Unicode %s, and with it the checksums of stored checkpoints", unicode.Version)
	}
}

func TestLegacyQuotingIsThatOfGo126(t *testing.T) {
	t.Parallel()
	const ofGo126 = "43460c814caca9055af7a71b085e6205c04368606859e4e2f15c24e6cee19a0c" // of its strconv.Quote
	if hashOfAll(quoteUnicode15) != ofGo126 {
		t.Error("quoteUnicode15 differs from Go 1.26's strconv.Quote for some character")
	}
}
