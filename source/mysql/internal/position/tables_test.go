package position

import "testing"

func TestStoredPositionWithTenants(t *testing.T) {
	const stored = "my4?by=file&file=b.1&pos=4&uuid=u&tables.z=K4k31MsvLUnKr9ApiTeCMgE&patterns=t_%2A%2Foutbox&fresh=t_2.outbox&waiting=t_3.outbox"
	want := Position{
		File: "b.1", Offset: 4, ServerUUID: "u", Tables: "t_1.outbox,t_2.outbox",
		Tenants: Tenants{Patterns: "t_*/outbox", Fresh: "t_2.outbox", Waiting: "t_3.outbox"},
	}
	if p, err := Parse(stored); err != nil || p != want {
		t.Errorf("parsed as %+v, %v", p, err)
	}
	if p, err := Parse(want.Encode()); err != nil || p != want {
		t.Errorf("encoded and parsed as %+v, %v", p, err)
	}
}
