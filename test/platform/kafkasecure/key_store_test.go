package kafkasecure

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestPrintedCommandsConvertJavaKeyStores(t *testing.T) {
	t.Parallel()
	conversion := regexp.MustCompile(`(?m)^ +(keytool|openssl) .*`)
	for _, format := range []string{"PKCS12", "JKS"} {
		t.Run(format, func(t *testing.T) {
			t.Parallel()
			dir, name := t.TempDir(), harness.Unique("outboxd-")
			shell := func(command string) {
				cmd := exec.CommandContext(t.Context(), "bash", "-c", command)
				cmd.Dir, cmd.Stdin = dir, strings.NewReader(strings.Repeat("changeit\n", 3))
				cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // without a terminal, passwords are read from stdin
				if out, err := cmd.CombinedOutput(); err != nil {
					t.Fatalf("%s: %v\n%s", command, err, out)
				}
			}
			authority(t).Issue(t, filepath.Join(dir, "crt"), filepath.Join(dir, "key"), name, "", time.Hour)
			allowAll(t, "CN="+name)
			shell("keytool -importcert -noprompt -keystore 'trust store' -storetype " + format + " -file '" + authority(t).File + "'")
			shell("openssl pkcs12 -export -in crt -inkey key -out pair -passout stdin")
			shell("keytool -importcert -noprompt -alias CARoot -keystore keys -storetype " + format + " -file '" + authority(t).File + "'")
			shell("keytool -importkeystore -srckeystore pair -srcalias 1 -destalias localhost -destkeystore keys -deststoretype " + format)

			trust, keys := filepath.Join(dir, "trust store"), filepath.Join(dir, "keys")
			o := newOutbox(t, listener(t, "MTLS"), true, "TLS=on", "TLS_CA_FILE="+trust, "TLS_CERT_FILE="+keys, "TLS_KEY_FILE="+keys)
			for _, converted := range [][]string{
				{"TLS_CA_FILE=" + trust + ".crt"},
				{"TLS_CERT_FILE=" + keys + ".crt", "TLS_KEY_FILE=" + keys + ".key"},
			} {
				out := o.Run(t, 2, "check")
				expect.Equal(t, "failed results", strings.Count(out, "FAIL "), 1)
				commands := conversion.FindAllString(out, -1)
				if len(commands) == 0 {
					t.Fatalf("check prints no conversion:\n%s", out)
				}
				for _, command := range commands {
					shell(command)
				}
				o.Env = with(o.Env, converted...)
			}
			// Postgres's driver has a parser of its own, which takes a file's first block for the key.
			o.Env["OUTBOXD_SOURCE_URL"] += "?sslmode=prefer&sslcert=" + keys + ".crt&sslkey=" + keys + ".key"
			waitCleanCheck(t, o)
			deliver(t, o, 1)
		})
	}
}
