package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"net/http"
	"time"
)

const (
	feedBytes  = 64 << 10         // read at once
	rowStall   = time.Minute      // an agent that reads a map sends a row sooner
	eventStall = 50 * time.Second // an agent without news sends a ping every 15 s
)

// feed is an answer that comes line by line, for as long as it may take. Only one
// goroutine may use it.
type feed struct {
	*reply
	lines  *bufio.Reader
	line   []byte // returned by next
	stall  time.Duration
	timer  *time.Timer // cancels ctx after stall
	ctx    context.Context
	cancel context.CancelCauseFunc
}

// follow asks for path and returns once the answer begins. If the agent sends nothing for
// as long as stall, the feed fails. The caller closes it.
func (c Client) follow(ctx context.Context, path string, stall time.Duration) (*feed, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(stall, func() { cancel(context.DeadlineExceeded) })
	r, err := c.send(ctx, http.MethodGet, path, http.NoBody)
	if err != nil {
		timer.Stop()
		cancel(nil)
		return nil, err
	}
	return &feed{
		reply: r, lines: bufio.NewReaderSize(r.Body, feedBytes),
		stall: stall, timer: timer, ctx: ctx, cancel: cancel,
	}, nil
}

func (f *feed) close() {
	f.timer.Stop()
	f.cancel(nil)
	f.Body.Close()
}

// rows returns the objects of an answer that has one a line.
func rows[T any](ctx context.Context, c Client, path string) iter.Seq2[Answer[T], error] {
	return each(ctx, c, path, rowStall, decoding[T]((*feed).next))
}

// events returns the data of all server-sent events of that name. The end of the stream is
// an error.
func events[T any](ctx context.Context, c Client, path, name string) iter.Seq2[Answer[T], error] {
	return each(ctx, c, path, eventStall, decoding[T](func(f *feed) ([]byte, error) { return f.event(name) }))
}

// decoding returns a function that decodes the JSON that next finds in a feed.
func decoding[T any](next func(*feed) ([]byte, error)) func(*feed) (Answer[T], error) {
	return func(f *feed) (Answer[T], error) {
		text, err := next(f)
		if err != nil {
			return Answer[T]{}, err
		}
		return answerOf[T](f.reply, text)
	}
}

// each returns what next finds in a feed, until io.EOF.
func each[T any](ctx context.Context, c Client, path string, stall time.Duration, next func(*feed) (T, error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var found T
		f, err := c.follow(ctx, path, stall)
		if err != nil {
			yield(found, err)
			return
		}
		defer f.close()
		for err == nil {
			found, err = next(f)
			if errors.Is(err, io.EOF) || !yield(found, err) {
				return
			}
		}
	}
}

// event returns the data of the next server-sent event of that name, valid until the next
// call.
func (f *feed) event(name string) ([]byte, error) {
	event := ""
	for {
		line, err := f.next()
		if errors.Is(err, io.EOF) {
			err = f.from.unreachable(io.EOF)
		}
		if err != nil {
			return nil, err
		}
		field, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimPrefix(value, []byte(" "))
		switch string(field) {
		case "event":
			event = string(value)
		case "data":
			if err := f.failure(value); err != nil {
				return nil, err
			}
			if event == name {
				return value, nil
			}
		}
	}
}

// next returns a line without its end, valid until the next call, and io.EOF after the last
// one. A line that reports a failure of the agent is returned as an error.
func (f *feed) next() ([]byte, error) {
	f.line = f.line[:0]
	for {
		part, err := f.lines.ReadSlice('\n')
		f.line = append(f.line, part...)
		switch {
		case err == nil:
			f.timer.Reset(f.stall)
			f.line = bytes.TrimRight(f.line, "\r\n")
			return f.line, f.failure(f.line)
		case len(f.line) > maxAnswerBytes:
			return nil, f.from.noAgent()
		case errors.Is(err, bufio.ErrBufferFull):
		case f.ctx.Err() != nil:
			return nil, f.from.unreachable(endOf(f.ctx, err))
		case errors.Is(err, io.EOF) && len(f.line) == 0:
			return nil, io.EOF
		default:
			return nil, f.from.unreachable(err)
		}
	}
}

// failure returns the error that a line reports, or nil.
func (r *reply) failure(line []byte) error {
	if !bytes.HasPrefix(line, []byte(`{"error":`)) {
		return nil
	}
	var last Error
	if json.Unmarshal(line, &last) != nil || last.Error == "" {
		return r.from.noAgent()
	}
	return refusal(Printable(last.Error))
}
