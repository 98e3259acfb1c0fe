package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/edit"
	"github.com/mapgossip/mapgossip/node"
)

// progressPause is the least time between two reports of a load's progress.
const progressPause = 100 * time.Millisecond

// editor is a Node that takes an operator's writes.
type editor interface {
	Put(ctx context.Context, mapName, key, value string) (node.WriteReport, error)
	Delete(ctx context.Context, mapName, key string) (node.WriteReport, error)
	Load(ctx context.Context, mapName string, file io.Reader, o node.LoadOptions) (node.WriteReport, error)
}

// counterEditor is an editor that can also set counters.
type counterEditor interface {
	editor
	PutCounters(ctx context.Context, mapName, key, value string) (node.WriteReport, error)
}

var _ counterEditor = (*node.Node)(nil)

// settingCounters returns n as a counterEditor, or answers 501 and returns nil. A load needs the
// check, too, because a Node without PutCounters may ignore LoadOptions.Counters.
func settingCounters(n editor, w http.ResponseWriter) counterEditor {
	setter, can := n.(counterEditor)
	if !can {
		answer(w, http.StatusNotImplemented, Error{"this agent sets no counters: its program must give api.NewServer a Node with the method PutCounters"})
	}
	return setter
}

// editing passes the Node to h, or answers 501 if the Node is no editor.
func (s *Server) editing(h func(editor, http.ResponseWriter, *http.Request)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if n, can := s.node.(editor); can {
			h(n, w, r)
			return
		}
		answer(w, http.StatusNotImplemented, Error{"this agent takes no writes: its program must give api.NewServer a Node with the methods Put, Delete and Load"})
	}
}

func putEntry(n editor, w http.ResponseWriter, r *http.Request) {
	var key, value string
	var counters bool
	if !readQuery(w, r, map[string]*string{"key": &key, "value": &value}, map[string]*bool{"counters": &counters}) {
		return
	}
	put := n.Put
	if counters {
		setter := settingCounters(n, w)
		if setter == nil {
			return
		}
		put = setter.PutCounters
	}
	report, err := put(r.Context(), r.PathValue("name"), key, value)
	answerWrite(w, report, err)
}

func deleteEntry(n editor, w http.ResponseWriter, r *http.Request) {
	var key string
	if readQuery(w, r, map[string]*string{"key": &key}, nil) {
		report, err := n.Delete(r.Context(), r.PathValue("name"), key)
		answerWrite(w, report, err)
	}
}

// isUpload reports whether a request is for loadEntries, whose body has its own limit.
func isUpload(r *http.Request) bool {
	is, _ := path.Match("/*/maps/*/load", r.URL.EscapedPath())
	return is
}

// loadEntries answers with one report. With the parameter progress, partial reports precede it, one
// a line.
func loadEntries(n editor, w http.ResponseWriter, r *http.Request) {
	var o node.LoadOptions
	var progress bool
	if !readQuery(w, r, map[string]*string{"value": &o.Value, "except": &o.Except, "column": &o.Column},
		map[string]*bool{"strict": &o.Strict, "replace": &o.Replace, "force": &o.Force, "dry_run": &o.DryRun, "counters": &o.Counters, "progress": &progress}) {
		return
	}
	if o.Counters && settingCounters(n, w) == nil {
		return
	}
	if r.ContentLength > edit.MaxBytes {
		answerWrite(w, node.WriteReport{}, edit.ErrTooLarge)
		return
	}
	deadline, controller := time.Now().Add(longTimeout), http.NewResponseController(w)
	_ = controller.SetReadDeadline(deadline) // A connection without deadlines has no timeouts either.
	_ = controller.SetWriteDeadline(deadline.Add(writeTimeout))
	ctx, cancel := context.WithDeadline(r.Context(), deadline)
	defer cancel()

	var sent time.Time
	encoder := json.NewEncoder(w) // A write fails only if the client has gone, which ends ctx.
	if progress {
		w.Header().Set("Content-Type", lineStream)
		o.Progress = func(report node.WriteReport) {
			if time.Since(sent) >= progressPause {
				sent = time.Now()
				_ = encoder.Encode(report)
				_ = controller.Flush()
			}
		}
	}
	switch report, err := n.Load(ctx, r.PathValue("name"), r.Body, o); {
	case err == nil && progress:
		_ = encoder.Encode(report)
	case sent.IsZero():
		answerWrite(w, report, err)
	default:
		_ = encoder.Encode(Error{sentence(err)})
	}
}

// readQuery stores the parameters of a write, or answers 400 and returns false. It refuses unknown
// and repeated parameters, because a misspelled dry_run would otherwise change the map.
func readQuery(w http.ResponseWriter, r *http.Request, texts map[string]*string, switches map[string]*bool) bool {
	query, err := url.ParseQuery(r.URL.RawQuery)
	for name, values := range query {
		switch on, notBool := strconv.ParseBool(values[0]); {
		case len(values) > 1:
			err = fmt.Errorf("the parameter %q is repeated: give it once", name)
		case texts[name] != nil:
			*texts[name] = values[0]
		case switches[name] == nil:
			err = fmt.Errorf("unknown parameter %q: /index.txt lists the parameters", name)
		case notBool != nil:
			err = fmt.Errorf("%s=%s: want 0 or 1", name, values[0])
		default:
			*switches[name] = on
		}
	}
	if err != nil {
		answer(w, http.StatusBadRequest, Error{err.Error()})
	}
	return err == nil
}

