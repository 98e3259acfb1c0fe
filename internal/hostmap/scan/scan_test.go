package scan

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/sched/throttle"
	"github.com/mapgossip/mapgossip/mapwatch"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// slowMap has chunks of two elements, with keys of one byte and values of two. Each read takes some
// time.
type slowMap struct {
	chunks int
	read   time.Duration
}

func (slowMap) Shape() mapwatch.Shape { return mapwatch.Shape{KeyBytes: 1, ValueBytes: 2} }

func (m slowMap) Scan(_ context.Context, fn func(keys, values []byte, n int) error) error {
	for i := range byte(m.chunks) {
		time.Sleep(m.read)
		if err := fn([]byte{2 * i, 2*i + 1}, []byte{i, 'a', i, 'b'}, 2); err != nil {
			return err
		}
	}
	return nil
}

func TestElementsPassesEachElement(t *testing.T) {
	var got []string
	err := Elements(t.Context(), slowMap{chunks: 2}, func(key, value []byte) { got = append(got, string(key)+string(value)) })
	if want := []string{"\x00\x00a", "\x01\x00b", "\x02\x01a", "\x03\x01b"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestReadEndsWhenTheConsumerFails(t *testing.T) {
	chunks := 0
	failed := errors.New("failed")
	err := Reader{}.Read(t.Context(), slowMap{chunks: 3}, func(c Chunk) error {
		chunks++
		if c.Key(0)[0] == 2 {
			return failed
		}
		return nil
	})
	if !errors.Is(err, failed) || chunks != 2 {
		t.Errorf("got %d chunks, %v", chunks, err)
	}
}

func TestRests(t *testing.T) {
	for name, test := range map[string]struct {
		rest   Rest
		readAt []int64 // seconds
	}{
		"none":       {nil, []int64{0, 1, 2, 3}},
		"after each": {RestAfterEach(throttle.Throttle{Factor: 3}), []int64{0, 4, 8, 12}},
		"stalled":    {RestAfterEach(throttle.Throttle{Factor: 4, MaxWork: time.Second / 4}), []int64{0, 2, 4, 6}},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			r := Reader{Now: func() int64 { return int64(time.Since(began)) }, Rest: test.rest}
			var got []int64
			err := r.Read(t.Context(), slowMap{4, time.Second}, func(c Chunk) error {
				got = append(got, c.ReadAt/int64(time.Second))
				return nil
			})
			if err != nil || !slices.Equal(got, test.readAt) {
				t.Errorf("%s: chunks read at %v, %v; want %v", name, got, err, test.readAt)
			}
		})
	}
}

func TestARestEndsWithTheContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	r := Reader{Now: func() int64 { return 0 }, Rest: func(_, _ int64) time.Duration { return time.Hour }}
	if err := r.Read(ctx, slowMap{chunks: 2}, func(Chunk) error { cancel(); return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
