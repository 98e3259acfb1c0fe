// Package finding judges a host. It computes the single list of the host's known problems
// (status.Findings), and derives the verdicts and the advice from that list.
//
// Of computes the findings about the agent and the cluster, package audit computes those about the
// configuration and the programs, and any part of a running agent can put a further finding on a
// Board. The Node calls Judge once for each status. Every view then selects from the list, by code,
// subject or severity, and never by text:
//
//	view                           selects                   renders
//	/healthz, /readyz, /fitz       one severity              the evidence; see also Demand
//	status, the page               all                       the reasons, and the advice
//	agent --check                  those of package audit    each in one line
//	rehearse                       Harmful and Suspect       an obstacle or a question for each
//	                               Unhealthy and NotReady    a question for each, unless there are obstacles
//	suggest                        questions                 a comment for each
//
// Findings about programs have no severity other than Harmful or Suspect, so they fail no health
// probe. A stale map and a lost program are the exceptions, because they are certain.
//
// The package queries nothing, and only the Board reads a clock. Start at judge.go, then read Of in
// facts.go, and board.go.
package finding
