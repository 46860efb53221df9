package admin

import (
	"cmp"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"fmt"
	"html"
	"io"
	"net/http"
	"strings"
)

var (
	//go:embed page/page.html
	pageHTML string
	//go:embed page/page.css
	pageStyle string
	//go:embed page/page.js
	pageScript string
)

// pagePolicy returns the Content-Security-Policy of the status page. It allows only the embedded style and script, and
// the script's connection to this server for live updates.
func pagePolicy() string {
	hash := func(s string) string {
		sum := sha256.Sum256([]byte(s))
		return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
	}
	return fmt.Sprintf("default-src 'none'; style-src %s; script-src %s; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
		hash(pageStyle), hash(pageScript))
}

// page serves the status page. It does not use html/template, whose calls by reflection make the linker keep every
// method of every type, which increases resident memory.
func (s *Server) page(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/" {
		http.NotFound(w, r)
		return
	}
	status := s.currentStatus()
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", s.policy)
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("X-Frame-Options", "DENY")

	text := html.EscapeString
	document := strings.NewReplacer(
		"{{name}}", text(status.Name),
		"{{version}}", text(status.Version),
		"{{state}}", text(status.State),
		"{{headline}}", text(status.Headline),
		"{{detail}}", text(status.Detail),
		"{{todo}}", text(status.Todo),
		"{{tables}}", text(cmp.Or(strings.Join(s.cfg.Tables, ", "), "none")),
		"{{delivery}}", text(s.cfg.Delivery),
		"{{style}}", pageStyle,
		"{{script}}", pageScript,
	)
	_, _ = io.WriteString(w, document.Replace(pageHTML)) // fails only if the client disconnected or timed out
}
