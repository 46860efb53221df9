package harness

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"time"
)

// KafkaToken returns an unsigned access token, which the test brokers accept.
func KafkaToken(name string, life time.Duration) string {
	part := func(v any) string {
		b, _ := json.Marshal(v) // maps of text and numbers
		return base64.RawURLEncoding.EncodeToString(b)
	}
	now := time.Now()
	claims := map[string]any{"sub": name, "iat": now.Add(-time.Minute).Unix(), "exp": now.Add(life).Unix(), "jti": fmt.Sprint(now.UnixNano())}
	return part(map[string]string{"alg": "none"}) + "." + part(claims) + "."
}
