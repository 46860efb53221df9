package pipeline

import (
	"context"
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/database"
)

// ActiveInstance is where a standby sends an operator. It is the instance that has signed the checkpoint, but only if it
// did so under the session that holds the lease now. The last save alone proves nothing: its author may have crashed a
// second ago, and the holder may be a command, or a release that signs nothing.
type ActiveInstance struct {
	Host    string `json:"host"`
	Address string `json:"address,omitempty"` // on which it listens
	// CommandAddress is the OUTBOXD_HTTP_ADDR that a command on Host must be given, or "" if that of the host's settings
	// will do.
	CommandAddress string `json:"command_address,omitempty"`
	SharesHost     bool   `json:"shares_host,omitempty"` // with the standby
}

// findActive returns nil unless saver is the holder of the lease. self is this instance.
func findActive(self, saver checkpoint.Instance, holder string) *ActiveInstance {
	// A server that has restarted gives out the same session ids again, so an instance's own save can seem to match.
	isOwn := saver.Host == self.Host && saver.Address == self.Address
	if isOwn || !database.HasSession(holder, saver.Session) {
		return nil
	}
	a := &ActiveInstance{Host: saver.Host, Address: saver.Address, SharesHost: saver.Host == self.Host}
	if saver.Address != self.Address && staysOnHost(saver.Address) {
		a.CommandAddress = saver.Address
	}
	return a
}

// staysOnHost reports whether a command with this OUTBOXD_HTTP_ADDR connects to its own host. Whoever can write the
// checkpoint chooses the address, and a pasted command must not send them the token.
func staysOnHost(address string) bool {
	host, _, err := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return err == nil && (host == "" || host == "localhost" || ip.IsLoopback() || ip.IsUnspecified())
}

// String says where the instance is, as in "on web-2".
func (a *ActiveInstance) String() string {
	if a.SharesHost && a.Address != "" {
		return "on " + a.Host + " at " + a.Address
	}
	return "on " + a.Host
}

// Command returns a command line of outboxd, changed so that on a.Host it reaches the instance.
func (a *ActiveInstance) Command(line string) string {
	if a.CommandAddress == "" {
		return line
	}
	return "OUTBOXD_HTTP_ADDR=" + cmdline.ShellWord(a.CommandAddress) + " " + line
}

// Place completes the words "run this", for a command line from Command.
func (a *ActiveInstance) Place() string {
	if a.SharesHost && a.CommandAddress == "" {
		return "on " + a.Host + ", with that instance's OUTBOXD_HTTP_ADDR"
	}
	return "on " + a.Host
}

// StandbyError wraps the fault with which a standby refuses a command, if it knows where to send the operator.
type StandbyError struct {
	error
	Active *ActiveInstance
}

func (e StandbyError) Unwrap() error { return e.error }

// refuseAsStandby returns the error for a command that has reached a standby.
func refuseAsStandby(s *Status) error {
	if s.Active == nil {
		return wrongState(nil, "this instance is a standby", askHolder(s.Holder))
	}
	return StandbyError{
		error: wrongState(nil, "this instance is a standby, and the active one is "+s.Active.String(),
			fault.Do("Nothing was done. Run the command %s.", s.Active.Place())),
		Active: s.Active,
	}
}

// signDelay is how long a session with exactly-once delivery leaves the signature to the commit of its first events.
// Nothing is published during a commit, so one of its own would delay them.
const signDelay = time.Second

// signSoon makes a session that saves nothing else commit once, so that standbys can name this instance. With
// at-least-once delivery, resave has done that. The caller must call stop when the session has ended.
func (s *supervisor) signSoon(session *session) (stop func() bool) {
	if s.checkpoints.isSigned() {
		return func() bool { return false }
	}
	loaded := s.status.current().LastSaved
	return time.AfterFunc(signDelay, func() {
		if s.status.current().LastSaved.Equal(loaded) {
			session.tracker.noteChange()
		}
	}).Stop
}

// signPaused signs the checkpoint of a paused connector. The time of the save stays: a recovery takes it for a time at
// which the position was good, and a paused instance has not opened the log.
func (s *supervisor) signPaused(ctx context.Context) {
	if s.checkpoints.isSigned() {
		return
	}
	// It has what the takeover has found, such as a break. After this commit, the next takeover would not find that again.
	c := s.checkpoints.current()
	c.SavedAt = s.checkpoints.last.SavedAt
	c.Sign(s.checkpoints.self)
	if err := s.saveBetweenSessions(ctx, c); err != nil { // standbys then describe this instance as the database sees it
		s.cfg.Log.Debug("save this instance's name", zap.Error(err))
	}
}
