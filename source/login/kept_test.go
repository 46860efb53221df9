package login

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
)

type fakeSession struct{ closed bool }

func (s *fakeSession) Close() { s.closed = true }

func TestBorrowWaitsForTheKeptSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var k Kept
		defer k.Keep()()
		s := new(fakeSession)
		k.Adopt(s, time.Now())
		expect.Equal(t, "the session during another loan", k.Borrow(t.Context(), time.Second), nil)

		time.AfterFunc(time.Second/2, func() { k.Return(s, true) })
		expect.Equal[Session](t, "the session after that loan", k.Borrow(t.Context(), time.Second), s)
	})
}

func TestReplacedSessionIsNotKept(t *testing.T) {
	var k Kept
	stop := k.Keep()
	lent, idle, last := new(fakeSession), new(fakeSession), new(fakeSession)
	k.Adopt(lent, time.Now())
	k.Adopt(idle, time.Now())
	expect.Equal(t, "a session is closed under its borrower", lent.closed, false)
	expect.Equal(t, "the replaced session is kept", k.Return(lent, true), false)

	k.Return(idle, true)
	k.Adopt(last, time.Now())
	expect.Equal(t, "the idle session is closed", idle.closed, true)

	stop()
	expect.Equal(t, "a session is kept after stop", k.Return(last, true), false)
}

func TestEarlierLoginDoesNotReplaceALaterOne(t *testing.T) {
	var k Kept
	defer k.Keep()()
	earlier, later, now := new(fakeSession), new(fakeSession), time.Now()
	k.Adopt(later, now)
	k.Return(later, false)
	k.Adopt(earlier, now.Add(-time.Second))
	expect.Equal(t, "the earlier session is kept", k.Return(earlier, true), false)
}
