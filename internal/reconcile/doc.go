// Package reconcile assembles one replicated map: an engine, the policies that its options call for,
// and the reports on what they do. Read package engine first, and then map.go.
//
//	map.go         Open, and the order of the policies
//	ready.go       Map.Ready: what the caller must do; lookup.go: the lookups of unsettled keys
//	first_scan.go  what the first scan does with elements of unknown age
//	scan*.go       kinds of scans, their pace, and reads of recently inserted keys
//	operator.go    Map.Edit: an operator writes or deletes a key
//	reveal.go      elements that are replicated only while an entry refers to them
//	report.go      the reports, which decide nothing: Counters, fight.go, lag.go and list.go
//
// Like the engine, the package has no clock, socket or goroutine, and uses the engine's terms.
package reconcile
