package checkpoint

import (
	"net"
	"regexp"
	"time"
)

// Instance identifies the running instance that made a save, so that an operator can be sent to it.
type Instance struct {
	Host    string `json:"host"`
	Address string `json:"address,omitempty"` // OUTBOXD_HTTP_ADDR; empty if it does not listen
	Session string `json:"session,omitempty"` // database.Lease.Session of the lease under which it saved
}

// signature is an Instance together with the save that it made.
type signature struct {
	by      Instance
	savedAt time.Time
}

// Sign records that by makes this save. c.SavedAt must be final.
func (c *Checkpoint) Sign(by Instance) {
	c.signature = signature{}
	if by.Host != "" {
		c.signature = signature{by, c.SavedAt}
	}
}

// IsSignedBy reports whether Sign(by) would change nothing.
func (c Checkpoint) IsSignedBy(by Instance) bool {
	signed := c
	signed.Sign(by)
	return signed.SavedBy() == c.SavedBy()
}

// SavedBy returns the instance that made this save, or the zero value if a command or an earlier release did. A command
// that changes a loaded checkpoint gives it a new SavedAt, and so never passes for the instance that saved before it.
//
// No checksum covers the stored names, and they are shown to an operator. So one that is not plain is left out.
func (c Checkpoint) SavedBy() Instance {
	by := c.signature.by
	if !c.signature.savedAt.Equal(c.SavedAt) || !plainHost.MatchString(by.Host) {
		return Instance{}
	}
	if _, _, err := net.SplitHostPort(by.Address); err != nil || !plainAddress.MatchString(by.Address) {
		by.Address = ""
	}
	return by
}

var (
	plainHost    = regexp.MustCompile(`^\w[\w.-]*$`)
	plainAddress = regexp.MustCompile(`^[\w.:%\[\]-]*:[1-9]\d*$`) // port 0 asks for any, so nobody can connect to it
)
