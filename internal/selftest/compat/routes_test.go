package compat

import (
	"bufio"
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
)

var (
	pathLiteral   = regexp.MustCompile(`^([A-Z]+ )?/[a-z/-]*$`)
	actionLiteral = regexp.MustCompile(`^[a-z]+(-[a-z]+)*$`)
)

const actionToken = "the-token-for-actions-in-this-test"

// findRoutes starts a connector and records which of the paths and action names in the source it serves.
func findRoutes(t *testing.T, found entries, bin binary, src *module) {
	t.Helper()
	address := serve(t, bin)
	request := func(method, path string) (status int, header http.Header) {
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+address+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer "+actionToken)
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if response.ContentLength > 0 { // keeps the connection open; a stream has no length and no end
			_, _ = io.Copy(io.Discard, response.Body)
		}
		return response.StatusCode, response.Header
	}
	paths := entries{}
	for literal := range src.literals(pathLiteral) {
		_, path, _ := strings.Cut(literal, "/") // after the method, if any
		paths["/"+path] = true
	}
	for name := range src.literals(actionLiteral) {
		paths["/actions/"+name] = true
	}
	for path := range paths {
		switch status, header := request(http.MethodGet, path); {
		case status == http.StatusNotFound || strings.Contains(path, "//"):
		case status == http.StatusMethodNotAllowed:
			found.add("route %s %s", header.Get("Allow"), path)
		default:
			mediaType, _, _ := strings.Cut(header.Get("Content-Type"), ";")
			found.add("route GET %s %s", path, mediaType)
		}
	}
}

// serve runs a connector until the test ends and returns its HTTP address.
func serve(t *testing.T, bin binary) string {
	t.Helper()
	cmd := bin.command(t, offline("OUTBOXD_HTTP_ADDR=127.0.0.1:0", "OUTBOXD_HTTP_TOKEN="+actionToken))
	stderr, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context kills it
	var log []string
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		var line struct{ Address string }
		if json.Unmarshal(lines.Bytes(), &line) == nil && line.Address != "" {
			go func() { _, _ = io.Copy(io.Discard, stderr) }()
			return line.Address
		}
		log = append(log, lines.Text())
	}
	t.Fatalf("the connector ended without logging its HTTP address:\n%s", strings.Join(log, "\n"))
	return ""
}
