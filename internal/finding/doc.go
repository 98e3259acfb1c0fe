// Package finding computes the single list of a host's known problems. Each Finding has a subject,
// a kind, a severity, the evidence and the remedy.
//
// Of computes the findings about the agent and the cluster, and package audit computes those about the
// configuration and the programs. Every view that a user sees selects from the list and renders it:
//
//	view                           selects                            renders
//	/healthz, /readyz, /fitz       one Severity                       Evidence, see List.Verdict
//	status, the page, the metrics  these verdicts, and OutOfSync      the same, and Advice
//	agent --check                  the kinds of package audit         Finding.String
//	rehearse                       Harmful and Suspect                an obstacle or a question for each
//	                               Unhealthy and NotReady             a question for each, unless there are obstacles
//	suggest                        Question                           a comment for each
//
// The severity of a finding says which verdicts it turns to no. Findings about programs have no
// severity other than Harmful or Suspect, so they fail no health probe. StaleMap and ProgramGone
// are the exceptions, because they are certain.
//
// Any part of a running agent can put a further finding on the Board, which logs it once. Each
// finding has a Code, by which views group and programs select.
//
// The package queries nothing, and only the Board reads a clock. Start at Finding, then read Of in
// facts.go, and board.go.
package finding
