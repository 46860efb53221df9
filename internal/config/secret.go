package config

import (
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/internal/base/boundedfile"
)

// Secret returns the current value of a secret. A secret file is reread on each
// call, so it can be rotated without a restart.
type Secret func() (string, error)

func staticSecret(s string) Secret { return func() (string, error) { return s, nil } }

// fileSecret returns a Secret that reads path and strips one trailing newline.
func fileSecret(path string) Secret {
	return func() (string, error) {
		b, err := boundedfile.ReadSecret(path)
		if err != nil {
			return "", fmt.Errorf("read secret: %w", err)
		}
		s := strings.TrimSuffix(strings.TrimSuffix(string(b), "\n"), "\r")
		if s == "" {
			return "", fmt.Errorf("read secret: file %q is empty", path)
		}
		return s, nil
	}
}
