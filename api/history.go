package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/node"
)

func (s *Server) undo(w http.ResponseWriter, r *http.Request) {
	var o node.UndoOptions
	var since, until, by, wait string
	texts := map[string]*string{"since": &since, "until": &until, "by": &by, "wait": &wait}
	if !readQuery(w, r, texts, map[string]*bool{"dry_run": &o.DryRun, "force": &o.Force}) {
		return
	}
	var err error
	o.Since, err = keytext.ParsePast("since", since, time.Now())
	if err == nil && until != "" {
		o.Until, err = keytext.ParsePast("until", until, time.Now())
	}
	o.By = strings.Fields(strings.ReplaceAll(by, ",", " "))
	if err == nil && len(o.By) == 0 && r.URL.Query().Has("by") { // A script's empty variable must not select all members.
		err = fmt.Errorf("by=%s names no member: name one, or leave the parameter out", by)
	}
	if r.ContentLength != 0 { // A dry_run in a form would be ignored.
		err = errors.New("an undo takes no body: give its parameters in the query")
	}
	if err != nil {
		answerWrite(w, node.WriteReport{}, fmt.Errorf("%w; %w", err, node.ErrInput))
		return
	}
	waiter, ok := s.waiterOf(w, r, wait)
	if !ok {
		return
	}
	waiter.awaitMap(r.Context())
	report, err := s.node.Undo(r.Context(), r.PathValue("name"), o)
	report.WriteReport, err = waiter.confirm(r.Context(), report.WriteReport, err)
	if err != nil {
		answerWrite(w, report.WriteReport, err)
		return
	}
	answer(w, http.StatusOK, report)
}

func (s *Server) history(w http.ResponseWriter, r *http.Request) {
	name, form := r.PathValue("name"), s.formOf(w, r)
	if form == nil {
		return
	}
	var h node.History
	key, err := s.node.ParseKey(r.Context(), name, keyIn(r))
	if err == nil {
		h, err = s.node.History(r.Context(), name, key)
	}
	if err != nil {
		refuse(w, err, http.StatusConflict)
		return
	}
	if !form.typed {
		answer(w, http.StatusOK, h)
		return
	}
	entries, err := form.typedEntries(r.Context(), h.Entries)
	answerOr(w, inspect.TypedHistory{Begins: h.Begins, Entries: entries}, err)
}

// Undo takes changes back through the agent: see node.Node.Undo.
func (c Client) Undo(ctx context.Context, mapName string, o node.UndoOptions) (Answer[node.UndoReport], error) {
	query := url.Values{"dry_run": {strconv.FormatBool(o.DryRun)}, "force": {strconv.FormatBool(o.Force)}}
	for name, at := range map[string]time.Time{"since": o.Since, "until": o.Until} {
		if !at.IsZero() {
			query.Set(name, at.UTC().Format(time.RFC3339Nano))
		}
	}
	if len(o.By) > 0 {
		query.Set("by", strings.Join(o.By, ","))
	}
	return ask[node.UndoReport](ctx, c, http.MethodPost, withQuery(mapPath(mapName, "undo"), query), "", workTimeout)
}

// History returns the entries that a key has had in the last day: see node.Node.History.
func (c Client) History(ctx context.Context, mapName, key string) (Answer[node.History], error) {
	return ask[node.History](ctx, c, http.MethodGet, mapPath(mapName, "entries", key, "history"), "", workTimeout)
}
