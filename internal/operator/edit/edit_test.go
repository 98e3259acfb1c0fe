package edit

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func TestCapacityCheckEndsWithContext(t *testing.T) {
	l, err := readAll(t, hash4, strings.NewReader("192.0.2.0/30"), Options{Value: "01"})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	m := Map{Format: *hash4, Call: func(context.Context, func(Iteration)) error {
		if ctx.Err() != nil {
			return errors.New("the event loop was called after the context had ended")
		}
		cancel()
		return nil
	}}
	m.Format.Capacity = 1
	if err := m.checkCapacity(ctx, l); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}
