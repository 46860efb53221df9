package mysqlsource

import (
	"context"
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// sharedName is a database with the tables outbox and billing, and two other databases for URLs to name.
type sharedName struct{ tables, a, b testDB }

func newSharedName(t *testing.T, server string) sharedName {
	t.Helper()
	s := sharedName{newDatabase(t, server, smallTable), newDatabase(t, server, "DO 0"), newDatabase(t, server, "DO 0")}
	s.tables.exec(t, "CREATE TABLE billing LIKE outbox")
	return s
}

// tryLease returns the lease of an instance whose URL names url, or nil if the instance has to stand by.
func (s sharedName) tryLease(t *testing.T, url testDB, tables ...string) database.Lease {
	t.Helper()
	c := url.config()
	c.Name = s.tables.config().Name
	c.Tables = nil
	for _, name := range tables {
		c.Tables = append(c.Tables, source.TableName{Schema: s.tables.name, Name: name})
	}
	ctx, standBy := context.WithCancel(t.Context())
	defer standBy()
	lease, err := newSource(t, c).Acquire(ctx, func(string) { standBy() })
	if err != nil && ctx.Err() == nil {
		t.Fatal(err)
	}
	if err != nil {
		return nil
	}
	t.Cleanup(func() { _ = lease.Release(context.Background()) })
	return lease
}

// releasedLock spells the name of a lock as the last release does.
func (s sharedName) releasedLock(kind, name string) string {
	sum := sha256.Sum256([]byte(s.tables.config().Name + " " + name))
	return fmt.Sprintf("outboxd/%s/%x", kind, sum[:16])
}

func TestConnectorsWithOneNameHaveTheirOwnLeases(t *testing.T) {
	t.Parallel()
	eachImmediately(t, flavors, func(t *testing.T, server string) {
		s := newSharedName(t, server)
		first := s.tryLease(t, s.a, "outbox")
		second := s.tryLease(t, s.b, "billing")
		if first == nil || second == nil {
			t.Fatalf("the first is active: %t; the second: %t", first != nil, second != nil)
		}
		if s.tryLease(t, s.tables, "billing") != nil {
			t.Error("an instance with the second one's table is active too")
		}

		s.tables.exec(t, "CREATE TABLE audit LIKE outbox")
		if s.tryLease(t, s.tables, "audit") == nil {
			t.Fatal("a third one, whose URL names the tables' database, stands by")
		}
		_ = first.Release(t.Context())
		if s.tables.session(t).value(t, "SELECT GET_LOCK(?, 0)", s.releasedLock("database", s.tables.name)) != "0" {
			t.Error("a release can take the third one's lease")
		}
		if !second.Valid() {
			t.Error("the second has lost its lease")
		}
	})
}

func TestInstancesOfOneConnectorShareALease(t *testing.T) {
	t.Parallel()
	each(t, narrowed(flavors, "mariadb"), func(t *testing.T, server string) {
		s := newSharedName(t, server)
		if s.tryLease(t, s.a, "outbox") == nil {
			t.Fatal("the first instance stands by")
		}
		if s.tryLease(t, s.a, "billing") != nil {
			t.Error("an instance with the same URL is active too")
		}
		if s.tryLease(t, s.b, "billing", "outbox") != nil {
			t.Error("an instance with a table in common is active too")
		}
	})
}

func TestLeaseExcludesTheLastRelease(t *testing.T) {
	t.Parallel()
	each(t, narrowed(flavors, "mysql"), func(t *testing.T, server string) {
		s := newSharedName(t, server)
		release := s.tables.session(t)
		locks := map[string]string{"the URL's database": s.releasedLock("database", s.a.name), "the table": s.releasedLock("table", s.tables.name+".outbox")}
		for what, lock := range locks {
			release.exec(t, "DO GET_LOCK(?, ?)", lock, patience.Seconds())
			if s.tryLease(t, s.a, "outbox") != nil {
				t.Fatalf("active beside a release that has locked %s", what)
			}
			release.exec(t, "DO RELEASE_LOCK(?)", lock)
		}

		if s.tryLease(t, s.a, "outbox") == nil {
			t.Fatal("still a standby after the release has stopped")
		}
		for what, lock := range locks {
			if release.value(t, "SELECT GET_LOCK(?, 0)", lock) != "0" {
				t.Errorf("a release can lock %s", what)
			}
		}
	})
}
