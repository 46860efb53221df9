package boundedfile

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
)

// These match the first bytes of a file, in hexadecimal.
var (
	jksStart    = regexp.MustCompile(`^(feedfeed|cececece)`)                 // JKS and JCEKS
	pkcs12Start = regexp.MustCompile(`^30(80|81..|82....|83......)02010330`) // an ASN.1 sequence, its length and version 3
)

// keyStoreError means that a Java trust store or key store was given in place of a PEM file.
type keyStoreError struct{ path, format string }

func (e keyStoreError) Error() string {
	return fmt.Sprintf("file %q is a %s store, but outboxd reads only PEM", e.path, e.format)
}

func rejectKeyStore(path string, data []byte) error {
	switch start := fmt.Sprintf("%.16x", data); {
	case jksStart.MatchString(start):
		return keyStoreError{path, "JKS"}
	case pkcs12Start.MatchString(start):
		return keyStoreError{path, "PKCS12"}
	}
	return nil
}

// PEMFix returns the commands that convert a key store, if err is ReadPEM's error for one, and otherwise usual.
// They write to the current directory, because a mounted secret is read-only.
func PEMFix(err error, usual string) fault.Advice {
	e, ok := errors.AsType[keyStoreError](err)
	if !ok {
		return fault.Do("%s", usual)
	}
	output := func(extension string) string { return cmdline.ShellWord(filepath.Base(e.path) + extension) }
	store := cmdline.ShellWord(e.path)
	var commands []string
	if e.format == "JKS" {
		commands = append(commands, "keytool -importkeystore -srckeystore "+store+" -deststoretype PKCS12 -destkeystore "+output(".p12"))
		store = output(".p12")
	}
	// A client presents the first certificate of its file, and a store may list an authority's before the key's.
	commands = append(commands,
		"openssl pkcs12 -nokeys -clcerts -in "+store+" -out "+output(".crt"),
		"openssl pkcs12 -nokeys -cacerts -in "+store+" >>"+output(".crt"))
	return fault.Join(
		fault.Run("Export its certificates, and name the .crt file in its place:", commands...),
		fault.Run("If it has the client's key, export that too, and name the result as the key file:",
			"openssl pkcs12 -nocerts -nodes -in "+store+" -out "+output(".key")),
		fault.Do("If OpenSSL calls the store's algorithm unsupported, add -legacy."))
}
