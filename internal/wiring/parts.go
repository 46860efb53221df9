// Package wiring makes what a configuration describes: the source, the checkpoint store, the dead-letter log, Kafka's
// clients and the provers. Making one opens no connection.
//
// A command or an instance calls [New] once, and hands the [Parts] down. The packages below this one, such as those of
// internal/accounting, can reach only the servers that they are given.
package wiring

import (
	"strings"

	"github.com/outboxd/outboxd/internal/client/awsauth"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source/login"
)

// Parts makes the parts of one connector. It owns what they share: the state of the database logins, and the tokens
// and connections of Kafka's clients. It is safe for concurrent use.
type Parts struct {
	*config.Config

	user                       *user // of the sources
	maintenanceUser, setupUser *user

	signer   *awsauth.Signer // nil unless the database or Kafka uses IAM
	security kafkaconn.Security
}

// user is a database URL with the state that its connections share.
type user struct {
	config.Login
	account *login.Account
	session *login.Kept // for brief reads; nil in a command
}

// New returns the parts of a command.
func New(c *config.Config) *Parts {
	p := &Parts{Config: c}
	if c.UsesAWS() {
		p.signer = &awsauth.Signer{SessionName: strings.TrimSuffix("outboxd-"+c.Name, "-")}
	}
	p.security = p.newSecurity()

	servers := new(login.Servers)
	newUser := func(l config.Login) *user {
		if l.URL == "" && p.user != nil { // the source's user does this job too
			return p.user
		}
		account := login.NewAccount(l.ReadCredentials, servers)
		account.PasswordFix = l.PasswordFix
		return &user{Login: l, account: account}
	}
	p.user = newUser(c.Source.Login)
	p.maintenanceUser = newUser(c.Maintenance.Login)
	p.setupUser = newUser(c.SetupURL)
	return p
}

// NewInstance returns the parts of a running instance, whose sources share one session for their brief reads.
func NewInstance(c *config.Config) *Parts {
	p := New(c)
	p.user.session = new(login.Kept)
	return p
}

// For returns the parts for a changed copy of the configuration, such as one with fewer tables or another store. They
// log in as p does and share its connections, so changed must have the same brokers.
func (p *Parts) For(changed *config.Config) *Parts {
	other := *p
	other.Config = changed
	return &other
}

// AsMaintenanceUser returns the parts whose sources log in by OUTBOXD_MAINTENANCE_URL, if that is set.
func (p *Parts) AsMaintenanceUser() *Parts { return p.as(p.maintenanceUser) }

// AsSetupUser returns the parts whose sources log in by OUTBOXD_SETUP_URL, if that is set.
func (p *Parts) AsSetupUser() *Parts { return p.as(p.setupUser) }

func (p *Parts) as(u *user) *Parts {
	other := *p
	other.user = u
	return &other
}
