package mysqlsource

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/harness"
)

var riskyAdvice = regexp.MustCompile(`outboxd recover|checkpoint (set|delete)|OUTBOXD_START|empty the table`)

// wantNamedFirst requires a fix that names a setting before any step that could lose events.
func wantNamedFirst(t *testing.T, err error, setting string) {
	t.Helper()
	f := fault.As(err)
	if f == nil {
		t.Fatalf("got %v, want an error with a fix", err)
	}
	if !strings.Contains(riskyAdvice.Split(f.Fix.String(), 2)[0], setting) {
		t.Errorf("%v\nthe fix does not name %s first: %s", err, setting, f.Fix)
	}
}

func TestMistypedSettingIsNamedFirst(t *testing.T) {
	t.Parallel()
	d := newKeyedDatabase(t, "mariadb-defaults", 1)
	s := newSource(t, d.config())
	for _, mode := range []source.Start{source.StartAuto, source.StartResume} { // a mistyped name has no checkpoint
		_, err := s.Begin(t.Context(), database.First{Mode: mode})
		wantNamedFirst(t, err, "OUTBOXD_NAME")
	}
	now, err := s.Begin(t.Context(), database.First{Mode: source.StartNow})
	if err != nil {
		t.Fatal(err)
	}
	for _, at := range []source.Position{now, beginSnapshot(t, s)} { // another server has other files
		wantNamedFirst(t, s.ValidatePosition(t.Context(), withField(t, at, "file", "binlog.777777")), "OUTBOXD_SOURCE_URL")
		wantNamedFirst(t, s.ValidatePosition(t.Context(), addToOffset(t, at, 1<<30)), "OUTBOXD_SOURCE_URL")
	}
}

// A connection error that a retry cannot fix exits with its cause, and check prints the same fix.
func TestPermanentConnectionErrors(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		for option, want := range map[string]string{
			"ACCOUNT LOCK": "unlock", "PASSWORD EXPIRE": "new password", "WITH MAX_USER_CONNECTIONS 1": "MAX_USER_CONNECTIONS", "": "init_connect",
		} {
			t.Run(want, func(t *testing.T) {
				d := newDatabase(t, server, smallTable)
				s := newSource(t, d.newAccount(t, option).config(d, true, ""))
				w := d.session(t, "SET sql_log_bin = 0")
				if option == "" {
					w.setGlobal(t, "init_connect", "'DELETE FROM missing.audit'")
				}
				_, err := s.Acquire(t.Context(), nil)
				f := fault.As(err)
				if f == nil || f.Exit != fault.ExitConfig || !strings.Contains(f.Fix.String(), want) {
					t.Fatalf("acquire: %v", err)
				}
				harness.Eventually(t, "check prints the fix", func() bool { return hasFix(s.Check(t.Context()), f.Fix.String()) })
				if strings.HasPrefix(f.Fix.String(), "ALTER ") {
					w.exec(t, f.Fix.String())
					begin(t, s)
				}
			})
		}
	})
}

// A full server is retried, and check names the limit.
func TestTooManyConnections(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		for range 10 {
			d.session(t)
		}
		d.session(t).setGlobal(t, "max_connections", "10")
		s := newSource(t, d.config())
		if _, err := s.Acquire(t.Context(), nil); err == nil || fault.As(err) != nil || !strings.Contains(err.Error(), "Too many connections") {
			t.Errorf("acquire: %v", err)
		}
		if r := resultOf(t, s, "mysql.reachable"); r.Status != preflight.StatusFail || !strings.Contains(strings.Join(r.FixLines(), " "), "max_connections") {
			t.Errorf("check: %+v", r)
		}
	})
}
