package api

import (
	"net/http"

	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/node"
)

// Fit reports whether the host of s could carry the traffic of another one now. If not, it
// returns the reasons. The cluster judges each member (node.Member); what counts here is what
// it holds against this one. A host is not fit either if one of its maps has lost its program
// (node.MapStatus.ProgramGone), so a loader must not wait for Fit before it loads the program.
//
// That no other member could take over from this one does not count: the last host alive, and
// each of two on standby, must be able to take over. Nor does a map that only this host has,
// unless the others probably have it under another name.
func Fit(s node.Status) (fit bool, reasons []string) { return finding.Fit(s, nil) }

// fitz answers /fitz. An agent of an earlier release ignores the parameters that it does not know.
func (s *Server) fitz(w http.ResponseWriter, r *http.Request) {
	program, ok := readSwitch(w, r, "program")
	if !ok {
		return
	}
	query := r.URL.Query()
	demand := finding.DemandFor(query["map"])
	if query.Get("program") != "" {
		demand.Program = program
	}
	status, err := s.node.Status(r.Context())
	fit, reasons := demand.MetBy(status, s.board.Current())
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
