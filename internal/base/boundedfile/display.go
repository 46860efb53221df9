package boundedfile

import (
	"os"
	"strings"
)

const (
	masked = "***"
	// minKeyBytes is the length of the shortest private key in base64.
	minKeyBytes = 64
)

// DisplayPath returns a path that is safe to print. Operators sometimes give a file's contents in place of its path. So
// if path resembles a key, a URL or a configuration, it is shown only as far as DisplaySecretPath allows.
func DisplayPath(path string) string {
	likeBase64 := len(path) >= minKeyBytes && !strings.Contains(path, ".")
	likeText := strings.ContainsAny(path, "\n={@") || strings.Contains(path, "-----") // the dashes of a PEM header
	if likeBase64 || likeText {
		return DisplaySecretPath(path)
	}
	return path
}

// DisplaySecretPath returns path if its first element exists, and otherwise ***, because any text can be a password.
// /run/secrets/db is shown if there is a /run, so that a missing mount can still be diagnosed.
func DisplaySecretPath(path string) string {
	relative := strings.TrimLeft(path, "/")
	root := strings.TrimSuffix(path, relative)
	first, _, _ := strings.Cut(relative, "/")
	if _, err := os.Lstat(root + first); err != nil {
		return masked
	}
	return path
}
