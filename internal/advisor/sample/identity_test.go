package sample

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// TestAdvisePorts checks that ports are not taken for times, in values or in keys, if they count up
// at a steady rate like a clock.
func TestAdvisePorts(t *testing.T) {
	const uptime = 20 * time.Minute
	for _, rate := range []int{1, 2, 3, 4, 5, 8, 16, 25, 100, 250, 1000} { // The rate is in connections per second.
		flows := &Watched{Key: schema.Type{Bytes: 12}, Value: schema.Type{Bytes: 24}}
		clients := &Watched{Key: schema.Type{Bytes: 8}, Value: schema.Type{Bytes: 2}}
		for read := range 14 {
			now := uptime + time.Duration(read)*700*time.Millisecond
			var keys, values, clientKeys, ports []byte
			n := 10 + int(now-uptime)*rate/int(time.Second)
			n = min(n, MostRead)
			for i := range n {
				client, port := uint16(33000+i), uint16(20000+i*7%1000)
				born := uptime + time.Duration(i-10)*time.Second/time.Duration(rate)
				keys = binary.BigEndian.AppendUint16(append(keys, 10, 0, 0, 1, 10, 0, 0, 2), port)
				keys = append(keys, 0, 0)
				values = binary.BigEndian.AppendUint16(append(values, 10, 0, 0, 9), client)
				values = append(values, 0, 80, 0, 80, 0, 0, 0, 0, 0, 0)
				values = binary.NativeEndian.AppendUint64(values, uint64(born))
				clientKeys = binary.BigEndian.AppendUint16(append(clientKeys, 10, 0, 0, 9), client)
				clientKeys = append(clientKeys, 0, 0)
				ports = binary.BigEndian.AppendUint16(ports, port)
			}
			flows.Add(keys, values, n, now, now+time.Millisecond, busyHost())
			clients.Add(clientKeys, ports, n, now, now+time.Millisecond, busyHost())
			flows.EndRead(true)
			clients.EndRead(true)
		}
		for name, w := range map[string]*Watched{"flows": flows, "clients": clients} {
			if a := w.Advise(); a.HostKeys || a.text() != "" && a.text() != "value[16:24]: time" {
				t.Errorf("%d a second, %s: %s, times in keys: %v", rate, name, a.text(), a.HostKeys)
			}
		}
	}
}
