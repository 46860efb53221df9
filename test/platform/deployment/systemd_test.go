package deployment

import (
	"fmt"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/sandbox"
)

// A machine is a Debian that systemd-nspawn has booted. It shares the loopback interface with the servers, and has the
// output of make dist in /dist.
type machine struct {
	sandbox.Runner
	version string // of the files in /dist
}

func boot(t *testing.T, systemd string) *machine {
	t.Helper()
	metadata := made(t, "dist", "dist/metadata.json")
	root, dist := ctl(t, "tool", "machine-"+systemd), filepath.Dir(metadata)
	host := sandbox.New(t, root, "shared", root, dist)
	host.Run(t, "cp", "-R", "--preserve=mode", root, "/machine")
	host.Run(t, "mount", "-t", "cgroup2", "cgroup2", "/sys/fs/cgroup") // hides version 1, if the host has it
	host.Spawn(t, "systemd-nspawn", "--directory=/machine", "--bind-ro="+dist+":/dist", "--register=no", "--keep-unit", "--link-journal=no",
		"--resolv-conf=off", "--timezone=off", "--console=pipe", "--boot", "--",
		"--unit=multi-user.target", "systemd.firstboot=off", "systemd.mask=getty.target", "systemd.mask=timers.target", "systemd.mask=systemd-logind.service")
	var pid string
	harness.Eventually(t, "systemd has started", func() bool {
		pid, _ = host.Try("cat", "/sys/fs/cgroup/main/payload/init.scope/cgroup.procs")
		pid, _, _ = strings.Cut(pid, "\n")
		return pid != ""
	})
	m := &machine{Runner: host.With("nsenter", "--target", pid, "--mount", "--pid", "--uts", "--ipc", "--cgroup", "env", "PATH=/usr/local/bin:/usr/sbin:/usr/bin")}
	m.version = decode[struct{ Version string }](t, read(t, metadata)).Version
	m.LogOnFailure(t, "journalctl", "--lines=80")
	m.Await(t, "the machine has booted", "systemctl", "is-active", "multi-user.target")
	if got := m.Run(t, "systemctl", "show", "--value", "--property=Version"); !strings.HasPrefix(got, systemd) {
		t.Fatalf("systemd has version %s, want %s", got, systemd)
	}
	// systemd forgets how a process ended when it starts the next one, or unloads the unit.
	for _, unit := range []string{"outboxd", "outboxd@"} {
		m.Write(t, "/run/systemd/system/"+unit+".service.d/exits.conf", "[Service]\nExecStopPost=+:/bin/sh -c 'echo $EXIT_CODE $EXIT_STATUS >>/run/exits-%N'\n")
	}
	return m
}

func (m *machine) packagePath() string {
	return fmt.Sprintf("/dist/outboxd_%s_%s.deb", m.version, runtime.GOARCH)
}

func (m *machine) property(t *testing.T, unit, name string) string {
	t.Helper()
	return m.Run(t, "systemctl", "show", "--value", "--property="+name, unit)
}

// requireExits compares how the unit's processes have ended so far.
func (m *machine) requireExits(t *testing.T, unit string, want ...string) {
	t.Helper()
	if got := m.Run(t, "cat", "/run/exits-"+unit); got != strings.Join(want, "\n") {
		t.Fatalf("the processes of %s ended with %q, want %q", unit, got, want)
	}
}

func (m *machine) waitActive(t *testing.T, status string) {
	t.Helper()
	m.Await(t, "the instance is active", "sh", "-c", status+" | grep ' is active since '")
}

func (m *machine) exists(t *testing.T, path string) bool {
	t.Helper()
	return m.Shell(t, "if [ -e "+path+" ] || [ -L "+path+" ]; then echo yes; fi") == "yes"
}

const batch = 10 // events

// deliver commits events, and waits until all rows have arrived.
func deliver(t *testing.T, o *harness.Outbox) {
	t.Helper()
	o.Commit(t, batch)
	waitDelivered(t, o)
}

func waitDelivered(t *testing.T, o *harness.Outbox) {
	t.Helper()
	o.Tail.WaitEvents(t, len(o.DB.CommittedEvents(t, harness.Plain.Checker())))
}

