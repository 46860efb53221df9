package login

import (
	"context"
	"sync"
	"time"

	"github.com/outboxd/outboxd/fault"
)

const (
	// retryInterval is how long a refused password is not sent again, if the server does not lock the account.
	retryInterval = 30 * time.Second
	// turnTimeout is how long a login waits for another one, which may hang, if the server locks no account.
	turnTimeout = time.Second
)

// Servers remembers which passwords each database server has refused, and makes the logins to one server take turns,
// because a server may lock an account after a few failures. The zero value is ready for concurrent use.
type Servers struct {
	mu     sync.Mutex
	byAddr map[string]*server
}

func (all *Servers) at(addr string) *server {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byAddr == nil {
		all.byAddr = map[string]*server{}
	}
	if all.byAddr[addr] == nil {
		all.byAddr[addr] = &server{
			turn:     make(chan struct{}, 1),
			locking:  map[string]bool{},
			refusals: map[Credentials]refusal{},
		}
	}
	return all.byAddr[addr]
}

func (all *Servers) forgetRefusals(c Credentials) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, s := range all.byAddr {
		s.forgetRefusal(c)
	}
}

// server is what is known about the logins at one address. Its maps need no size limit, because they gain at most one
// entry each time that the credentials change.
type server struct {
	turn chan struct{} // full during a login, because concurrent ones would each count as a failure

	mu       sync.Mutex
	locking  map[string]bool // the users that the server locks after failed logins, as of their last success
	refusals map[Credentials]refusal
}

// refusal is a login that failed with a wrong password. While it stands, its error is returned without another login.
type refusal struct {
	factor string // see Attempt.Factor
	at     time.Time
	err    error
}

func (s *server) locksAnyAccount() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.locking) > 0
}

func (s *server) locksAccount(user string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.locking[user]
}

// waitForTurn waits until no other login is in progress. The caller calls done after its own login. If the server is
// not known to lock accounts, the caller goes ahead after turnTimeout even without its turn.
func (s *server) waitForTurn(ctx context.Context) (done func(), _ error) {
	var timeout <-chan time.Time
	if !s.locksAnyAccount() {
		timeout = time.After(turnTimeout)
	}
	select {
	case s.turn <- struct{}{}:
		return func() { <-s.turn }, nil
	case <-timeout:
		return func() {}, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// standingRefusal returns the server's refusal of c, or nil if c may be tried. A refusal stands for retryInterval, or
// indefinitely if the server locks policyUser after failed logins. policyUser is c.User or, while the credentials are
// being changed, the previous user. A refusal does not apply if factor has changed.
func (s *server) standingRefusal(c Credentials, factor, policyUser string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, refused := s.refusals[c]
	if !refused || r.factor != factor {
		return nil
	}
	if !s.locking[policyUser] && time.Since(r.at) >= retryInterval {
		return nil
	}
	return r.err
}

// recordRefusal remembers that the server has refused c with err, and returns the error to report while that stands.
// fix is Account.PasswordFix.
func (s *server) recordRefusal(c Credentials, factor string, err error, fix fault.Advice) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := fault.As(err); f != nil && s.locking[c.User] {
		if len(fix.Fix) == 0 {
			fix = fault.Do("Put the right password in its file.")
		}
		err = fault.New(f.Code, fault.ExitConfig, f.Err, f.Found,
			fault.Detail("The password is not tried again because the server would lock the account."),
			fix,
			fault.Do("If it is not in a file, or you correct the account on the server instead, restart outboxd."))
	}
	s.refusals[c] = refusal{factor: factor, at: time.Now(), err: err}
	return err
}

func (s *server) forgetRefusal(c Credentials) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.refusals, c)
}

// recordSuccess notes that the server has accepted c. locks says whether it would lock c.User after failed logins.
func (s *server) recordSuccess(c Credentials, locks bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.refusals, c)
	if locks {
		s.locking[c.User] = true
	} else {
		delete(s.locking, c.User)
	}
}
