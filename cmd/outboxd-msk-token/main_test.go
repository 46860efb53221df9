package main

import (
	"context"
	"encoding/base64"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// MSK expects a presigned Connect request for the region and credentials, in URL-safe base64.
func TestWritesPresignedConnectRequest(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "AKIATEST")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "canary-the-secret-key")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	file := filepath.Join(t.TempDir(), "token")
	var log strings.Builder
	if err := run(t.Context(), "eu-west-1", file, true, slog.New(slog.NewTextHandler(&log, nil))); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(file)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("%v, %v", info, err)
	}
	token, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	plain, err := base64.RawURLEncoding.DecodeString(string(token))
	if err != nil {
		t.Fatal(err)
	}
	u, err := url.Parse(string(plain))
	if err != nil || u.Host != "kafka.eu-west-1.amazonaws.com" {
		t.Fatalf("%s, %v", u.Host, err)
	}
	q := u.Query()
	if q.Get("Action") != "kafka-cluster:Connect" || q.Get("X-Amz-Expires") != "900" || q.Get("X-Amz-Signature") == "" ||
		!strings.HasPrefix(q.Get("X-Amz-Credential"), "AKIATEST/") || !strings.Contains(q.Get("X-Amz-Credential"), "/eu-west-1/kafka-cluster/") {
		t.Errorf("unexpected query %v", q)
	}
	if seen := log.String(); strings.Contains(seen, "canary") || strings.Contains(seen, string(token)) {
		t.Error("a secret is in the log")
	}
	if left, _ := filepath.Glob(file + "*"); len(left) != 1 {
		t.Errorf("temporary files remain: %v", left)
	}
}

func TestKeepsPreviousTokenAndRetriesOnFailure(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_CONFIG_FILE", filepath.Join(t.TempDir(), "none"))
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", filepath.Join(t.TempDir(), "none"))
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("before"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := run(t.Context(), "eu-west-1", file, true, slog.New(slog.DiscardHandler)); err == nil {
		t.Error("no error without credentials")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := run(ctx, "eu-west-1", file, false, slog.New(slog.DiscardHandler)); err != nil {
		t.Errorf("stopped with %v", err)
	}
	if got, _ := os.ReadFile(file); string(got) != "before" {
		t.Errorf("the file holds %q", got)
	}
}