func answerWrite(w http.ResponseWriter, report node.WriteReport, err error) {
	switch {
	case err == nil:
		answer(w, http.StatusOK, report)
	case errors.Is(err, edit.ErrTooLarge):
		refuse(w, err, http.StatusRequestEntityTooLarge)
	case errors.Is(err, node.ErrInput):
		refuse(w, err, http.StatusBadRequest)
	default:
		refuse(w, err, http.StatusConflict)
	}
}

// Put writes one entry through the agent: see node.Node.Put. Only root, the agent's user and
// operators may write.
func (c Client) Put(ctx context.Context, mapName, key, value string) (Answer[node.WriteReport], error) {
	return change[node.WriteReport](ctx, c, withQuery(mapPath(mapName, "put"), url.Values{"key": {key}, "value": {value}}), "")
}

// PutCounters writes one entry and sets its counters: see node.Node.PutCounters. An agent before
// 0.7.0 refuses that, and writes nothing.
func (c Client) PutCounters(ctx context.Context, mapName, key, value string) (Answer[node.WriteReport], error) {
	a, err := change[node.WriteReport](ctx, c, withQuery(mapPath(mapName, "put"), url.Values{"key": {key}, "value": {value}, "counters": {"1"}}), "")
	return a, explainNoCounters(err)
}

// explainNoCounters replaces the error by which an older agent refuses the parameter counters.
func explainNoCounters(err error) error {
	if err != nil && strings.HasPrefix(err.Error(), `unknown parameter "counters"`) {
		return errors.New("the agent is of a release before 0.7.0, and cannot set counters: upgrade and restart it; nothing was written")
	}
	return err
}

// Delete deletes one key through the agent: see node.Node.Delete.
func (c Client) Delete(ctx context.Context, mapName, key string) (Answer[node.WriteReport], error) {
	return change[node.WriteReport](ctx, c, withQuery(mapPath(mapName, "delete"), url.Values{"key": {key}}), "")
}

// Load sends a file to the agent, which writes its entries: see node.Node.Load. It takes up to 11
// minutes. After an error, one Read of file may still be in progress.
func (c Client) Load(ctx context.Context, mapName string, file io.Reader, o node.LoadOptions) (a Answer[node.WriteReport], err error) {
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()
	query := url.Values{"progress": {"1"}, "value": {o.Value}}
	for name, on := range map[string]bool{"strict": o.Strict, "replace": o.Replace, "force": o.Force, "dry_run": o.DryRun, "counters": o.Counters} {
		if on {
			query.Set(name, "1")
		}
	}
	for name, text := range map[string]string{"except": o.Except, "column": o.Column} {
		if text != "" { // An agent of an earlier release refuses these parameters.
			query.Set(name, text)
		}
	}
	if len(query.Encode()) > maxHeaderBytes-1<<10 {
		return a, fmt.Errorf("the exceptions and the value exceed %d KiB, which is about 800 addresses: join addresses into prefixes; %w", maxHeaderBytes>>10-1, node.ErrInput)
	}
	r, err := c.upload(ctx, withQuery(mapPath(mapName, "load"), query), file)
	if err != nil {
		return a, explainNoCounters(err)
	}
	defer r.Body.Close()
	for decoder := json.NewDecoder(io.LimitReader(r.Body, maxAnswerBytes)); ; {
		var line json.RawMessage
		if err := decoder.Decode(&line); err != nil {
			return a, fmt.Errorf("%w\nthe load may be incomplete: repeat it", r.from.unreachable(endOf(ctx, err)))
		}
		if err := r.failure(line); err != nil {
			return a, err
		}
		if a, err = answerOf[node.WriteReport](r, append(line, '\n')); err != nil || !a.Value.Partial {
			return a, err
		}
		if o.Progress != nil {
			o.Progress(a.Value)
		}
	}
}

// upload posts a file. The caller closes the reply's body, and ends ctx.
func (c Client) upload(ctx context.Context, path string, file io.Reader) (*reply, error) {
	// net/http waits for a blocked Read of the body, as of a terminal. The pipe lets ctx end that wait.
	body, into := io.Pipe()
	context.AfterFunc(ctx, func() { body.Close() })
	unreadable := make(chan error, 1)
	go func() {
		_, err := io.Copy(into, file)
		if err != nil && !errors.Is(err, io.ErrClosedPipe) {
			unreadable <- err
		}
		into.CloseWithError(err)
	}()
	r, err := c.send(ctx, http.MethodPost, path, body)
	switch {
	case errors.Is(err, errNoPath):
		err = olderAgent(err)
	case err != nil && len(unreadable) > 0:
		err = fmt.Errorf("%w; %w", <-unreadable, node.ErrInput)
	}
	return r, err
}
