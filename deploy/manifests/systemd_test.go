package manifests

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
)

// readUnit returns a unit without its opening comment.
func readUnit(t *testing.T, name string) string {
	t.Helper()
	unit, err := os.ReadFile("../systemd/" + name)
	if err != nil {
		t.Fatal(err)
	}
	_, body, _ := strings.Cut(string(unit), "[Unit]")
	return body
}

// systemd ignores a line that it does not understand, with only a warning.
func TestSystemdAcceptsUnitsWithoutWarnings(t *testing.T) {
	t.Parallel()
	dir, err := os.MkdirTemp("", "outboxd-units-") //nolint:usetesting // another user must reach it
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	if err := os.CopyFS(dir, os.DirFS("../systemd")); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, version := range []string{"systemd-252", "systemd-257"} {
		t.Run(version, func(t *testing.T) {
			cmd := exec.Command(tool(t, version), "verify", "--man=no", "./outboxd.service", "./outboxd@.service")
			cmd.Dir, cmd.Env = dir, []string{}
			if os.Getuid() == 0 { // root would leave a file in /run/systemd
				cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
			}
			if out := runCleanly(t, cmd); len(out) > 0 {
				t.Errorf("systemd-analyze verify:\n%s", out)
			}
		})
	}
}

// systemd-analyze accepts this, but before version 250 the service then fails to set up its mount namespace.
func TestSystemdUnitDoesNotHideProtectedProcFiles(t *testing.T) {
	if strings.Contains(readUnit(t, "outboxd.service"), "\nProcSubset=") {
		t.Error("ProcSubset conflicts with ProtectKernelTunables and ProtectKernelLogs on systemd 247 to 249")
	}
}

func TestSystemdUnitKeepsTemporaryFilesOnDisk(t *testing.T) {
	for _, line := range []string{"Environment=TMPDIR=/var/tmp", "PrivateTmp=yes"} {
		if !strings.Contains(readUnit(t, "outboxd.service"), "\n"+line+"\n") {
			t.Errorf("the unit lacks %s", line)
		}
	}
}

func TestSystemdTemplateDiffersOnlyByInstance(t *testing.T) {
	template := strings.NewReplacer("/%i", "", "-%i", "", " %i", "").Replace(readUnit(t, "outboxd@.service"))
	if template != readUnit(t, "outboxd.service") {
		t.Errorf("outboxd@.service without %%i differs from outboxd.service:\n%s", template)
	}
}

// The unit must not restart after errors that need an operator, and must allow time to drain.
func TestSystemdUnitRestartAndStopPolicy(t *testing.T) {
	unit := readUnit(t, "outboxd.service")
	value := func(name string) string {
		found := regexp.MustCompile(`(?m)^`+name+`=(.*)$`).FindAllStringSubmatch(unit, -1)
		if len(found) != 1 {
			t.Fatalf("%s is set %d times, want once", name, len(found))
		}
		return found[0][1]
	}
	if got, want := value("RestartPreventExitStatus"), fmt.Sprint(fault.ExitConfig, fault.ExitPosition, fault.ExitRefused); got != want {
		t.Errorf("RestartPreventExitStatus = %s, want %s", got, want)
	}
	for name, want := range map[string]string{"Restart": "on-failure", "RestartForceExitStatus": "SIGHUP SIGPIPE", "LimitCORE": "0"} {
		if got := value(name); got != want {
			t.Errorf("%s = %s, want %s", name, got, want)
		}
	}
	settings, _, err := config.Load([]string{"OUTBOXD_SOURCE_URL=postgres://relay@db/shop", "OUTBOXD_KAFKA_BROKERS=kafka:9092"})
	if err != nil {
		t.Fatal(err)
	}
	requireTimeToDrain(t, "the unit", value("TimeoutStopSec"), settings.DrainTimeout.String())
}

func TestExampleEnvFileIsValidWhenUncommented(t *testing.T) {
	text, err := os.ReadFile("../systemd/outboxd.env")
	if err != nil {
		t.Fatal(err)
	}
	filledIn := strings.NewReplacer("\n#OUTBOXD_", "\nOUTBOXD_", "YYYY-MM-DD", "2027-01-07").Replace(string(text))
	env, _, err := config.ParseEnvFile(strings.NewReader(filledIn))
	if err != nil {
		t.Fatal(err)
	}
	if _, warnings, err := config.Load(env); err != nil || len(warnings) > 0 {
		t.Errorf("error %v, warnings %v", err, warnings)
	}
}
