package swim

import (
	"net"
	"slices"
	"strings"
)

// Event is what a line of memberlist's log reports.
type Event struct {
	Suspect string  // Suspect names a member that did not answer a probe.
	Refuted bool    // This member has refuted a claim that it is suspect or dead.
	Accuser string  // Accuser names the member that made the refuted claim, if the line says so.
	Refusal Refusal // Refusal says why a packet or a stream was refused.
	From    string  // From is the host that sent the refused traffic.
	Fault   bool    // The cause lies outside this process, so an operator can fix it.
}

// Refusal is why memberlist refused a packet or a stream.
type Refusal uint8

const (
	NotRefused  Refusal = iota
	OtherKey            // No installed key decrypts the message. A plaintext packet also ends up here.
	Unencrypted         // The stream is plaintext, but this member encrypts.
	Encrypted           // The stream is encrypted, but this member has no keys.
	OtherLabel          // The message carries the name of another cluster.
)

// faults lists the substrings that mark a log line as an Event.Fault.
var faults = []string{
	"unacceptable label", "label header", "ecrypt", "ignoring alive message", "is incompatible",
	"handler queue full", "UDP probes failed", "Too many pending", "invalid msgType", "not supported",
	"without encryption", "exceeds limit", "larger than limit", "Conflicting address",
	"Failed to decode", "failed to receive",
}

// ParseLine interprets one line of memberlist's log, given without its newline. Most lines yield
// the zero Event.
func ParseLine(line string) (e Event) {
	if rest, ok := strings.CutPrefix(line, "[INFO] memberlist: Suspect "); ok {
		if name, _, ok := strings.Cut(rest, " has failed"); ok {
			e.Suspect = name
		}
	}
	e.Refuted = strings.HasPrefix(line, "[WARN] memberlist: Refuting a ")
	if e.Refuted {
		_, accuser, _ := strings.Cut(line, "(from: ")
		e.Accuser = strings.TrimSuffix(accuser, ")")
	}
	if _, from, named := strings.Cut(line, "from="); named && refusalIn(line) != NotRefused {
		e.Refusal = refusalIn(line)
		e.From = from
		if host, _, err := net.SplitHostPort(from); err == nil {
			e.From = host
		}
	}
	e.Fault = containsAny(line, faults...) && !strings.Contains(line, errNothingSaid.Error())
	return e
}

func refusalIn(text string) Refusal {
	switch {
	case containsAny(text, "Decrypt packet failed", "no installed keys could decrypt"):
		return OtherKey
	case strings.Contains(text, "remote state is not encrypted"):
		return Unencrypted
	case strings.Contains(text, "remote state is encrypted"):
		return Encrypted
	case strings.Contains(text, "with unacceptable label"):
		return OtherLabel
	}
	return NotRefused
}

// RefusalOf returns why Memberlist.Join refused the peer's answer. It matches the error text,
// because Join does not wrap errors.
func RefusalOf(joinErr error) Refusal { return refusalIn(joinErr.Error()) }

// Answered reports whether the remote side answered a Memberlist.Join that failed with joinErr.
func Answered(joinErr error) bool {
	return !containsAny(joinErr.Error(), "dial", "timeout", "deadline", "closed")
}

// JoinCause strips the prefix that Memberlist.Join puts before the cause in the error text of a
// join at addr.
func JoinCause(addr, text string) string {
	if _, cause, found := strings.Cut(text, "failed to join "+addr+": "); found {
		return cause
	}
	return text
}

func containsAny(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}
