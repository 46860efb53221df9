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

// Pgpool runs Pgpool-II for the role cdc until the test ends, and returns its address. mode is its
// backend_clustering_mode.
func Pgpool(t *testing.T, server, mode string) string {
	t.Helper()
	program := harness.Output(t, harness.RequireEnv(t, "OUTBOXD_TEST_CTL"), "tool", "pgpool")
	addr := harness.FreeAddr(t)
	dir := t.TempDir()
	host, port, _ := net.SplitHostPort(addr)
	serverHost, serverPort, _ := net.SplitHostPort(server)
	settings := fmt.Sprintf(`backend_clustering_mode = '%s'
listen_addresses = '%s'
port = %s
backend_hostname0 = '%s'
backend_port0 = %s
backend_flag0 = 'ALWAYS_PRIMARY'
num_init_children = 8
sr_check_period = 0
pcp_listen_addresses = ''
pool_passwd = '%[6]s/passwords'
pid_file_name = '%[6]s/pid'
logdir = '%[6]s'
unix_socket_directories = '%[6]s'
pcp_socket_dir = '%[6]s'
`, mode, host, port, serverHost, serverPort, dir)
	for name, content := range map[string]string{"pgpool.conf": settings, "pcp.conf": "", "passwords": "cdc:TEXTcdc-pw\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), program, "-n", "-f", filepath.Join(dir, "pgpool.conf"), "-F", filepath.Join(dir, "pcp.conf"))
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // a kill would leave its children running
	startPooler(t, cmd, addr)
	return addr
}
