package edit

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/option"
)

// These functions make the text of bpftool 7.1 for a map with keys of 4 bytes and values of 1.

func bpftoolOf(elements ...string) string { return "[" + strings.Join(elements, ",") + "]\n" }

func perCPU(values ...byte) string {
	var cpus []string
	for cpu, value := range values {
		cpus = append(cpus, fmt.Sprintf(`{"cpu":%d,"value":["0x%02x"]}`, cpu, value))
	}
	return `{"key":["0x01","0x00","0x00","0x00"],"values":[` + strings.Join(cpus, ",") + "]}"
}

func failedLookup(message string) string {
	return `{"key":["0x02","0x00","0x00","0x00"],"value":{"error":"` + message + `"}}`
}

func TestBpftoolElements(t *testing.T) {
	gone := failedLookup("No such file or directory")
	for _, c := range []struct{ file, want string }{
		{bpftoolOf(gone, perCPU(7), gone), "01000000=07 0 skipped"},
		{strings.Replace(bpftoolOf(perCPU(7)), "]}]}", "]}],\xa0\"formatted\":\"\x01\n\"}", 1), "01000000=07 0 skipped"},
		{bpftoolOf(gone), "0 skipped"},
		{bpftoolOf(perCPU(7), failedLookup("Unknown error 524")), `entry 2: key "02000000": bpftool could not read the value (Unknown error 524)`},
		{bpftoolOf(perCPU(7), failedLookup("")), "entry 2: the dump is damaged or incomplete (a key or a value is no array of bytes)"},
		{strings.Replace(bpftoolOf(perCPU(7, 9)), `"0x09"`, `"0x09","0x00"`, 1), `entry 1: key "01000000": want a key of 4`},
		{`[{"key":["0x01","0x00","0x00","0x00"],"value":["0x22"],"formatted":{"key":1,"value":{"x":(unsupported-kind}}}]`, "entry 1: bpftool writes invalid JSON"},
		{bpftoolOf(perCPU(make([]byte, maxLineBytes/20)...)), "entry 1: a file may have"},
	} {
		if got := parsed(t, hash4, c.file, ""); !strings.HasPrefix(strings.TrimPrefix(got, "line 1: "), c.want) {
			t.Errorf("%.200q: got %s, want %s", c.file, got, c.want)
		}
	}
}

func TestBpftoolChoosesAmongCPUs(t *testing.T) {
	for _, c := range []struct {
		format   *Format
		percpu   option.PerCPU
		cpus     []byte
		want     string
		doubtful bool
	}{
		{hash4, option.PerCPUAny, []byte{0, 7, 0, 0}, "07", false},
		{hash4, option.PerCPUAny, []byte{7, 0, 7, 0}, "07", false},
		{hash4, option.PerCPUAny, []byte{0, 0}, "00", false},
		{hash4, option.PerCPUAny, []byte{7, 9}, "07", true},
		{hash4, option.PerCPUSame, []byte{0, 0, 7}, "07", false},
		{hash4, option.PerCPUSame, []byte{7, 9, 9, 5}, "09", true},
		{hash4, "", []byte{0, 0, 0, 3, 4}, "03", true},
		{array, option.PerCPUAny, []byte{0, 0, 7}, "07", false},
		{array, option.PerCPUSame, []byte{7, 0, 0}, "", true},
		{array, option.PerCPUSame, []byte{0, 7, 7}, "07", true},
	} {
		m := Map{Format: *c.format, Options: option.MapOptions{PerCPU: c.percpu}}
		l, _ := m.listFor(Options{})
		if err := l.read(t.Context(), strings.NewReader(bpftoolOf(perCPU(c.cpus...))), Options{}, nil); err != nil || l.len() != 1 {
			t.Fatalf("%v: %d keys, %v", c.cpus, l.len(), err)
		}
		if got := fmt.Sprintf("%x", l.valueAt(0)); got != c.want || strings.Contains(l.doubts.String(), string(doubtCPUs)) != c.doubtful {
			t.Errorf("%v in a %s with percpu=%s: got %q and the warning %q, want %q", c.cpus, c.format.Shape.Type, c.percpu, got, l.doubts, c.want)
		}
	}
}
