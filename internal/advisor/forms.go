package advisor

import (
	"fmt"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// askPortOrder adds a question for each shared map whose types have ports without a byte order. It
// leaves out maps that programs fill, such as tables of connections, whose entries people do not type.
func askPortOrder(all []*candidate) {
	for _, c := range all {
		isFilledByPrograms := func() bool { return c.used || c.programsInsert() }
		if !c.Shared || c.samples == nil || isFilledByPrograms() {
			continue
		}
		var lines []string
		for _, path := range layout.PlainPorts(c.samples.Key.Layout) {
			lines = append(lines, fmt.Sprintf("'key.%s: port'", path))
		}
		for _, path := range layout.PlainPorts(c.samples.Value.Layout) {
			lines = append(lines, fmt.Sprintf("'value.%s: port'", path))
		}
		if len(lines) > 0 {
			c.ask("the types do not say the byte order of the ports, so 'mapgossip put' may write other ports than you mean. "+
				"If the program has them as the packet does, add %s to fields. If it converts them, as with bpf_ntohs, write port-host-order instead", strings.Join(lines, ", "))
		}
	}
}

// askKeyOrder adds a question for each shared map whose programs convert its key to host order.
func askKeyOrder(all []*candidate) {
	for _, c := range all {
		if c.Shared && c.Key == "" && sample.Does(c.uses(), code.InHostOrder) {
			c.ask("programs convert its keys to host order. If they are addresses, add 'key: ipv4-host-order', or commands refuse them")
		}
	}
}
