package mysql

import (
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/source"
)

func TestInvalidURLParameters(t *testing.T) {
	t.Parallel()
	large := filepath.Join(t.TempDir(), "large.pem")
	if err := os.WriteFile(large, make([]byte, boundedfile.PEM.Bytes()+1), 0o600); err != nil {
		t.Fatal(err)
	}
	large = url.QueryEscape(large)
	for parameters, want := range map[string]string{
		"parseTime=true":  `"parseTime"`,
		"ssl-ca=" + large: "too large",
		"ssl-cert=" + large + "&ssl-key=" + os.DevNull: "too large",
		"ssl-key=" + large + "&ssl-cert=" + os.DevNull: "too large",
	} {
		_, err := New(Config{URL: "mysql://cdc@127.0.0.1/shop?" + parameters, Tables: []source.TableName{{Name: "outbox"}}}, nil)
		if fault.ExitCode(err) != fault.ExitConfig || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", parameters, err)
		}
	}
}
