package advisor

import (
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node/option"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// TestSuggestLooksUpReferences checks that the maps are still open when Suggest looks up the keys
// that elements refer to.
func TestSuggestLooksUpReferences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kernel, booted := fake.NewKernel(nil), time.Now().Add(-time.Hour)
		defer kernel.Close()
		sessions := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/sessions", ValueBytes: 16})
		reverse := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/reverse"})
		go func() {
			for second := range uint64(20) {
				for i := range second {
					key, public := binary.BigEndian.AppendUint64(nil, (i+1)*0x0102030405060708), binary.BigEndian.AppendUint64(nil, (i+1)*0x0b0d111317191d1f)
					_ = sessions.Write(key, append(binary.NativeEndian.AppendUint64(nil, uint64(time.Since(booted))), public...), 0)
					_ = reverse.Write(public, key, 0)
				}
				time.Sleep(time.Second + time.Microsecond)
			}
		}()
		view := host.NewView(func(bool) (option.HostFacts, error) { return option.HostFacts{Monotonic: time.Since(booted)}, nil }, time.Now)
		all, err := Suggest(t.Context(), kernel, view, []string{"/sys/fs/bpf/nat/"}, "", 21*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range all {
			if want := "reverse=value[8:16]"; p.Name == "sessions" && p.Keeps != want {
				t.Errorf("sessions has keeps %q, want %q", p.Keeps, want)
			}
		}
	})
}
