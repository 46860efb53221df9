package main

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/source"
)

func TestListTable(t *testing.T) {
	now := time.Unix(1e9, 0)
	saved := func(name string, position source.Position, age time.Duration) topic.Summary {
		return topic.Summary{Checkpoint: checkpoint.Checkpoint{Name: name, Position: position, SavedAt: now.Add(-age)}}
	}
	paused := saved("b", "2", 3*time.Hour)
	paused.Checkpoint.Paused = &checkpoint.Paused{}
	paused.Checkpoint.Sign(checkpoint.Instance{Host: "web-2", Address: ":8080"})
	paused.ParkedEntries = 2
	paused.ParkedEvents = 5
	rejected := saved("c", "3", 50*time.Hour)
	rejected.Checkpoint.Refused = &checkpoint.Refused{}
	lost := topic.Summary{
		Checkpoint: checkpoint.Checkpoint{Name: "f\nx"},
		Err:        fault.Position(fault.CodePositionLost, "", nil, ""),
	}
	got := newListResult([]ops.TopicListing{
		{
			Topic: "one",
			Connectors: []topic.Summary{
				paused,
				rejected,
				saved("d", "", 5*time.Minute),
				saved("e", "recovery1?x=1", 119*time.Second),
				lost,
			},
		},
		{Topic: "two", Connectors: []topic.Summary{saved("a", "1", -time.Minute)}},
	}, now).String()
	want := `NAME    TOPIC  SAVED BY       AGE   STATE                    POSITION
a       two    -              0s    -                        1
b       one    web-2 (:8080)  3h    paused, 5 events parked  2
c       one    -              2d    event rejected           3
d       one    -              5m    first start unfinished   -
e       one    -              119s  recovery unfinished      -
"f\nx"  one    -              -     position_lost            -

A connector that has not saved for minutes is stopped, or its database is idle.
To see which, run this on the host that saved last:
  outboxd status
`
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestListRejectsInvalidInput(t *testing.T) {
	const brokers = "OUTBOXD_KAFKA_BROKERS=127.0.0.1:1"
	for _, c := range []struct {
		environ, args []string
		want          string
	}{
		{nil, nil, "OUTBOXD_KAFKA_BROKERS is required"},
		{[]string{"OUTBOXD_SINK=stdout"}, nil, "OUTBOXD_KAFKA_BROKERS is required"},
		{[]string{brokers, "OUTBOXD_KAFKA_TLS=maybe"}, nil, "OUTBOXD_KAFKA_TLS"},
		{[]string{brokers}, []string{"--topic", "a b"}, "invalid topic name"},
	} {
		o := invoke(t, c.environ, append([]string{"list"}, c.args...)...).about(strings.Join(c.environ, " "))
		o.expectExit(fault.ExitConfig)
		o.expectInStderr(c.want)
		o.expectNotInStderr("OUTBOXD_SOURCE_URL")
	}
}
