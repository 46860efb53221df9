// Package login chooses the user and password of each database connection, so that they can be rotated while outboxd
// runs. The operator may change them first on the server, or first in the file from which outboxd reads them.
//
// The credentials are reread for each login. If a server refuses them, they are not sent to it again for a while. If
// that server locks an account after failed logins, they are not resent after that while either. Each process thus
// causes one failed login for each password, so an active instance and a standby stay below the usual limit of three.
//
// While new credentials are unreadable or refused, the last accepted ones are used. Once the server refuses those too,
// the change must have reached it, and the new ones get another try.
//
// [Kept] saves logins altogether, by lending one session to the brief reads of an instance.
package login

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

// rotationTime is the time after a password changes in the file during which it most likely changes on the server too.
const rotationTime = time.Minute

// Credentials are a user and a password. An empty field leaves the URL's in place.
type Credentials struct{ User, Password string }

// Reader returns the configured credentials. warning, if not empty, tells the operator about a change that takes effect
// only after a restart.
type Reader func() (c Credentials, warning string, err error)

// Account is the login state that all connections of one database URL share. It is safe for concurrent use.
type Account struct {
	// Read returns the configured credentials, whether or not a server accepts them.
	Read Reader
	// PasswordFix says where the password comes from, in place of CheckPassword. It may be empty.
	PasswordFix fault.Advice

	servers *Servers

	mu           sync.Mutex
	current      Credentials            // the last that were read
	readAt       time.Time              // when current was last read
	changedAfter time.Time              // the file changed to current after this time
	accepted     map[string]Credentials // by address; removed when the server refuses them
	worked       bool                   // a login has succeeded; until then, the caller reports failures
	denied       map[string]Credentials // by address; the last whose denial was logged
	warned       string                 // the last problem with the file that was logged
}

// NewAccount returns an Account. Accounts that share servers learn of each other's refusals.
func NewAccount(read Reader, servers *Servers) *Account {
	return &Account{Read: read, servers: servers, accepted: map[string]Credentials{}, denied: map[string]Credentials{}}
}

// Plain returns an Account for a fixed user. password may be nil.
func Plain(user string, password func() (string, error)) *Account {
	return NewAccount(func() (c Credentials, _ string, err error) {
		c.User = user
		if password == nil {
			return c, "", nil
		}
		c.Password, err = password()
		if err != nil {
			err = fmt.Errorf("read the source password: %w", err)
		}
		return c, "", err
	}, new(Servers))
}

// Attempt describes a login to one server.
type Attempt struct {
	// Addr identifies the server. Servers count failed logins separately.
	Addr string
	// Factor identifies anything else that authenticates the client, such as its certificate.
	// Refused credentials are tried again when it changes.
	Factor string
	// Connect logs in. After a success, locks says whether the server locks the account after failed logins.
	Connect func(Credentials) (locks bool, err error)
	// WrongPassword reports whether an error of Connect may count towards such a lock.
	WrongPassword func(error) bool
	// Log may be nil.
	Log *zap.Logger
}

// Connect calls at.Connect until it succeeds or no credentials are left to try. It may not call it at all.
func (a *Account) Connect(ctx context.Context, at Attempt) error {
	if at.Log == nil {
		at.Log = zap.NewNop()
	}
	s := a.servers.at(at.Addr)
	done, err := s.waitForTurn(ctx)
	if err != nil {
		return err
	}
	defer done()

	current, readErr := a.reread(at.Log)
	previous, hasPrevious := a.lastAccepted(at.Addr)
	switch {
	case readErr != nil && !hasPrevious:
		return readErr
	case readErr != nil:
		if err := a.try(s, at, previous); err != nil {
			return errors.Join(readErr, err)
		}
		return nil
	case hasPrevious && previous != current:
		return a.rotate(s, at, previous, current)
	}
	return a.try(s, at, current)
}

// MayBeLocked reports whether the server at addr is known to lock an account after failed logins.
func (a *Account) MayBeLocked(addr string) bool { return a.servers.at(addr).locksAnyAccount() }

// rotate logs in with current, which the server has not accepted yet, or else with previous.
func (a *Account) rotate(s *server, at Attempt, previous, current Credentials) error {
	// Whether the server locks a user is known only after that user has logged in. So assume that it treats current's
	// user like the previous one. While previous works, there is no need to risk a lock by retrying current.
	currentWasRefused := s.standingRefusal(current, at.Factor, previous.User) != nil
	if currentWasRefused || a.isRotating(s, previous, current) { // previous goes first
		if err := a.try(s, at, previous); !isDenial(err) {
			return err
		}
		// The server no longer accepts previous, so it has changed, and may accept current by now.
		s.forgetRefusal(current)
		return a.try(s, at, current)
	}

	// Otherwise current goes first. If both are denied, its error is the one to report.
	currentErr := a.try(s, at, current)
	if !isDenial(currentErr) {
		return currentErr
	}
	if err := a.try(s, at, previous); !isDenial(err) {
		return err
	}
	return currentErr
}

