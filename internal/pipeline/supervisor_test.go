package pipeline

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// A standby has opened no stream, but it has started: a secret that is being rotated when it takes over must not end it.
func TestStandbyOutlastsRotationAtTakeover(t *testing.T) {
	t.Parallel()
	for code, retried := range map[string]bool{fault.CodeAccessDenied: true, fault.CodeConfig: true, fault.CodeStartChoice: false} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.source.LoseLease(true)
				r.start()
				time.Sleep(time.Minute)
				r.store.FailLoad(fault.Config(code, "", nil, "refused"))
				r.source.FreeLease()
				if !retried {
					if err := r.wait(); !fault.Is(err, code) {
						t.Errorf("error %v, want %s", err, code)
					}
					return
				}
				time.Sleep(time.Minute)
				r.store.FailLoad(nil)
				time.Sleep(time.Minute)
				r.insert("a")
				time.Sleep(10 * time.Second)
				r.expectDelivered("after the rotation", 1)
				if err := r.shutDown(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}
