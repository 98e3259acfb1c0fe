// Package syntax parses the values of options that both node/option and internal/option read.
package syntax

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Allocator is one line of MapOptions.Free:
//
//	QUEUE=PORT [at BYTES] [when CONDITIONS]
//	MAP=PORT from LOWEST [to HIGHEST] [at NUMBER] [of KEY] [when CONDITIONS]
//
// The first form is for a pool of free ports, the second for a port counter. Port, At and Of are
// references, and When has conditions, as package schema compiles them once the types of the maps
// are known.
type Allocator struct {
	Target   string // the pool, or the map that holds the counter
	Port     string // where an element stores its port
	From, To *Bound // the counter's range; From is nil for a pool, and To is nil if the counter never wraps
	At       string // where a value of Target stores the counter or the port; "" means the whole value
	Of       string // where an element stores the key of its counter; "" means index 0 of an array
	When     string // the condition for elements that use this allocator; "" means all
}

// Bound is the lowest or highest port of a counter.
type Bound struct {
	Port   uint64
	Member string // if not empty, the struct member next to the counter that holds the bound
}

func parseBound(text string) *Bound {
	if text == "" {
		return nil
	}
	if port, err := strconv.ParseUint(text, 10, 64); err == nil {
		return &Bound{Port: port}
	}
	return &Bound{Member: text}
}

// ParseFree parses MapOptions.Free, which is not empty.
func ParseFree(text string) (all []Allocator, err error) {
	known := make(map[[3]string]bool) // the pools and counters seen so far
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
	p.When = strings.TrimSpace(when)
	if limited {
		if err := schema.CheckWhen(p.When); err != nil {
			return p, err
		}
	}
	p.Target = strings.TrimSpace(line[:at])
	var low, high string
	words := map[string]*string{"from": &low, "to": &high, "at": &p.At, "of": &p.Of}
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
	p.From, p.To = parseBound(low), parseBound(high)
	if low == "" && high+p.Of != "" {
		return p, errors.New("say which ports your program gives out, such as from 1024 to 65535")
	}
	return p, nil
}

// IsCounter reports whether p is a port counter rather than a pool.
func (p Allocator) IsCounter() bool { return p.From != nil }
