package position

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

func TestStoredPositionWithTenants(t *testing.T) {
	const stored = "pg4?system=1&timeline=1&database=d&slot=s&publication=2&marks.z=M9cpiTfUyy8tScqvsAKyjWBsAA&patterns=t_%2A%2Foutbox&lsn=0/10"
	p, err := Parse(stored)
	if err != nil || p.Fingerprint != "7,t_1.outbox:,t_2.outbox:" || p.Patterns != "t_*/outbox" {
		t.Fatalf("parsed as %+v, %v", p, err)
	}
	for i := range 1000 {
		p.Fingerprint += fmt.Sprintf(",tenant_%d.outbox:", i)
	}
	text := p.Encode()
	if again, err := Parse(text); err != nil || again != p || len(text) > len(p.Fingerprint)/4 {
		t.Errorf("1,000 tenants take %d bytes, and survive: %t, %v", len(text), again == p, err)
	}
	if lsn, err := LSNOf(text); err != nil || lsn != p.LSN {
		t.Errorf("LSN %s, %v", lsn, err)
	}
	if _, err := Parse(text[:200] + text[len(text)-50:]); err == nil {
		t.Error("a truncated list is accepted")
	}
}

func TestStoredMarkOfATenantThatLeftTheLog(t *testing.T) {
	const stored = "pg4?system=1&timeline=1&database=d&slot=s&publication=2&marks=7%2Ct_1.outbox%3Ainterrupted%2Ct_2.outbox%3A9&patterns=t_%2A%2Foutbox&lsn=0/10"
	p, err := Parse(stored)
	if err != nil {
		t.Fatal(err)
	}
	for schema, want := range map[string]bool{"t_1": true, "t_2": false} {
		if got := p.PublicationFingerprint().IsInterrupted(pgsql.Table{Schema: schema, Name: "outbox"}); got != want {
			t.Errorf("%s is interrupted: %t, want %t", schema, got, want)
		}
	}
}
