package kafkasecure

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// The printed ACL names the principal that the broker derives from the client certificate.
func TestPrintedACLMatchesCertificateSubject(t *testing.T) {
	t.Parallel()
	for name, subject := range map[string]string{
		"common name first": "/O=Acme",
		"escapes and OIDs":  `/DC=com/DC=acme/O=O'Neil, Söhne \+ "Co"/OU=a=b#1/OU=x+UID=7/L= Bonn /emailAddress=ops@example.com/serialNumber=12`,
	} {
		t.Run(name, func(t *testing.T) {
			ca, dir := authority(t).File, t.TempDir()
			cert, key := filepath.Join(dir, "client.crt"), filepath.Join(dir, "client.key")
			issue := exec.Command("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-utf8",
				"-subj", "/CN="+harness.Unique("outboxd-")+subject, "-CA", ca, "-CAkey", filepath.Join(filepath.Dir(ca), "ca.key"), "-keyout", key, "-out", cert)
			if out, err := issue.CombinedOutput(); err != nil {
				t.Fatalf("openssl: %v\n%s", err, out)
			}
			o := newOutbox(t, listener(t, "MTLS"), false, "TLS=on", "TLS_CA_FILE="+ca, "TLS_CERT_FILE="+cert, "TLS_KEY_FILE="+key)
			_, out, _ := strings.Cut(o.Run(t, 2, "check"), "FAIL kafka.checkpoint_topic")
			runAsAdministrator(t, harness.KafkaCommands(out)[0])
			harness.Eventually(t, "check passes", func() bool {
				return harness.Start(t, harness.Command{Args: []string{"check"}, Env: o.Env}).Wait(t) == 0
			})
		})
	}
}
