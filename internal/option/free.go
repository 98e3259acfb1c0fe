package option

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// CheckFree validates the option free, and its combination with the other options of m.
func CheckFree(m MapConfig) error {
	all, err := ParseFree(m.Free)
	for _, p := range all {
		err = cmp.Or(err, checkAllocator(m, p))
	}
	return err
}

func checkAllocator(m MapConfig, p Allocator) error {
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
	for _, bound := range []*Bound{p.From, p.To} {
		if bound != nil && bound.Member != "" && !strings.HasPrefix(bound.Member, "value") {
			return fmt.Errorf("free %s: %s: want a port, or the member that has it beside the number, such as value.first_port", p.Target, bound.Member)
		}
	}
	if p.To != nil && p.From.Member+p.To.Member == "" && p.To.Port < p.From.Port {
		return fmt.Errorf("free %s: %d is higher than %d: write the lowest port first", p.Target, p.From.Port, p.To.Port)
	}
	return nil
}
