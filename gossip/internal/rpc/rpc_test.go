package rpc

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/sched/random"
	"github.com/mapgossip/mapgossip/internal/wire"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
	"github.com/mapgossip/mapgossip/test/seed"
)

// pipe delivers frames to the Peer at its other end, after a millisecond.
type pipe struct {
	to  *Peer[*pipe]
	err error
}

func (*pipe) LocalName() string { return "a-0123456789abcdef" }

func (p *pipe) SendAnswer(frame []byte, _ bool) error { return p.SendStream(frame) }

func (p *pipe) SendQuery(_ context.Context, _ uint64, encode func(stream bool) []byte) (time.Time, error) {
	return time.Now(), p.SendStream(encode(true))
}

func (p *pipe) SendStream(frame []byte) error {
	f, err := wire.Open(frame)
	if err = cmp.Or(p.err, err); err != nil {
		return err
	}
	message, err := new(wire.Decoder).Decode(f)
	time.AfterFunc(time.Millisecond, func() {
		switch m := message.(type) {
		case wire.Ask:
			p.to.HandleQuery(m, false)
		case wire.Answer:
			p.to.HandleAnswer(m)
		}
	})
	return err
}

// newService returns a Service that answers AskKeys at once, and AskView when release is closed.
func newService(release <-chan struct{}) *Service[*pipe] {
	s := New[*pipe](Config{Boot: func() int64 { return time.Now().UnixNano() },
		Launch: func(fn func()) bool { go fn(); return true }, Random: random.New(rand.NewPCG(seed.Base(), 1)), Log: slog.New(slog.DiscardHandler)})
	s.Register(wire.AskKeys, func(context.Context, *pipe, []byte) ([]byte, error) { return nil, nil })
	s.Register(wire.AskView, func(context.Context, *pipe, []byte) ([]byte, error) { <-release; return nil, nil })
	return s
}

// connect returns a new member's Peer for the server, and the server's Peer for that member.
func connect(t *testing.T, server *Service[*pipe]) (client, served *Peer[*pipe]) {
	client, served = newService(nil).NewPeer(t.Context(), "server", new(pipe)), server.NewPeer(t.Context(), "client", new(pipe))
	client.link.to, served.link.to = served, client
	return client, served
}

// Queries over the limit are refused at once, and other members are still served.
func TestQueriesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		server := newService(release)
		client, served := connect(t, server)
		for i := range uint64(maxConcurrent) {
			served.HandleQuery(wire.Ask{Nonce: 1000 + i, Kind: wire.AskView}, false)
		}
		begin, refused := time.Now(), client.pending.Expect(1)
		for range 100 {
			served.HandleQuery(wire.Ask{Nonce: 1, Kind: wire.AskView}, false)
		}
		if got := <-refused; got.Status != wire.AnswerBusy || answerError(got) == nil || time.Since(begin) > time.Second {
			t.Errorf("%+v after %v", got, time.Since(begin))
		}
		if n := served.inbound.Load(); n != maxConcurrent {
			t.Errorf("%d handlers run", n)
		}
		other, _ := connect(t, server)
		if _, err := other.Call(t.Context(), wire.AskKeys, nil); err != nil {
			t.Errorf("another member: %v", err)
		}
		close(release)
		time.Sleep(time.Second)
		if n := served.inbound.Load(); n != 0 {
			t.Errorf("%d handlers never end", n)
		}
		var calls sync.WaitGroup
		for range 50 {
			calls.Go(func() {
				if _, err := client.Call(t.Context(), wire.AskView, nil); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
	})
}

func TestForeignAnswerIsDropped(t *testing.T) {
	server := newService(nil)
	_, queried := connect(t, server)
	_, other := connect(t, server)
	got := queried.pending.Expect(1)
	if other.HandleAnswer(wire.Answer{Nonce: 1}); len(got) != 0 {
		t.Error("the answer of another member was taken")
	}
	if queried.HandleAnswer(wire.Answer{Nonce: 1}); len(got) != 1 {
		t.Error("the answer of the queried member was dropped")
	}
}

func TestFailedCallsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, _ := connect(t, newService(t.Context().Done()))
		expect := func(ctx context.Context, kind wire.AskKind, want error) {
			t.Helper()
			if _, err := client.Call(ctx, kind, nil); !errors.Is(err, want) || len(client.pending.byNonce) != 0 {
				t.Errorf("%v, want %v; %d calls are pending", err, want, len(client.pending.byNonce))
			}
		}
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		expect(short, wire.AskView, context.DeadlineExceeded)
		expect(t.Context(), wire.AskView, wire.ErrNoAnswer)
		expect(t.Context(), wire.AskRemove, ErrUnknownKind)
		synctest.Wait()
		client.link.err = errors.New("no route")
		expect(t.Context(), wire.AskKeys, client.link.err)
	})
}

// The list of tickets is bounded, and keeps the latest ones.
func TestTicketsAreBounded(t *testing.T) {
	var issued tickets
	var last uint64
	for nonce := range uint64(2 * maxTickets) {
		last = issued.issue(nonce, 0)
	}
	if len(issued.unused) != maxTickets {
		t.Errorf("%d tickets", len(issued.unused))
	}
	if !issued.redeem(last, 0) || issued.redeem(last, 0) {
		t.Error("the latest command does not run exactly once")
	}
}