// isRotating reports whether the password of an account that can be locked has just changed in the file.
//
// The previous password then goes first. Otherwise there could be two failed logins in a row: the server refuses the
// new password, the operator changes the password there, and the server refuses the previous one. After rotationTime
// the new one goes first, so that a server that accepts both for a while sees no failure at all.
func (a *Account) isRotating(s *server, previous, current Credentials) bool {
	if previous.User != current.User || !s.locksAccount(current.User) {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Since(a.changedAfter) < rotationTime
}

// isDenial reports whether a server has turned the user away, for whatever reason.
func isDenial(err error) bool {
	return fault.Is(err, fault.CodeAccessDenied) || fault.Is(err, fault.CodeGrantMissing)
}

// try logs in with c, unless the server has refused c and it is too early to try again; see server.standingRefusal.
func (a *Account) try(s *server, at Attempt, c Credentials) error {
	if err := s.standingRefusal(c, at.Factor, c.User); err != nil {
		a.recordDenial(at, c, err)
		return err
	}
	locks, err := at.Connect(c)
	if err == nil {
		s.recordSuccess(c, locks)
		a.recordSuccess(at, c)
		return nil
	}
	if at.WrongPassword(err) {
		err = s.recordRefusal(c, at.Factor, a.namePassword(err), a.PasswordFix)
	}
	if isDenial(err) {
		a.recordDenial(at, c, err)
	}
	return err
}

// CheckPassword is the first step of the fix for a refused password. An Account replaces it if it knows more.
var CheckPassword = fault.Do("Check the user and password in OUTBOXD_SOURCE_URL, or OUTBOXD_SOURCE_USER and OUTBOXD_SOURCE_PASSWORD.")

// namePassword puts PasswordFix in the fault of a refused password.
func (a *Account) namePassword(err error) error {
	f := fault.As(err)
	if f == nil || len(a.PasswordFix.Fix) == 0 {
		return err
	}
	if steps := f.Fix; len(steps) > 0 && steps[0].Text == CheckPassword.Fix[0].Text {
		f.SetFix(a.PasswordFix, fault.Advice{Fix: steps[1:]})
	}
	return err
}

// reread returns the configured credentials, and logs a problem with their file once.
func (a *Account) reread(log *zap.Logger) (Credentials, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c, problem, err := a.Read()
	if err != nil {
		problem = err.Error()
	}
	if problem != "" && problem != a.warned {
		if err == nil {
			log.Warn(problem)
		} else if a.worked {
			log.Warn("cannot use the file with the database credentials; the previous ones stay in use, and no events are lost", errorFields(err)...)
		}
	}
	a.warned = problem
	if err != nil {
		return Credentials{}, err
	}

	if c != a.current && a.worked {
		a.changedAfter = a.readAt   // the previous read still found the old credentials
		a.servers.forgetRefusals(c) // an earlier password may have come back
	}
	a.current = c
	a.readAt = time.Now()
	return c, nil
}

func (a *Account) lastAccepted(addr string) (Credentials, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c, ok := a.accepted[addr]
	return c, ok
}

// recordSuccess remembers that the server accepts c, and logs that if it ends a rotation or follows a logged denial.
func (a *Account) recordSuccess(at Attempt, c Credentials) {
	a.mu.Lock()
	defer a.mu.Unlock()
	previous, hasPrevious := a.accepted[at.Addr]
	_, wasDenied := a.denied[at.Addr]
	rotated := hasPrevious && previous != c
	if c == a.current && (wasDenied || rotated) {
		at.Log.Info("the database accepts the current credentials", zap.String("user", c.User))
		delete(a.denied, at.Addr)
	}
	a.accepted[at.Addr] = c
	a.worked = true
}

// recordDenial logs the first denial of c. Background connections would otherwise fail unnoticed while the open ones
// work.
func (a *Account) recordDenial(at Attempt, c Credentials, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.accepted[at.Addr] == c {
		delete(a.accepted, at.Addr)
	}
	last, wasDenied := a.denied[at.Addr]
	alreadyLogged := wasDenied && last == c
	if !a.worked || alreadyLogged {
		return
	}
	a.denied[at.Addr] = c
	at.Log.Warn("the database refused a login; open connections keep working, and no events are lost",
		append(errorFields(err), zap.String("user", c.User))...)
}

func errorFields(err error) []zap.Field {
	if f := fault.As(err); f != nil {
		return []zap.Field{zap.Error(err), zap.String("code", f.Code), zap.Stringer("fix", f.Fix.Advice())}
	}
	return []zap.Field{zap.Error(err)}
}
