//go:build e2e

package combinations

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/node/status"
)

// changeStruct is the last chapter, in which the loaders of all hosts install the grown struct.
func (r *run) changeStruct() {
	if r.without != "" { // A control must have failed by now, and not because it converts.
		return
	}
	lastOfA := place{a, true}
	r.setState(lastOfA)
	if !r.isKept() { // A new connection would keep an element that the new map lacks.
		r.packet(lastOfA, r.now(), "a packet before the struct changes")
	}

	r.layout = r.grownLayout()
	if !r.converts() {
		r.entry = element{}
		r.sum = 0
	}
	for h := range r.hosts {
		r.replace(h)
	}
	const step = "a changed struct"
	if !r.converts() { // Until the agents have bound the new maps, these are empty anyway.
		r.await(step, r.judgeFindings)
	}
	r.settle(step)
	r.setState(lastOfA)
	r.await(step, r.judgeFindings)
	r.await(step, r.judgeProbe)
}

// judgeFindings demands the finding unconverted on each host, unless the cell converts.
func (r *run) judgeFindings() error {
	for _, h := range r.hosts {
		if !h.runs() {
			continue
		}
		findings, err := h.findings(r.name)
		if err == nil {
			err = r.judgeUnconverted(h, findings)
		}
		if err != nil {
			return fmt.Errorf("host %s: %w: %q", h.name(), err, findings.Lines())
		}
	}
	return nil
}

func (r *run) judgeUnconverted(h *host, findings status.Findings) error {
	at := slices.IndexFunc(findings, func(f status.Finding) bool { return f.Code == status.CodeUnconverted })
	if found := at >= 0; found == r.converts() {
		return fmt.Errorf("the agent reports unconverted entries: %t, want %t", found, !found)
	}
	if ready, _ := findings.Verdict(status.NotReady); !ready {
		return errors.New("the host is not ready")
	}
	mayGoOn := r.converts() || r.holdsConnections()
	if goesOn, _ := findings.Verdict(status.BlocksRollout); goesOn != mayGoOn {
		return fmt.Errorf("a roll-out may go on: %t, want %t", goesOn, mayGoOn)
	}
	if r.converts() {
		return nil
	}
	files, err := filepath.Glob(h.disk + "/state/*")
	isNamed := func(file string) bool { return strings.Contains(findings[at].String(), file) }
	if err == nil && !slices.ContainsFunc(files, isNamed) {
		err = errors.New("the finding names no file in the state directory")
	}
	return err
}

// judgeProbe demands that a load balancer may send traffic to host a.
func (r *run) judgeProbe() error {
	code, body, err := r.hosts[a].agent.Request("/fitz?map=" + r.name)
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("/fitz answers %d: %s", code, body)
	}
	return err
}
