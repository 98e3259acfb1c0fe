package option

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/schema"
)

// Allocator is one line of MapOptions.Free:
//
//	QUEUE=PORT [at BYTES] [when CONDITIONS]
//	MAP=PORT from LOWEST [to HIGHEST] [at NUMBER] [of KEY] [when CONDITIONS]
//
// The second form is for a number that says which port is next.
type Allocator struct {
	Target   string // of the queue, or of the map with the number
	Port     string // what of an element is its port
	From, To string // ports that the program gives out. Without to, it never begins again
	At       string // where in its element the number is, or in those of a queue the port; "": it is all of the value
	Of       string // what of an element is the key of the one with the number; "": an array has it at index 0
	When     string // which elements have such a port; "": all
}

// ParseFree parses MapOptions.Free, which is not empty.
func ParseFree(text string) (all []Allocator, err error) {
	known := make(map[[3]string]bool) // queues and numbers
	for line := range strings.SplitSeq(text, "\n") {
		p, err := parseAllocator(line)
		if err != nil {
			return nil, fmt.Errorf("free %s: %w", line, err)
		}
		is := [3]string{p.Target, p.At, p.Of}
		if known[is] {
			return nil, fmt.Errorf("free %s: this queue or number is there twice: name it once, with what all of its elements have in common, such as when key.l4proto!=1", line)
		}
		known[is] = true
		all = append(all, p)
	}
	return all, nil
}

func parseAllocator(line string) (p Allocator, err error) {
	line, when, limited := strings.Cut(line, " when ")
	at := strings.LastIndex(line, "=")
	if at < 0 {
		return p, errors.New("want the queue of free ports, and what of an element is its port, such as /sys/fs/bpf/nat/free_ports=value.port")
	}
	if p.When = strings.TrimSpace(when); limited {
		if err := schema.CheckWhen(p.When); err != nil {
			return p, err
		}
	}
	p.Target = strings.TrimSpace(line[:at])
	words := map[string]*string{"from": &p.From, "to": &p.To, "at": &p.At, "of": &p.Of}
	to := &p.Port
	for word := range strings.FieldsSeq(line[at+1:]) {
		if next := words[word]; next != nil {
			to = next
			if *to != "" {
				return p, fmt.Errorf("%s is there twice", word)
			}
			continue
		}
		*to += word
	}
	if p.From == "" && p.To+p.Of != "" {
		return p, errors.New("say which ports your program gives out, such as from 1024 to 65535")
	}
	return p, nil
}

// IsCounter reports whether the program counts up, and has no queue.
func (p Allocator) IsCounter() bool { return p.From != "" }

// CheckFree returns what is wrong with Free beside other options.
func CheckFree(m MapConfig) error {
	all, err := ParseFree(m.Free)
	for _, p := range all {
		err = cmp.Or(err, m.checkAllocator(p))
	}
	return err
}

func (m MapConfig) checkAllocator(p Allocator) error {
	target, err := mapwatch.ParseTarget(p.Target)
	switch {
	case err != nil:
		return fmt.Errorf("free: %w", err)
	case target.IsPattern():
		return fmt.Errorf("free %s: want one queue, or one map", p.Target)
	case IsPattern(m):
		return errors.New("free is for one map, and the target is a pattern: write an item for the map whose elements have the ports")
	case m.Direction == DirectionSend:
		return errors.New("free is for elements that the agent writes, and with direction=send it never writes to this host's map: leave one out")
	}
	if err := schema.CheckReference(p.Port); err != nil {
		return fmt.Errorf("free %s: %w", p.Target, err)
	}
	for _, reference := range []string{p.Of, p.At} {
		if err := schema.CheckReference(reference); reference != "" && err != nil {
			return fmt.Errorf("free %s: %w", p.Target, err)
		}
	}
	for _, bound := range []string{p.From, p.To} {
		if _, err := strconv.ParseUint(bound, 10, 64); bound != "" && err != nil && !strings.HasPrefix(bound, "value") {
			return fmt.Errorf("free %s: %s: want a port, or the member that has it beside the number, such as value.first_port", p.Target, bound)
		}
	}
	if low, err := strconv.ParseUint(p.From, 10, 64); err == nil {
		if high, err := strconv.ParseUint(p.To, 10, 64); err == nil && high < low {
			return fmt.Errorf("free %s: %d is higher than %d: write the lowest port first", p.Target, low, high)
		}
	}
	return nil
}
