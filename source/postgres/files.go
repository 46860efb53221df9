package postgres

import (
	"cmp"
	"errors"
	"net/url"
	"os"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/boundedfile"
)

// checkFileSizes refuses oversized files that the URL or libpq's variables name: pgx reads them without a limit.
func checkFileSizes(sourceURL string) error {
	_, query, _ := strings.Cut(sourceURL, "?")
	params, _ := url.ParseQuery(query) // pgx reports a malformed URL, and files that it can't read
	for _, name := range []string{"sslrootcert", "sslcert", "sslkey", "passfile", "servicefile"} {
		variable := "PG" + strings.ToUpper(name)
		path := cmp.Or(params.Get(name), os.Getenv(variable))
		var err error
		switch {
		case path == "":
		case strings.HasPrefix(name, "ssl"):
			_, err = boundedfile.Read(path, boundedfile.PEM)
		default:
			_, err = boundedfile.Read(path, boundedfile.Secret)
		}
		if errors.Is(err, boundedfile.ErrTooLarge) {
			return fault.Config(fault.CodeConfig, "correct "+name+" in OUTBOXD_SOURCE_URL, or "+variable, err, "the file given as %s can't be used", name)
		}
	}
	return nil
}
