package login

import (
	"context"
	"sync"
	"time"
)

// Session is a database connection. Its dynamic type must be a pointer.
type Session interface{ Close() }

// Kept saves logins by keeping one session between the calls that borrow it. It does so only while some caller has asked
// for that with Keep, so a source has nothing to close. The sources of a running instance share one Kept.
//
// It is safe for concurrent use. A nil Kept keeps nothing.
type Kept struct {
	mu       sync.Mutex
	keepers  int
	session  Session       // also while it is borrowed; nil if there is none
	loggedIn time.Time     // of the latest adopted session
	returned chan struct{} // closed at the end of the loan; nil if the session is idle
}

// Keep makes k keep a session until stop is called. The last stop drops it. stop may be called more than once.
func (k *Kept) Keep() (stop func()) {
	if k == nil {
		return func() {}
	}
	k.update(func() Session {
		k.keepers++
		return k.session
	})
	return sync.OnceFunc(func() {
		k.update(func() Session {
			if k.keepers--; k.keepers == 0 {
				return nil
			}
			return k.session
		})
	})
}

// IsWanted reports whether Adopt would keep a session.
func (k *Kept) IsWanted() bool {
	if k == nil {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.keepers > 0
}

// Adopt puts a new session in place of the kept one, as if the caller had borrowed it. It does nothing if it has already
// adopted one that logged in later, and may thus be on a new primary.
func (k *Kept) Adopt(s Session, loggedIn time.Time) {
	k.update(func() Session {
		if k.keepers == 0 || loggedIn.Before(k.loggedIn) {
			return k.session
		}
		k.loggedIn = loggedIn
		return s
	})
}

// DropIf forgets the kept session if it is stale. That closes it, or leaves that to its borrower.
func (k *Kept) DropIf(stale func(Session) bool) {
	k.update(func() Session {
		if k.session != nil && stale(k.session) {
			return nil
		}
		return k.session
	})
}

// update replaces the session with the result of next, which runs under the lock. A new session begins on loan.
func (k *Kept) update(next func() Session) {
	if k == nil {
		return
	}
	k.mu.Lock()
	old, wasIdle := k.session, k.returned == nil
	k.session = next()
	replaced := k.session != old
	if replaced {
		k.endLoan()
		if k.session != nil {
			k.returned = make(chan struct{})
		}
	}
	k.mu.Unlock()
	if replaced && old != nil && wasIdle {
		old.Close()
	}
}

func (k *Kept) endLoan() {
	if k.returned != nil {
		close(k.returned)
		k.returned = nil
	}
}

// Borrow returns the kept session. The result is nil if there is none, or if another caller does not return it within
// patience.
func (k *Kept) Borrow(ctx context.Context, patience time.Duration) Session {
	if k == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		k.mu.Lock()
		s, returned := k.session, k.returned
		if s != nil && returned == nil {
			k.returned = make(chan struct{})
		}
		k.mu.Unlock()
		if returned == nil {
			return s
		}
		select {
		case <-returned:
		case <-ctx.Done():
			return nil
		}
	}
}

// Return ends the use of a session, and reports whether k keeps it. If not, the caller must close it.
func (k *Kept) Return(s Session, reusable bool) (kept bool) {
	if k == nil {
		return false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.session == nil || s != k.session {
		return false
	}
	k.endLoan()
	if !reusable {
		k.session = nil
	}
	return reusable
}
