package checkpoint

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestSignatureBelongsToOneSave(t *testing.T) {
	c := Checkpoint{SavedAt: time.Now()}
	c.Sign(Instance{Host: "web-2"})
	expect.Equal(t, "host", c.SavedBy().Host, "web-2")
	c.SavedAt = c.SavedAt.Add(time.Second)
	expect.Equal(t, "host after a command has changed it", c.SavedBy().Host, "")
}

func TestOnlyPlainNamesAreShown(t *testing.T) {
	type names = Instance
	for stored, want := range map[names]names{
		{Host: "web-2.example", Address: "[::1]:8080"}: {Host: "web-2.example", Address: "[::1]:8080"},
		{Host: "web-2", Address: ":8080"}:              {Host: "web-2", Address: ":8080"},
		{Host: "web-2", Address: "127.0.0.1:0"}:        {Host: "web-2"},
		{Host: "web-2", Address: "$(id):8080"}:         {Host: "web-2"},
		{Host: "web-2", Address: ":8080\n"}:            {Host: "web-2"},
		{Host: "<b>web</b>", Address: ":8080"}:         {},
		{Host: "web-2\n  outboxd teardown"}:            {},
	} {
		var c Checkpoint
		c.Sign(stored)
		expect.Equal(t, stored.Host+" at "+stored.Address, c.SavedBy(), want)
	}
}
