package swim

import (
	"net"
	"slices"
	"strings"
)

// Event is what a line of memberlist's log reports.
type Event struct {
	Suspect string  // the name of a member that did not answer a probe
	Refuted bool    // this member has contradicted a claim that it is suspect or dead
	Refusal Refusal // of a packet or a stream
	From    string  // of a Refusal: the sender's host
	Fault   bool    // the cause is outside this process, so that an operator can fix it
}

// Refusal is why memberlist refused a packet or a stream.
type Refusal uint8

const (
	NotRefused  Refusal = iota
	OtherKey            // no key decrypts it; a packet may also be in the clear
	Unencrypted         // a stream is in the clear, and this member encrypts
	Encrypted           // a stream is encrypted, and this member does not encrypt
	OtherLabel          // it has another cluster's name
)

// faults are parts of the lines that are an Event.Fault.
var faults = []string{
	"unacceptable label", "label header", "ecrypt", "ignoring alive message", "is incompatible",
	"handler queue full", "UDP probes failed", "Too many pending", "invalid msgType", "not supported",
	"without encryption", "exceeds limit", "larger than limit", "Conflicting address",
	"Failed to decode", "failed to receive",
}

// ParseLine takes a line without its newline. Most lines are the zero Event.
func ParseLine(line string) (e Event) {
	if rest, ok := strings.CutPrefix(line, "[INFO] memberlist: Suspect "); ok {
		if name, _, ok := strings.Cut(rest, " has failed"); ok {
			e.Suspect = name
		}
	}
	e.Refuted = strings.HasPrefix(line, "[WARN] memberlist: Refuting a ")
	if _, from, named := strings.Cut(line, "from="); named && refusalIn(line) != NotRefused {
		e.Refusal, e.From = refusalIn(line), from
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

// RefusalOf returns why Memberlist.Join refused the answer. Join passes on only the texts of errors.
func RefusalOf(joinErr error) Refusal { return refusalIn(joinErr.Error()) }

// Answered reports whether Memberlist.Join failed although something answered.
func Answered(joinErr error) bool {
	return !containsAny(joinErr.Error(), "dial", "timeout", "deadline", "closed")
}

// JoinCause returns the text of an error of Memberlist.Join at addr, without what Join put before the cause.
func JoinCause(addr, text string) string {
	if _, cause, found := strings.Cut(text, "failed to join "+addr+": "); found {
		return cause
	}
	return text
}

func containsAny(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}
