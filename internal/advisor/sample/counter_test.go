package sample

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// TestHandsOutTwo checks that two counters in one value are both found, one for ports and one for
// addresses, and that the other bytes become local.
func TestHandsOutTwo(t *testing.T) {
	cursors := Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 12}}
	flows := Watched{Key: schema.Type{Bytes: 4}, Value: schema.Type{Bytes: 4}}
	var keys, values []byte
	for i := range uint32(40) {
		now := time.Hour + time.Duration(i)*time.Second
		value := binary.NativeEndian.AppendUint32(nil, 20000+3*i)
		value = append(binary.NativeEndian.AppendUint32(value, 300+7*i), "host"...)
		cursors.Add(make([]byte, 4), value, 1, now, now+time.Millisecond, &schema.Host{})
		cursors.EndRead(true)
		flows.Add(keys, values, len(keys)/4, now, now+time.Millisecond, &schema.Host{})
		flows.EndRead(true)
		keys = binary.NativeEndian.AppendUint32(keys, i*i) // This flow begins before the next read.
		values = binary.BigEndian.AppendUint16(values, uint16(20000+3*i))
		values = binary.BigEndian.AppendUint16(values, uint16(300+7*i))
	}
	given, rest := cursors.HandsOut(&flows)
	var names []string
	for _, f := range rest {
		names = append(names, f.Name+": "+f.String())
	}
	if want := []string{"value[8:12]: local"}; !slices.Equal(names, want) {
		t.Errorf("%q, want %q", names, want)
	}
	if want := []Round{{Port: "ntohs(value[0:2])", At: "value[0:4]"}, {Port: "ntohs(value[2:4])", At: "value[4:8]"}}; !slices.Equal(given, want) {
		t.Errorf("%+v, want %+v", given, want)
	}
}
