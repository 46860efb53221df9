package pgproxy

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// PgBouncer runs a pooler for the role cdc until the test ends, and returns its address. It has one server session,
// which it does not reset between transactions.
func PgBouncer(t *testing.T, server, poolMode string) string {
	t.Helper()
	program := harness.Output(t, harness.RequireEnv(t, "OUTBOXD_TEST_CTL"), "tool", "pgbouncer")
	addr := harness.FreeAddr(t)
	dir := t.TempDir()
	host, port, _ := net.SplitHostPort(addr)
	serverHost, serverPort, _ := net.SplitHostPort(server)
	settings := fmt.Sprintf(`[databases]
* = host=%s port=%s user=cdc password=cdc-pw
[pgbouncer]
listen_addr = %s
listen_port = %s
unix_socket_dir =
auth_type = any
pool_mode = %s
default_pool_size = 1
`, serverHost, serverPort, host, port, poolMode)
	if os.Geteuid() == 0 { // PgBouncer refuses to run as root
		settings += "user = nobody\n"
	}
	file := filepath.Join(dir, "pgbouncer.ini")
	if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	startPooler(t, exec.CommandContext(t.Context(), program, file), addr)
	return addr
}

// startPooler starts cmd, which must have the test's context, and waits until it listens on addr.
func startPooler(t *testing.T, cmd *exec.Cmd, addr string) {
	t.Helper()
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context has stopped it
	harness.Eventually(t, "the pooler listens", func() bool {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
		return err == nil && conn.Close() == nil
	})
}
