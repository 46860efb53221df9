package pipeline

import (
	"context"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// silentSource gets no response to the first call of one method, and loses the lease meanwhile.
type silentSource struct {
	*sourcetest.Fake
	method string
}

func (s *silentSource) call(ctx context.Context, method string) error {
	if method != s.method {
		return nil
	}
	s.method = ""
	s.LoseLease(false)
	<-ctx.Done()
	return ctx.Err()
}

func (s *silentSource) Begin(ctx context.Context, first database.First) (source.Position, error) {
	if err := s.call(ctx, "Begin"); err != nil {
		return "", err
	}
	return s.Fake.Begin(ctx, first)
}

func (s *silentSource) Open(ctx context.Context, from source.Position) (database.Stream, error) {
	if err := s.call(ctx, "Open"); err != nil {
		return nil, err
	}
	return s.Fake.Open(ctx, from)
}

func TestLostLeaseEndsTheWaitForASilentSource(t *testing.T) {
	t.Parallel()
	for _, method := range []string{"Begin", "Open"} {
		t.Run(method, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, r *rig) {
				r.configure = func(c *Config) { c.Source = &silentSource{r.source, method} }
				r.start()
				time.Sleep(time.Minute)
				if state := r.engine.Status().State; state != Active {
					t.Errorf("the engine is %v, want active", state)
				}
				_ = r.shutDown()
			})
		})
	}
}
