package fake

import (
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/node"
)

// Large returns the status of the members lb-1 to lb-size, in two zones. Every third member is
// dead. Every tenth member, if it lives, lacks entries.
func Large(size int) node.Status {
	s := Well()
	well := s.Members[1]
	s.InSync, s.Members = false, s.Members[:1]
	for i := 2; i <= size; i++ {
		m := well
		m.Node, m.Addr = fmt.Sprint("lb-", i), fmt.Sprintf("[2001:db8::%x]:7946", i)
		m.Name, m.Zone = m.Node+"-"+m.BootID, []string{"east", "west"}[i%2]
		m.LastSync = Now().Add(-time.Duration(i%100) * time.Second)
		switch {
		case i%3 == 0:
			m.State, m.InSync, m.Absent, m.WhyNot = "dead", false, true, []string{"is dead"}
		case i%10 == 0:
			m.InSync, m.Missing = false, []node.Missing{{Map: "flows", Waiting: i}}
			m.WhyNot = []string{fmt.Sprintf("lacks %d of the entries in map flows", i)}
		}
		s.Members = append(s.Members, m)
	}
	return s
}
