package patience

import (
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

const pingTimeout = 500 * time.Millisecond

// answerAfter has the member answer a new query by packet.
func answerAfter(m *Member, delay time.Duration) {
	m.Expect(1)
	time.Sleep(delay)
	m.Answered(1, true)
}

// wantPatience sends a query that gets no answer, and checks when it is repeated.
func wantPatience(t *testing.T, m *Member, want time.Duration) {
	t.Helper()
	began := time.Now()
	silent := m.Expect(2).AwaitSilence(t.Context())
	if got := time.Since(began); !silent || got != want {
		t.Errorf("silent %v after %v, want %v", silent, got, want)
	}
}

func TestLateAnswerEndsSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := new(Host).NewMember()
		first := m.Expect(7)
		first.AwaitSilence(t.Context())
		m.Answered(7, false) // The answer to the repeated query does not end the silence.
		wantPatience(t, m, 0)

		time.Sleep(4 * time.Second)
		m.Answered(2, true)
		if !m.Late(pingTimeout) {
			t.Error("the member is not late")
		}
		wantPatience(t, m, 9*time.Second)
	})
}

func TestSilentMemberIsNotLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var host Host
		m := host.NewMember()
		answerAfter(m, 30*time.Second)
		for nonce := range uint64(2 * maxOpen) {
			if !m.Late(pingTimeout) || !host.Late(pingTimeout) {
				t.Fatalf("not late after %d queries", nonce)
			}
			m.Expect(10 + nonce)
			time.Sleep(mostPatience / (2 * maxOpen))
		}
		if m.Late(pingTimeout) || host.Late(pingTimeout) {
			t.Error("still late after the patience has run out")
		}
		if len(m.open) > maxOpen {
			t.Errorf("%d queries are remembered", len(m.open))
		}
	})
}

func TestLargeAnswerIsNoSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := new(Host).NewMember()
		q := m.Expect(7)
		time.AfterFunc(time.Millisecond, func() { m.Answered(7, false) })
		if q.AwaitSilence(t.Context()) {
			t.Error("an answered query is repeated")
		}
		time.Sleep(time.Minute)
		wantPatience(t, m, leastPatience)
	})
}

// A path that drops only large packets loses some queries, and answers the others.
func TestOvertakenQueryIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := new(Host).NewMember()
		lost := m.Expect(7)
		time.Sleep(time.Millisecond)
		answerAfter(m, 0)
		if !lost.AwaitSilence(t.Context()) {
			t.Error("the lost query is not repeated")
		}
		wantPatience(t, m, leastPatience)
	})
}

func TestNewMemberGetsTheHostsPatience(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var host Host
		slow := host.NewMember()
		answerAfter(slow, 2*time.Second)
		wantPatience(t, host.NewMember(), 5*time.Second)
		for range peakAnswers {
			answerAfter(slow, 0)
		}
		wantPatience(t, host.NewMember(), leastPatience)
		wantPatience(t, slow, leastPatience)
	})
}

// A member that is declared dead and joins again is a new Member, which has no delays of its own.
func TestSilenceEndsTheHostsLateness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay, limit = 5 * time.Second, time.Second
		var host Host
		m := host.NewMember()
		m.Expect(1)
		time.Sleep(delay)
		m.Answered(1, true)
		if !host.NewMember().Late(limit) {
			t.Error("a new member of an overloaded host is not late")
		}
		m.Expect(2)
		time.Sleep(mostPatience)
		if host.NewMember().Late(limit) {
			t.Error("a new member is late although no packet is answered")
		}
	})
}
