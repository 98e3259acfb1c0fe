//go:build guest

package capture_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/internal/capture"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
	"github.com/mapgossip/mapgossip/test/caps"
)

func TestWatchPrivileges(t *testing.T) {
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	watch := func() error {
		w, err := h.Watch([]mapwatch.Map{opened}, mapwatch.Options{Mode: mapwatch.ModeFexit})
		if err != nil {
			return err
		}
		tw := &testWatch{Watch: w, t: t, h: h}
		if err := m.Put(key32(1), key32(1)); err != nil {
			return err
		}
		tw.want("with few capabilities", "0 update 00000001=00000001")
		return w.Close()
	}
	more := caps.OfOlderKernels(t)
	if err := caps.With(t, watch, append(more, unix.CAP_BPF, unix.CAP_PERFMON)...); err != nil {
		t.Errorf("with CAP_BPF and CAP_PERFMON: %v", err)
	}
	if err := caps.With(t, watch, append(more, unix.CAP_SYS_ADMIN)...); err != nil {
		t.Errorf("with CAP_SYS_ADMIN: %v", err)
	}
	for _, test := range []struct {
		capabilities []int
		says         string
	}{
		{nil, "lacks CAP_BPF and CAP_PERFMON ("},
		{[]int{unix.CAP_BPF}, "lacks CAP_PERFMON ("},
		{[]int{unix.CAP_PERFMON}, "lacks CAP_BPF ("},
	} {
		err := caps.With(t, watch, append(more, test.capabilities...)...)
		if !errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), test.says) {
			t.Errorf("capabilities %v: %v", test.capabilities, err)
		}
	}
	if len(more) > 0 {
		err := caps.With(t, watch, unix.CAP_BPF, unix.CAP_PERFMON)
		if !errors.Is(err, mapwatch.ErrPermission) || !strings.Contains(err.Error(), "CAP_SYS") {
			t.Errorf("without what an older kernel asks for: %v", err)
		}
		addresses, err := os.ReadFile(sys.KallsymsPath)
		must(t, err)
		must(t, os.MkdirAll(filepath.Dir(capture.KallsymsCopy), 0o700))
		must(t, os.WriteFile(capture.KallsymsCopy, addresses, 0o600))
		t.Cleanup(func() { os.Remove(capture.KallsymsCopy) })
		must(t, caps.With(t, watch, unix.CAP_BPF, unix.CAP_PERFMON, unix.CAP_SYS_RESOURCE))
	}
	err := caps.With(t, func() error {
		w, err := h.Watch([]mapwatch.Map{opened}, mapwatch.Options{})
		if err != nil {
			return err
		}
		if w.Mode() != mapwatch.ModeScan || !strings.Contains(w.Reason().Text, "CAP_PERFMON") {
			t.Errorf("auto without capabilities: mode %s, reason %q", w.Mode(), w.Reason().Text)
		}
		return w.Close()
	}, more...)
	must(t, err)
}
