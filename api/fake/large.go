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
	s.InSync = false
	s.Members = s.Members[:1]
	for i := 2; i <= size; i++ {
		m := well
		m.Node = fmt.Sprint("lb-", i)
		m.Addr = fmt.Sprintf("[2001:db8::%x]:7946", i)
		m.Name = m.Node + "-" + m.BootID
		m.Zone = []string{"east", "west"}[i%2]
		m.LastSync = Now().Add(-time.Duration(i%100) * time.Second)
		switch {
		case i%3 == 0:
			m.State = "dead"
			m.InSync = false
			m.Absent = true
			m.WhyNot = []string{"is dead"}
		case i%10 == 0:
			m.InSync = false
			m.Missing = []node.Missing{{Map: "flows", Waiting: i}}
			m.WhyNot = []string{fmt.Sprintf("lacks %d of the entries in map flows", i)}
		}
		s.Members = append(s.Members, m)
	}
	return s
}