func requireTopicsMatch(t *testing.T, o *harness.Outbox) {
	t.Helper()
	checker.Require(t, checker.Check(o.DB.CommittedEvents(t, harness.Plain.Checker()), harness.Records(t, o.Topics...)), 0)
}

// forEachSystemd boots a machine for each version. The harness administers kafka-secure.
func forEachSystemd(t *testing.T, test func(*testing.T, *machine)) {
	t.Parallel()
	harness.Setenv(t, "OUTBOXD_TEST_KAFKA", harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE"))
	for _, systemd := range []string{"252", "257"} {
		t.Run(systemd, func(t *testing.T) { test(t, boot(t, systemd)) })
	}
}

// addKafkaUser creates a user who may do anything with topics. Package production checks the page's ACLs.
func addKafkaUser(t *testing.T, name, password string) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...))
	must(t, err)
	defer client.Close()
	admin := kadm.NewClient(client)
	users, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{{User: name, Mechanism: kadm.ScramSha512, Iterations: 4096, Password: password}})
	must(t, err)
	must(t, users.Error())
	acls, err := admin.CreateACLs(t.Context(), kadm.NewACLs().Allow("User:"+name).AllowHosts("*").
		ResourcePatternType(kadm.ACLPatternLiteral).Topics("*").Operations(kadm.OpAll))
	must(t, err)
	for _, acl := range acls {
		must(t, acl.Err)
	}
}

