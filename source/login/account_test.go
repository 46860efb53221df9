package login

import (
	"cmp"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
)

var errWrongPassword = errors.New("wrong password")

// rig is an Account with a file, and a server with valid credentials.
type rig struct {
	t       *testing.T
	account *Account
	log     *zap.Logger
	warned  *observer.ObservedLogs

	file    Credentials
	fileErr error
	factor  string

	valid, retained   Credentials // retained: as with MySQL's RETAIN CURRENT PASSWORD
	next              Credentials // if set, becomes valid right after the next attempt
	locks             bool
	mu                sync.Mutex
	failures, longest int // consecutive ones
}

var first, second = Credentials{"u", "1"}, Credentials{"u", "2"}

// withRig runs test after a successful login with first.
func withRig(t *testing.T, locks bool, test func(r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		core, warned := observer.New(zap.WarnLevel)
		r := &rig{t: t, file: first, valid: first, locks: locks, log: zap.New(core), warned: warned}
		r.account = NewAccount(func() (Credentials, string, error) { return r.file, "", r.fileErr }, new(Servers))
		r.expect(true)
		test(r)
	})
}

func (r *rig) connect(a *Account) error {
	return a.Connect(r.t.Context(), Attempt{
		Addr: "db", Factor: r.factor, Log: r.log, WrongPassword: func(err error) bool { return errors.Is(err, errWrongPassword) },
		Connect: func(c Credentials) (bool, error) {
			time.Sleep(10 * time.Millisecond)
			r.mu.Lock()
			defer r.mu.Unlock()
			accepted := c == r.valid || c == r.retained
			r.valid = cmp.Or(r.next, r.valid)
			if accepted {
				r.failures = 0
				return r.locks, nil
			}
			r.failures++
			r.longest = max(r.longest, r.failures)
			return false, fault.Config(fault.CodeAccessDenied, "", errWrongPassword, "authentication failed")
		},
	})
}

// expect makes several logins at once.
func (r *rig) expect(success bool) {
	r.t.Helper()
	var logins sync.WaitGroup
	for range 5 {
		logins.Go(func() {
			if err := r.connect(r.account); (err == nil) != success {
				r.t.Errorf("file %v, server %v: error %v", r.file, r.valid, err)
			}
		})
	}
	logins.Wait()
}

func (r *rig) expectCounts(failuresInARow, warnings int) {
	r.t.Helper()
	if r.longest != failuresInARow || r.warned.Len() != warnings {
		r.t.Errorf("%d failures in a row and %d warnings, want %d and %d", r.longest, r.warned.Len(), failuresInARow, warnings)
	}
}

func TestServerChangesFirst(t *testing.T) {
	withRig(t, true, func(r *rig) {
		r.valid = second
		r.expect(false)
		time.Sleep(24 * time.Hour)
		r.expect(false)
		if r.connect(NewAccount(r.account.Read, r.account.servers)) == nil {
			r.t.Error("another URL of the account logged in")
		}
		r.file = second
		r.expect(true)
		r.expectCounts(1, 1)
	})
}

func TestFileChangesFirst(t *testing.T) {
	for _, next := range []Credentials{second, {"other", "2"}} {
		withRig(t, true, func(r *rig) {
			r.file = next
			r.expect(true)
			time.Sleep(time.Hour)
			r.expect(true)
			r.valid = next
			r.expect(true)
			r.expectCounts(1, 2)
		})
	}
}

// Trying the new password just before the change and the old one just after it would leave neither.
func TestServerChangesDuringLogin(t *testing.T) {
	withRig(t, true, func(r *rig) {
		r.file, r.next = second, second
		r.expect(true)
		r.expectCounts(1, 1)
	})
}

// With both passwords valid for a while, any number of instances can share an account.
func TestRetainedPasswordCausesNoFailure(t *testing.T) {
	for _, logsInMeanwhile := range []bool{true, false} {
		withRig(t, true, func(r *rig) {
			r.file, r.valid, r.retained = second, second, first
			if logsInMeanwhile {
				r.expect(true)
			}
			time.Sleep(time.Minute)
			r.retained = Credentials{}
			r.expect(true)
			r.expectCounts(0, 0)
		})
	}
}

func TestEarlierPasswordComesBack(t *testing.T) {
	withRig(t, true, func(r *rig) {
		for _, next := range []Credentials{second, first, second} {
			r.valid = next
			r.expect(false)
			r.file = next
			r.expect(true)
		}
		r.expectCounts(1, 3)
	})
}

func TestRetriesIfServerDoesNotLock(t *testing.T) {
	withRig(t, false, func(r *rig) {
		r.valid = second
		r.expect(false)
		r.valid = first
		time.Sleep(retryInterval)
		r.expect(true)
		r.expectCounts(1, 1)
	})
}

func TestRetriesWithNewCertificate(t *testing.T) {
	withRig(t, true, func(r *rig) {
		r.valid = Credentials{}
		r.expect(false)
		r.valid, r.factor = first, "renewed"
		r.expect(true)
	})
}

func TestNewUserIsCreatedAfterOldOneIsDropped(t *testing.T) {
	withRig(t, true, func(r *rig) {
		r.file, r.valid = Credentials{"other", "2"}, Credentials{}
		r.expect(false)
		r.valid = r.file
		time.Sleep(retryInterval)
		r.expect(true)
	})
}

func TestUnreadableFileLeavesPreviousCredentials(t *testing.T) {
	withRig(t, true, func(r *rig) {
		r.file, r.fileErr = Credentials{}, errors.New("empty")
		r.expect(true)
		r.expectCounts(0, 1)
		r.valid = second
		r.expect(false)
		r.file, r.fileErr = second, nil
		r.expect(true)
		r.expectCounts(1, 2)
	})
}
