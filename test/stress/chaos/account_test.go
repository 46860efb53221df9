package chaos

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"

	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	urlFile      = "OUTBOXD_SOURCE_URL_FILE"
	passwordFile = "OUTBOXD_SOURCE_PASSWORD_FILE"
)

// account is the database user of the connectors.
type account struct{ user, password string }

func (r *run) newAccount() account {
	return account{harness.Unique("relay_"), harness.Unique("secret-")}
}

func (r *run) createAccount(a account) {
	r.detail("create %s", a.user)
	if my := r.mysql(); my != nil {
		r.exec(fmt.Sprintf("CREATE USER %s IDENTIFIED BY '%s' ACCOUNT LOCK", a.user, a.password),
			"GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+a.user,
			fmt.Sprintf("GRANT SELECT ON %s.* TO %s", my.Name, a.user),
			"ALTER USER "+a.user+" ACCOUNT UNLOCK")
		return
	}
	r.exec(fmt.Sprintf("CREATE ROLE %s LOGIN REPLICATION PASSWORD '%s' IN ROLE cdc", a.user, a.password))
}

func (r *run) dropAccount(a account) {
	r.detail("drop %s", a.user)
	r.allowLogins(a, false)
	r.terminateSessions()
	if r.mysql() != nil {
		r.exec("DROP USER " + a.user)
		return
	}
	r.exec("REASSIGN OWNED BY "+a.user+" TO cdc", "DROP ROLE "+a.user)
}

func (r *run) allowLogins(a account, allow bool) {
	postgres, mysql := "NOLOGIN", "ACCOUNT LOCK"
	if allow {
		postgres, mysql = "LOGIN", "ACCOUNT UNLOCK"
	}
	if r.mysql() != nil {
		r.exec("ALTER USER " + a.user + " " + mysql)
	} else {
		r.exec("ALTER ROLE " + a.user + " " + postgres)
	}
}

// writeCredentials stores r.account in the hosts' files. One host has the password in the URL, the other in a file of its own.
func (r *run) writeCredentials() {
	for _, h := range r.hosts() {
		login := r.account.user + ":" + r.account.password
		if path := h.secrets[passwordFile]; path != "" {
			login = r.account.user
			r.replaceFile(path, r.account.password)
		}
		scheme, _, _ := strings.Cut(r.url(h), "://")
		_, address, _ := strings.Cut(r.url(h), "@")
		r.replaceFile(h.secrets[urlFile], scheme+"://"+login+"@"+address)
	}
}

func (r *run) replaceFile(path, text string) {
	if err := os.WriteFile(path+".new", []byte(text+"\n"), 0o600); err != nil {
		r.t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		r.t.Fatal(err)
	}
}

// terminateSessions ends all of outboxd's sessions on the primary, including the lease and those that purge.
func (r *run) terminateSessions() {
	r.detail("terminate outboxd's sessions")
	if r.postgres() != nil {
		r.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'cdc' OR usename LIKE 'relay%'")
		return
	}
	for _, id := range r.queryInts("SELECT id FROM information_schema.processlist WHERE user = DATABASE() OR user LIKE 'relay%'") {
		_, _ = r.primary.SQL().ExecContext(r.t.Context(), fmt.Sprint("KILL ", id)) // fails if the session has ended
	}
}

// lockAccount rejects outboxd's new connections. Only an instance that is starting may exit.
func (r *run) lockAccount(*rand.Rand) func() {
	r.justify("access_denied")
	r.allowLogins(r.account, false)
	r.terminateSessions()
	return func() { r.allowLogins(r.account, true) }
}

// rotatePassword changes the password on the server and in the files, in either order.
func (r *run) rotatePassword(random *rand.Rand) func() {
	r.account.password = r.newAccount().password
	statement := fmt.Sprintf("ALTER ROLE %s PASSWORD '%s'", r.account.user, r.account.password)
	if r.mysql() != nil {
		statement = fmt.Sprintf("ALTER USER %s IDENTIFIED BY '%s'", r.account.user, r.account.password)
	}
	return r.rotate(random, func() { r.detail("change the password"); r.exec(statement) })
}

// rotateUser replaces the user, as Vault does.
func (r *run) rotateUser(random *rand.Rand) func() {
	old := r.account
	r.account = r.newAccount()
	return r.rotate(random, func() {
		r.createAccount(r.account)
		r.dropAccount(old)
	})
}

// rotate begins with the server or with the files, makes outboxd reconnect, and ends with the other.
func (r *run) rotate(random *rand.Rand, changeServer func()) func() {
	r.justify("access_denied")
	first, second := changeServer, func() { r.detail("write the files"); r.writeCredentials() }
	if random.IntN(2) == 0 {
		first, second = second, first
	}
	first()
	r.terminateSessions()
	return second
}
