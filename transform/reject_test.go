package transform

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
)

func TestRejectionPrintsBinaryIDInSkipSyntax(t *testing.T) {
	row := newRow(newTable("shop", "outbox", "id bytea", "payload text"), []byte{1, 0xff}, nil)
	if _, err := newRouter(t, Config{}).Route([]source.Row{row}, nil); err == nil || !strings.Contains(err.Error(), `event "0x01ff"`) {
		t.Errorf("got %v", err)
	}
}
