package recovery

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// deliverCustomer delivers 44 events of aggregate 0 among others, and the last event is one of them.
func (s *shop) deliverCustomer() {
	s.T.Helper()
	p := s.StartActive()
	for range 44 {
		s.must(s.begin(0).insert(1).insert(2).commit())
		s.must(s.begin(0).insert(0).commit())
	}
	s.waitDelivered()
	p.Stop(s.T)
}

func (s *shop) eraseCustomer() {
	s.T.Helper()
	s.Run(0, "purge", "--aggregate", "0", "--yes")
	expect.Equal(s.T, "the customer's rows", s.QueryString("SELECT count(*) FROM outbox WHERE aggregateid = '0'"), "0")
}

func requireForecast(f *e2e.Fixture, when string) {
	f.T.Helper()
	if text, works := forecast(f); !works {
		f.T.Errorf("%s, check expects no recovery:\n%s", when, text)
	}
}

//test:tier nightly
func TestErasureDoesNotStopARecovery(t *testing.T) {
	for _, c := range []struct {
		service string
		kind    tableKind
		purged  bool // older rows were purged, so that only Kafka or the age shows which other rows are gone
		usual   bool
	}{
		{"postgres", serialTable, false, true},
		{"mysql-nogtid", uuidNowTable, true, true},
		{"postgres-timestamps", uuidNowTable, true, false}, // only commit times can order its rows
		{"mariadb", serialTable, true, false},
		{"mariadb", uuid7Table, false, false},
	} {
		if !harness.SelectsCase(c.usual) {
			continue
		}
		t.Run(fmt.Sprintf("%s/%s", c.service, c.kind), func(t *testing.T) {
			t.Parallel()
			s := newShop(t, c.service, c.kind, false)
			if c.purged {
				s.deliverHistory()
				s.Run(0, "purge", "--older-than", "4d", "--yes")
			}
			s.deliverCustomer()
			s.eraseCustomer()
			requireForecast(s.Fixture, "after the erasure")
			harness.DeleteRecords(t, s.Topics...)
			s.Verify(0)

			s.must(s.begin(0).insert(1).commit())
			s.LosePosition()
			recoverAndStop(s.Fixture)
			s.waitDelivered()
			s.deliverCustomer()
			s.eraseCustomer()
			requireForecast(s.Fixture, "after a recovery and another erasure")
			s.Verify(0)

			s.Exec("DELETE FROM outbox WHERE aggregateid = '2'")
			s.LosePosition()
			requireRecoveryStops(s.Fixture, "deletes its")
		})
	}
}

// A restore undoes only erased rows, so that nothing but the counter shows it.
//
//test:tier nightly
func TestErasureDoesNotHideARestore(t *testing.T) {
	t.Parallel()
	s := newShop(t, "postgres", serialTable, false)
	s.deliverCustomer()
	s.eraseCustomer()
	s.Exec("SELECT setval(pg_get_serial_sequence('outbox', 'id'), max(id)) FROM outbox")
	s.LosePosition()
	requireRecoveryStops(s.Fixture, "behind what was published")

	refusal := s.RunProcess(2, "recover", "--yes")
	expect.Contains(t, "the refusal", refusal.Log(), "cannot be recovered")
	s.FollowRecovery("outboxd recover")
	s.deliverCustomer()
	s.Verify(0)
}

// The erased rows include the newest one, and purging has deleted all others.
//
//test:tier nightly
func TestErasureMayEmptyAPurgedTable(t *testing.T) {
	t.Parallel()
	s := newShop(t, "mysql-nogtid", serialTable, false)
	s.deliverHistory()
	s.Env["OUTBOXD_PURGE_AFTER"] = "12h"
	s.Run(0, "purge", "--older-than", "12h", "--yes")
	p := s.StartActive()
	for range 12 {
		s.must(s.begin(0).insert(0).commit())
	}
	s.waitDelivered()
	p.Stop(t)
	s.eraseCustomer()
	requireForecast(s.Fixture, "with an empty table")

	s.deliverCustomer()
	s.eraseCustomer()
	s.Exec("DELETE FROM outbox")
	s.LosePosition()
	requireRecoveryStops(s.Fixture, "deletes its")
}

//test:tier nightly
func TestErasureAcrossTenants(t *testing.T) {
	eachRecoveringTenantFixture(t, defaultServers, func(t *testing.T, f *e2e.TenantFixture) {
		f.AllowPurge()
		for _, tenant := range []string{"a", "b", "c"} {
			f.Create(tenant, 0)
		}
		p := f.StartActive()
		for id := 1; id <= 90; id++ {
			insertAged(f, string("abc"[id%3]), id, 0)
		}
		f.Tail.WaitEvents(t, 90)
		p.Stop(t)
		out := f.Run(0, "purge", "--aggregate", "a", "--aggregate", "b", "--where", "id > 30", "--yes")
		for _, text := range []string{"Purged 40 of the 40", f.Outbox("a") + ": 20 matching rows", f.Outbox("b") + ": 20 matching rows"} {
			expect.Contains(t, "the result", out, text)
		}
		expect.Contains(t, "the result for one table", f.Run(0, "purge", "--where", "id < 30", "--table", f.Outbox("c"), "--yes"), "Purged 10 of the 10")
		requireForecast(f.Fixture, "after the erasures")
		insertAged(f, "a", 99, 0)
		f.LosePosition()
		recoverAndStop(f.Fixture)
		f.RequireRecords(91)
	})
}
