package production

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/test/support/harness"
)

// outboxd trusts loopback, and treats the addresses of its own host differently too. So the tests and their servers run
// in a network namespace whose only interface has a whole subnet. The proxies in front of the servers listen on an
// address of that subnet that is not the interface's own.
const (
	interfaceAddress = "192.0.2.1" // of a /24
	remoteAddress    = "192.0.2.10"

	hostVariable   = "OUTBOXD_TEST_PROXY_HOST" // set inside the namespace, where ctl reads it too
	exitNotAllowed = 77                        // the namespace exists, but may not be configured
)

var (
	serverHost  = "127.0.0.1" // where outboxd finds the servers
	noNamespace error         // why serverHost is on loopback
)

// enterNamespace runs this program again in a new namespace, and exits with its result. It returns in that second
// process, or in this one if the system allows no namespace.
func enterNamespace() error {
	if os.Getenv(hostVariable) != "" {
		if os.Getenv(hostVariable) != remoteAddress || !isNewNamespace() {
			return errors.New(hostVariable + " must not be set")
		}
		if err := addSubnet(); err != nil {
			fmt.Fprintln(os.Stderr, "configure the network namespace:", err)
			os.Exit(exitNotAllowed)
		}
		serverHost = remoteAddress
		return nil
	}
	if err := download(); err != nil {
		return err
	}

	inside := exec.Command("/proc/self/exe", os.Args[1:]...)
	inside.Env = append(os.Environ(), hostVariable+"="+remoteAddress)
	inside.Stdout, inside.Stderr = os.Stdout, os.Stderr
	inside.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	if uid, gid := os.Getuid(), os.Getgid(); uid != 0 {
		inside.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		inside.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{ContainerID: uid, HostID: uid, Size: 1}}
		inside.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{ContainerID: gid, HostID: gid, Size: 1}}
		inside.SysProcAttr.AmbientCaps = []uintptr{unix.CAP_NET_ADMIN}
	}
	err := inside.Run()
	if state := inside.ProcessState; state != nil && state.ExitCode() != exitNotAllowed {
		os.Exit(state.ExitCode())
	}
	noNamespace = err
	return nil
}

// download fetches what the tests need, because nothing is reachable from the namespace.
func download() error {
	ctl := os.Getenv("OUTBOXD_TEST_CTL")
	if ctl == "" {
		return errors.New("run the test under `test/support/services/ctl with --`, as `make test-extended` does")
	}
	for _, command := range [][]string{
		{ctl, "fetch", broker, "kafka", "postgres", "postgres17", "mysql", "mariadb"},
		{ctl, "tool", "php"},
		{ctl, "tool", "python"},
		{"go", "-C", "../../..", "list", "-deps", "./cmd/outboxd"},
	} {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", command, err, out)
		}
	}
	_, err := harness.BuildRelease(release.Latest().Commit)
	return err
}

// isNewNamespace keeps addSubnet away from the machine's own network, whose loopback interface is up.
func isNewNamespace() bool {
	lo, err := net.InterfaceByName("lo")
	return err == nil && lo.Flags&net.FlagUp == 0
}

// addSubnet brings up the loopback interface, and gives it a second address. Linux then delivers the whole subnet
// locally.
func addSubnet() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()

	up, _ := unix.NewIfreq("lo") // the names are short enough
	up.SetUint16(unix.IFF_UP)
	alias, _ := unix.NewIfreq("lo:1")
	return errors.Join(
		alias.SetInet4Addr(net.ParseIP(interfaceAddress).To4()),
		unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, up),
		unix.IoctlIfreq(fd, unix.SIOCSIFADDR, alias))
}
