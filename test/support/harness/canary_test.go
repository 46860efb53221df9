package harness

import (
	"encoding/base64"
	"encoding/json"
	"net/url"
	"os"
	"path/filepath"
	"testing"
)

// A secret is detected in every encoding, whichever variable or file it came from.
func TestCanariesDetectEncodedSecrets(t *testing.T) {
	t.Parallel()
	const secret = `p/w "d+ü`
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(secret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	logged, err := json.Marshal("login with " + secret)
	if err != nil {
		t.Fatal(err)
	}
	for name, value := range map[string]string{
		"OUTBOXD_SOURCE_URL": "postgres://u:" + url.PathEscape(secret) + "@h:port/d", "OUTBOXD_SETUP_URL": "postgres://u@h/d?sslmode=require&password=" + url.PathEscape(secret),
		"OUTBOXD_HTTP_TOKEN": secret, "OUTBOXD_SOURCE_PASSWORD_FILE": file,
	} {
		all := newCanaries(Command{Env: map[string]string{name: value, "OUTBOXD_SOURCE_USER": "everybody"}})
		for _, text := range []string{
			"with " + secret, string(logged), url.QueryEscape("u:" + secret), "Basic " + base64.StdEncoding.EncodeToString([]byte("user:"+secret)),
			base64.StdEncoding.EncodeToString([]byte("\x00u\x00" + secret)), `{"found":"row {\"seq\": 1, \"order_id\": 5}"}`,
		} {
			if all.find(text) == "" {
				t.Errorf("%s was not detected in %s", name, text)
			}
		}
		if found := all.find("everybody may log in, as order_id 5"); found != "" {
			t.Errorf("%s: false positive: %s", name, found)
		}
	}
}