// followProductionPage prepares the servers, and the machine up to the page's first start.
func followProductionPage(t *testing.T, m *machine) (*harness.Outbox, harness.Page) {
	t.Helper()
	harness.Disposable(t, "postgres")
	o := harness.NewOutbox(t, "postgres", 6)
	db := o.DB.(*harness.Postgres)
	kafkaUser, deadLetters := harness.Unique("outboxd-"), harness.Unique("letters-")
	harness.DeleteTopicsLater(t, deadLetters)
	harness.CreateTopic(t, deadLetters, 1, map[string]string{"retention.ms": "-1"})
	page := harness.ReadPage(t, "operate/production.md",
		"db.example:5432/shop", db.Addr()+"/"+db.Name,
		"DATABASE shop", "DATABASE "+db.Name,
		"kafka.example:9093", harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE_SASL_SSL"),
		"REPLICATION=3", "REPLICATION=1",
		"HTTP_ADDR=:8080", "HTTP_ADDR="+harness.FreeAddr(t),
		// Other tests share the broker.
		"USERNAME=outboxd", "USERNAME="+kafkaUser,
		"outboxd.checkpoints", harness.NewCheckpointTopic(t),
		"shop-outbox.dead-letter", deadLetters,
	)

	ca := harness.NewAuthority(t)
	db.EnableTLS(t, ca, "127.0.0.1", time.Hour)
	m.Write(t, "/etc/outboxd/outboxd.env", page.Blocks(t, "The env file", "ini")[0])
	m.Write(t, "/etc/outboxd/db-ca.pem", read(t, ca.File))
	m.Write(t, "/etc/outboxd/kafka-ca.pem", read(t, harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE_CERTIFICATES")+"/ca.pem"))
	m.Shell(t, page.Blocks(t, "The env file", "sh")[0])
	password := m.Run(t, "cat", "/etc/outboxd/db-password")
	for _, statement := range harness.Statements(strings.Join(page.Blocks(t, "Postgres", "sql"), "")) {
		db.Exec(t, strings.ReplaceAll(statement, "DB-PASSWORD", password))
	}
	addKafkaUser(t, kafkaUser, m.Run(t, "cat", "/etc/outboxd/kafka-password"))
	return o, page
}

// The package goes through a first start, a crash, an upgrade and a purge, as the production page sets it up.
func TestPackageInProduction(t *testing.T) {
	forEachSystemd(t, func(t *testing.T, m *machine) {
		const unit, envFile = "outboxd", "/etc/outboxd/outboxd.env"
		m.Run(t, "dpkg", "--install", m.packagePath())
		if state := m.property(t, unit, "ActiveState") + " " + m.property(t, unit, "UnitFileState"); state != "inactive disabled" {
			t.Fatalf("after the installation the unit is %s, want inactive disabled", state)
		}
		o, page := followProductionPage(t, m)
		commands, settings := page.Blocks(t, "First start", "sh"), page.Blocks(t, "First start", "ini")
		enable, status, verify := commands[0], "cd /etc/outboxd && "+strings.TrimSpace(commands[1]), "cd /etc/outboxd && "+commands[2]

		t.Log("first start")
		o.Commit(t, batch)
		m.Write(t, "/etc/systemd/system/outboxd.service.d/override.conf", settings[0]) // as systemctl edit does
		m.Run(t, "systemctl", "daemon-reload")
		m.Shell(t, enable)
		m.waitActive(t, status)
		deliver(t, o)
		m.Shell(t, verify)
		process := "/proc/" + m.property(t, unit, "MainPID")
		requireUnprivileged(t, m.Runner, process)
		if options := mountOptions(t, m.Runner, process, "/etc/outboxd"); !strings.HasPrefix(options, "ro,") {
			t.Errorf("the service has /etc/outboxd mounted with %s, want read-only", options)
		}
		edited := strings.Replace(page.Blocks(t, "The env file", "ini")[0], harness.DatedSnapshot, harness.ExpiredSnapshot, 1)
		m.Write(t, envFile, edited)
		m.Run(t, "systemctl", "restart", unit)
		m.requireExits(t, unit, "exited 0")
		m.waitActive(t, status)
		deliver(t, o)
		if log := m.Run(t, "journalctl", "--identifier", unit); !strings.Contains(log, `"level":"info"`) || regexp.MustCompile(`"level":"(warn|error)"`).MatchString(log) {
			t.Errorf("want a log without warnings in the journal:\n%s", log)
		}

		t.Log("crash")
		m.Shell(t, verify)                                   // the checkpoint has passed every event, so none is repeated
		m.Run(t, "systemctl", "kill", "--signal=STOP", unit) // so that it dies with rows that it has not published
		o.Commit(t, batch)
		m.Run(t, "systemctl", "kill", "--signal=KILL", unit)
		waitDelivered(t, o)
		m.requireExits(t, unit, "exited 0", "killed KILL")
		if restarts := m.property(t, unit, "NRestarts"); restarts != "1" {
			t.Errorf("systemd restarted the service %s times, want once", restarts)
		}

		t.Log("upgrade")
		binary := func() string { return m.Run(t, "readlink", "/proc/"+m.property(t, unit, "MainPID")+"/exe") }
		m.Shell(t, "dpkg-deb --raw-extract "+m.packagePath()+` /tmp/later
			sed -i 's/^Version: .*/&.1/' /tmp/later/DEBIAN/control
			dpkg-deb -Znone --build /tmp/later /tmp/later.deb
			dpkg --install --refuse-downgrade /tmp/later.deb`)
		if got := m.Run(t, "cat", envFile); got != strings.TrimSpace(edited) {
			t.Errorf("the upgrade changed the env file to:\n%s", got)
		}
		if got := binary(); !strings.HasSuffix(got, " (deleted)") {
			t.Errorf("after the upgrade the service runs %s, want the replaced binary until the operator restarts it", got)
		}
		deliver(t, o)
		m.Run(t, "systemctl", "restart", unit)
		m.waitActive(t, status)
		if got := binary(); got != "/usr/bin/outboxd" {
			t.Errorf("after the restart the service runs %s, want the new binary", got)
		}
		deliver(t, o)

		t.Log("purge")
		m.Run(t, "dpkg", "--purge", "outboxd")
		m.requireExits(t, unit, "exited 0", "killed KILL", "exited 0", "exited 0")
		requireTopicsMatch(t, o)
		if state := m.property(t, unit, "LoadState"); state != "not-found" {
			t.Errorf("after the purge the unit is %s, want not-found", state)
		}
		for path, want := range map[string]bool{
			"/usr/bin/outboxd": false,
			envFile:            false,
			"/etc/systemd/system/multi-user.target.wants/outboxd.service": false,
			"/etc/outboxd/db-password":                                    true,
			"/var/lib/outboxd/":                                           true,
		} {
			if got := m.exists(t, path); got != want {
				t.Errorf("after the purge, %s exists: %t, want %t", path, got, want)
			}
		}
	})
}

// configure writes the settings of a new connector to dir, with the URL in source-url or in the env file. Its checkpoint
// is in the state directory. It returns the command that prints the connector's status.
func configure(t *testing.T, m *machine, dir string, urlFile bool) (o *harness.Outbox, status string) {
	t.Helper()
	o = harness.NewOutbox(t, "postgres", 1)
	o.Env["OUTBOXD_CHECKPOINT"] = "file:checkpoint"
	o.Env["OUTBOXD_HTTP_ADDR"] = harness.FreeAddr(t)
	if urlFile {
		m.Write(t, dir+"/source-url", o.Env["OUTBOXD_SOURCE_URL"]+"\n")
		delete(o.Env, "OUTBOXD_SOURCE_URL")
	}
	var lines strings.Builder
	for name, value := range o.Env {
		fmt.Fprintf(&lines, "%s=%s\n", name, value)
	}
	m.Write(t, dir+"/outboxd.env", lines.String())
	m.Shell(t, "find "+dir+" -type f -exec chmod 600 {} +")
	return o, "OUTBOXD_HTTP_ADDR=" + o.Env["OUTBOXD_HTTP_ADDR"] + " outboxd status"
}

func TestTemplateUnitKeepsConnectorsApart(t *testing.T) {
	forEachSystemd(t, func(t *testing.T, m *machine) {
		m.Run(t, "dpkg", "--install", m.packagePath())
		outboxes := map[string]*harness.Outbox{}
		for instance, urlFile := range map[string]bool{"with-url-file": true, "without-url-file": false} {
			o, status := configure(t, m, "/etc/outboxd/"+instance, urlFile)
			m.Run(t, "systemctl", "enable", "--now", "outboxd@"+instance)
			m.waitActive(t, status)
			outboxes[instance] = o
		}
		for _, o := range outboxes {
			deliver(t, o)
		}
		m.Run(t, "dpkg", "--purge", "outboxd")
		for instance, o := range outboxes {
			m.requireExits(t, "outboxd@"+instance, "exited 0")
			requireTopicsMatch(t, o)
			if m.Run(t, "cat", "/var/lib/outboxd-"+instance+"/checkpoint") == "" {
				t.Errorf("the checkpoint of %s is empty", instance)
			}
			if m.exists(t, "/etc/systemd/system/multi-user.target.wants/outboxd@"+instance+".service") {
				t.Errorf("%s is still enabled after the purge", instance)
			}
		}
	})
}

// The archive's unit finds the binary in /usr/local/bin. A drop-in's command gets the URL without the unit's shell.
func TestArchiveWithItsUnit(t *testing.T) {
	forEachSystemd(t, func(t *testing.T, m *machine) {
		m.Shell(t, fmt.Sprintf(`cd "$(mktemp -d)"
			tar -xzf /dist/outboxd_%s_linux_%s.tar.gz
			install -D outboxd /usr/local/bin/outboxd
			cp deploy/systemd/outboxd.service /etc/systemd/system/`, m.version, runtime.GOARCH))
		o, _ := configure(t, m, "/etc/outboxd", true)
		status := strings.TrimSpace(harness.ReadPage(t, "operate/systemd.md").Blocks(t, "Running commands", "sh")[0])
		m.Write(t, "/etc/systemd/system/outboxd.service.d/override.conf", "[Service]\nExecStartPre=/usr/local/bin/outboxd check\n")
		m.Run(t, "systemctl", "daemon-reload")
		m.Run(t, "systemctl", "start", "outboxd")
		m.waitActive(t, status)
		deliver(t, o)
		m.Run(t, "systemctl", "stop", "outboxd")
		m.requireExits(t, "outboxd", "exited 0")
		requireTopicsMatch(t, o)
	})
}

func TestUnconfiguredUnitFailsWithoutRestarting(t *testing.T) {
	forEachSystemd(t, func(t *testing.T, m *machine) {
		m.Run(t, "dpkg", "--install", m.packagePath())
		m.Run(t, "systemctl", "start", "outboxd")
		m.Await(t, "the unit has failed", "systemctl", "is-failed", "outboxd")
		m.requireExits(t, "outboxd", "exited 2")
		m.Await(t, "the journal names the missing setting", "sh", "-c", "journalctl --identifier outboxd | grep 'OUTBOXD_SOURCE_URL is required'")
	})
}
