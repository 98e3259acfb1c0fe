package hostmap

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// TestWhichChangesMatter adds one to a word of a value, and checks where a change scan puts the element.
func TestWhichChangesMatter(t *testing.T) {
	const local, counter, times = "value[0:8]: local\n", "value[8:16]: count\n", "value[16:24]: time\n"
	const localAt, counterAt, timeAt, stateAt = 0, 8, 16, 24
	for name, c := range map[string]struct {
		fields          string
		refresh         time.Duration
		at              int
		passed, counted int
	}{
		"local":                       {fields: local, at: localAt},
		"state beside local":          {fields: local, at: stateAt, passed: 1},
		"local as the only use":       {fields: local, refresh: time.Second, at: localAt, passed: 1},
		"local beside a time":         {fields: local + times, refresh: time.Second, at: localAt},
		"time":                        {fields: local + times, at: timeAt, passed: 1},
		"local bits":                  {fields: "value[0:8]: local bits 0-3", at: localAt},
		"state beside local bits":     {fields: "value[0:8]: local bits 4-7", at: localAt, passed: 1},
		"local whose condition fails": {fields: "value[0:8]: local when value[24:32]=7", at: localAt, passed: 1},
		"counter":                     {fields: local + counter, at: counterAt, counted: 1},
		"local beside a counter":      {fields: local + counter, at: localAt},
		"state beside a counter":      {fields: counter, at: stateAt, passed: 1, counted: 1},
		"counter as the only use":     {fields: counter, refresh: time.Second, at: counterAt, passed: 1, counted: 1},
	} {
		t.Run(name, func(t *testing.T) {
			kernel := fake.NewKernel(nil)
			written := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/flows", KeyBytes: 4, ValueBytes: 32})
			key := make([]byte, 4)
			if err := written.Write(key, make([]byte, 32), 0); err != nil {
				t.Fatal(err)
			}
			opener := Opener{Kernel: kernel, View: host.NewView(nil, time.Now)}
			m, err := opener.Open(option.Parse(option.MapConfig{Name: "flows", Target: written.Shape().Target,
				MapOptions: option.MapOptions{Fields: c.fields, Refresh: c.refresh}}))
			if err != nil {
				t.Fatal(err)
			}
			defer m.Close()
			changes := NewChanges(m)
			changes.Counted.Takes = func([]byte) bool { return true }
			read := func() (passed, counted int) {
				if err := changes.Scan(t.Context(), func(_, _ []byte, n int) error {
					passed += n
					counted += changes.Counted.Chunk.Len
					return nil
				}); err != nil {
					t.Fatal(err)
				}
				return passed, counted
			}
			read()
			if err := written.Add(key, c.at, 8, 1, 0); err != nil {
				t.Fatal(err)
			}
			if passed, counted := read(); passed != c.passed || counted != c.counted {
				t.Errorf("the scan has passed %d elements and counted %d, want %d and %d", passed, counted, c.passed, c.counted)
			}
		})
	}
}
