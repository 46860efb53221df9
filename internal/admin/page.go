package admin

import (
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

// pagePolicy is the Content-Security-Policy of the status page: one document that
// asks for nothing but its feed. The browser is told to run and to style by exactly what is in it.
func pagePolicy() string {
	hash := func(s string) string {
		sum := sha256.Sum256([]byte(s))
		return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
	}
	return fmt.Sprintf("default-src 'none'; style-src %s; script-src %s; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
		hash(pageStyle), hash(pageScript))
}

// page gives the status page. Its words in braces are filled in by a plain replacement:
// html/template calls methods by names that are not known beforehand, so a program with it keeps
// every method of every type, and much more of it is in memory.
func (s *Server) page(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/" {
		http.NotFound(w, r)
		return
	}
	report, now := s.cfg.Report(), s.cfg.Now()
	status := newStatus(report, s.cfg.Limits.Ready(report, now), now)
	headline, todo := status.headline(report, now)
	hidden := ""
	if todo == "" {
		hidden = " hidden"
	} else {
		todo = "To do: " + todo
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", s.policy)
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("X-Frame-Options", "DENY")
	text := html.EscapeString
	document := strings.NewReplacer("{{name}}", text(status.Name), "{{version}}", text(status.Version), "{{state}}", text(status.State),
		"{{headline}}", text(headline), "{{hidden}}", hidden, "{{todo}}", text(todo), "{{style}}", pageStyle, "{{script}}", pageScript)
	_, _ = io.WriteString(w, document.Replace(pageHTML)) // the client is gone, or its write timed out
}
