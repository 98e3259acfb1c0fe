// Package overdue recognises an agent that ran out of time while it stopped.
//
// An agent gives up 9 s after the signal to stop, and ends with code 1. On a starved machine, a
// healthy agent can take that long. So tests assert the limit in virtual time, and a harness with
// real processes excuses this one failure. The build tag realtime, which is for an idle machine,
// excuses nothing: there, an overdue agent really hangs.
package overdue

import "strings"

// Is reports whether the exit code and the standard error of an agent say that its time to stop ran
// out. The log may be text or JSON, and of any release. An agent that hung before the signal, and
// that its watchdog ended, is not overdue.
func Is(exitCode int, log string) bool {
	return exitCode == 1 && (strings.Contains(log, "node is stuck: it has not stopped within ") ||
		strings.Contains(log, "mapgossip: something hangs: still running "))
}

// Excused reports whether a harness has to accept that end of an agent that it told to stop. The
// agent may then have ended without a goodbye to the other members.
func Excused(exitCode int, log string) bool { return !strict && Is(exitCode, log) }
