package rejection

import (
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
)

// Nothing can wait behind an event whose topic or key is unknown, so no message may promise that.
func TestParkedEventWithoutTopicOrKeyIsSaidToBlockNothing(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]string{"topic": "topic = NULL", "key": `subject = 'not JSON'`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
			f.WithDeadLetter()
			f.Exec("ALTER TABLE outbox ADD topic text DEFAULT '" + f.Topics[0] + `', ADD subject text DEFAULT '{"id": "a"}';
				CREATE FUNCTION spoil() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.` + change + `; RETURN NEW; END$$;
				CREATE TRIGGER spoil BEFORE INSERT ON outbox FOR EACH ROW WHEN (NEW.id = 1) EXECUTE FUNCTION spoil()`)
			p := f.StartActive("OUTBOXD_TOPIC={column:topic}", "OUTBOXD_COLUMN_AGGREGATE_ID=subject:$.id")
			f.CommitEvent("a", 1)
			f.CommitEvent("a", 1)
			f.WaitKey("a")
			waitParkedEvents(t, p, 1)

			line, _ := p.WaitLog(t, "parked a rejected event", 0)
			e2e.RequireText(t, line.Text, "later events do not wait for it", true)
			e2e.RequireText(t, f.StatusOnOneLine(), "Later events do not wait for it", true)
			p.Stop(t)
		})
	}
}
