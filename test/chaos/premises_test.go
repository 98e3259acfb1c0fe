package chaos

import (
	"slices"
	"strings"
	"testing"
)

// withinPremises reports whether the guarantees for connections cover a story. Only what the story
// draws decides that. The connections of TestChaos have expire instead of idle-timeout, so no
// guarantee covers them.
func (s *chaosStory) withinPremises() bool {
	losesState := !s.disks && s.has("kill", "leave")
	return s.twin.kind != "" && !losesState && !s.has("stray", "handover")
}

// ruleOf returns the name of the rule that a story has broken.
func ruleOf(err error) string {
	rule, _, _ := strings.Cut(err.Error(), ":")
	return rule
}

// isHarm reports whether an error says that a connection or its port was lost or leaked.
func isHarm(err error) bool {
	return err != nil && slices.Contains([]string{
		"connection harmed", "connection lost", "connection left", "flow lost", "flow halved", "flow left",
		"port in use is free", "port lost", "port twice",
	}, ruleOf(err))
}

// firstHarm holds back the first harm of a story until its end. Outside the premises, harm is only
// counted, so it must not hide a later breach of a rule that always holds, such as convergence.
type firstHarm struct{ err error }

// holdBack returns nil for harm, and any other error as it is.
func (h *firstHarm) holdBack(err error) error {
	if !isHarm(err) {
		return err
	}
	if h.err == nil {
		h.err = err
	}
	return nil
}

// harmLimit bounds the harmed stories of a test that are outside the premises.
type harmLimit struct{ harmed, seeds uint64 }

// harmLimitOf returns the limit of a test on the soak's fixed seeds. docs/contributing/testing.md
// has the measurements behind it.
func harmLimitOf(test string) harmLimit {
	switch test {
	case "TestChaos":
		return harmLimit{harmed: 3, seeds: 1000}
	case "TestTwinsBestEffort":
		return harmLimit{harmed: 2, seeds: 2000}
	}
	return harmLimit{harmed: 0, seeds: 1}
}

// check fails a test in which too many stories of so many seeds were harmed. The limit shrinks with
// the number of seeds, so the gate tolerates no harmed story.
func (l harmLimit) check(t *testing.T, harmed, seeds uint64) {
	if limit := l.harmed * seeds / l.seeds; harmed > limit {
		t.Errorf("%d stories outside the premises were harmed, and %d seeds allow %d: replay them, also on the commit before", harmed, seeds, limit)
	}
}
