package api

import (
	"net/http"

	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/node"
)

// Fit reports whether the host of s could carry the traffic of another one now. If not, it
// returns the reasons. The cluster judges each member (node.Member); what counts here is what
// it holds against this one.
//
// That no other member could take over from this one does not count: the last host alive, and
// each of two on standby, must be able to take over. Nor does a map that only this host has,
// unless the others probably have it under another name.
func Fit(s node.Status) (fit bool, reasons []string) { return finding.Fit(s, nil) }

// fitz answers /fitz and /fitz?map=NAME. An agent of an earlier release ignores the query, and judges all its maps.
func (s *Server) fitz(w http.ResponseWriter, r *http.Request) {
	status, err := s.node.Status(r.Context())
	fit, reasons := finding.Fit(status, r.URL.Query()["map"], s.board.Current()...)
	if err != nil {
		fit, reasons = false, []string{err.Error()}
	}
	select {
	case <-s.leaving:
		fit, reasons = false, []string{"leaving the cluster"}
	default:
	}
	answerHealth(w, fit, reasons)
}
