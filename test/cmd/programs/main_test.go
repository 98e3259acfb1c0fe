package main

import (
	"io"
	"slices"
	"strings"
	"testing"
)

const suggestedFile = `#join: [a, b]
maps:
  # reverse is shared.
  - target: /p/reverse
  - target: /p/flows
    fields:
      value.last_seen: time
      value.packets: local
    idle-timeout: 2h
    keeps: reverse=value.port
    #timer: 5m
  #- target: /p/sessions
  #  # A sentence.
  #  percpu: any
#local:
#  - /p/sessions
`

// TestAnswered: of the lines that a question offers, the first is taken.
func TestAnswered(t *testing.T) {
	text, answers, err := answered(suggestedFile, rehearsal{Questions: []question{
		{Map: "sessions", Settings: []string{"{target: /p/sessions/*, deletes: newest}", "local: [/p/sessions]"}},
		{Map: "routes", Settings: []string{"local: [/p/routes]"}},
		{Map: "ports"},
		{Map: "flows", Settings: []string{"value.port: same", "value.port: interface"}},
		{Map: "flows", Settings: []string{"idle-timeout: 5h"}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	c, err := parse(text)
	if err != nil || answers != 4 || len(c.Maps) != 3 || !slices.Equal(c.Local, []string{"/p/routes"}) {
		t.Fatalf("%d answers, %v:\n%s", answers, err, text)
	}
	flows := c.find("flows")
	if len(flows.Fields) != 3 || flows.Fields["value.port"] != "same" || len(flows.Options) != 2 ||
		flows.Options["idle-timeout"].Value != "5h" || c.find("sessions").Options["deletes"].Value != "newest" {
		t.Errorf("answered:\n%s", text)
	}
}

func TestRemovals(t *testing.T) {
	var lines []string
	for _, r := range removals(suggestedFile, 5) {
		lines = append(lines, r.line)
		if gone := r.line[strings.LastIndex(r.line, " ")+1:]; strings.Contains(r.config, gone) || !strings.Contains(r.config, "target") {
			t.Errorf("without %s:\n%s", r.line, r.config)
		}
	}
	if want := []string{"flows value.last_seen", "flows", "flows idle-timeout", "flows value.packets", "reverse"}; !slices.Equal(lines, want) {
		t.Errorf("removed %q, want %q", lines, want)
	}
}

// TestFigures: a yes is wrong if one connection is lost on either host, in any kind of run.
func TestFigures(t *testing.T) {
	all := outcome{Of: 2, On: 2, After: 2}
	plain := variant{name: "plain"}
	results := []result{
		{trial: trial{program: "a", variant: variant{name: control}}, outcome: outcome{Of: 2}},
		{trial: trial{program: "a", variant: plain}, outcome: all, verdict: yes},
		{trial: trial{program: "a", variant: plain, removed: "x"}, outcome: outcome{Of: 2, On: 2, After: 1}, verdict: yes},
		{trial: trial{program: "b", variant: plain}, outcome: all, verdict: "cannot tell"},
		{trial: trial{program: "b", variant: plain, answering: true}, outcome: all, verdict: yes, answers: 3},
		{trial: trial{program: "c", variant: plain}, outcome: outcome{Of: 2, On: 2, After: 2, Broken: []string{"one"}}, verdict: yes},
	}
	f := count(results)
	if f.runs != 5 || f.wrongYes != 2 || f.unchanged != 3 || f.working != 2 || f.atOnce != 1 || f.answered != 2 || !slices.Equal(f.answers, []int{3}) {
		t.Errorf("figures %+v", f)
	}
	if summarize(io.Discard, []string{"a", "b", "c"}, variants(), results) == nil || summarize(io.Discard, []string{"b"}, variants(), results[3:5]) != nil {
		t.Error("the command must fail for a wrong yes, and only then")
	}
}

// TestDisagreement: the texts, the order and the number of questions about one map do not count.
func TestDisagreement(t *testing.T) {
	flows, routes := question{Map: "flows", Kind: "fields"}, question{Map: "routes", Kind: "unshared"}
	asking := func(q ...question) rehearsal { return rehearsal{Verdict: "cannot tell", Questions: q} }
	if err := disagreement([]rehearsal{asking(flows, routes), asking(routes, flows, question{Map: "flows", Kind: "fields", Text: "other"})}); err != nil {
		t.Error(err)
	}
	for _, other := range []rehearsal{{Verdict: yes}, asking(routes), asking(question{Map: "flows", Kind: "idle"})} {
		err := disagreement([]rehearsal{asking(flows), other})
		if err == nil || summarize(io.Discard, nil, nil, []result{{disagreement: err}}) == nil {
			t.Errorf("%s passes beside %s", other.gist(), asking(flows).gist())
		}
	}
}

func TestChosenVariants(t *testing.T) {
	if v, err := chosenVariants("plain,late-ipv6"); err != nil || len(v) != 2 || !v[1].ipv6 {
		t.Errorf("chose %+v, %v", v, err)
	}
	if v, err := chosenVariants("loud"); err == nil {
		t.Errorf("an unknown name chose %+v", v)
	}
}

func TestCellSaysWhenYesCame(t *testing.T) {
	all, plain := outcome{Of: 2, On: 2, After: 2}, variant{name: "plain"}
	results := []result{
		{trial: trial{program: "a", variant: plain}, outcome: all, verdict: yes},
		{trial: trial{program: "b", variant: plain, restarted: true}, outcome: all, verdict: yes},
		{trial: trial{program: "b", variant: plain}, outcome: all, verdict: "cannot tell"},
		{trial: trial{program: "b", variant: plain, answering: true}, outcome: all, verdict: yes, answers: 3},
	}
	for program, want := range map[string]string{"a": "2, yes at once", "b": "2, cannot tell; 2, yes after 3 answers"} {
		if got := cell(results, program, "plain"); got != want {
			t.Errorf("%s: %q, want %q", program, got, want)
		}
	}
}
