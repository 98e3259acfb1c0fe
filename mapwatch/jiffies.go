//go:build linux

package mapwatch

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// Jiffies says how programs on this host count jiffies.
type Jiffies struct {
	Hz        int           // jiffies in a second: CONFIG_HZ
	Now       uint64        // bpf_jiffies64
	Monotonic time.Duration // bpf_ktime_get_ns at the same moment
}

// jiffiesWindow is long enough to tell the values of CONFIG_HZ apart.
const jiffiesWindow = 100 * time.Millisecond

// ReadJiffies measures that by a program of its own. It takes two windows, and CAP_BPF. Errors:
// ErrPermission, ErrUnsupported.
//
// A busy host can count late and then catch up, so that one window has too many jiffies or too
// few. Therefore two in a row must agree.
func ReadJiffies() (Jiffies, error) {
	if err := sys.PrepareLoad(); err != nil {
		return Jiffies{}, fmt.Errorf("read jiffies: %w", err)
	}
	clocks, err := openClocks()
	if err != nil {
		return Jiffies{}, fmt.Errorf("read jiffies: %w", err)
	}
	defer clocks.Close()
	last, err := readClocks(clocks)
	for err == nil {
		time.Sleep(jiffiesWindow)
		var next Jiffies
		if next, err = readClocks(clocks); err != nil {
			break
		}
		next.Hz = nearestHz(float64(next.Now-last.Now) / (next.Monotonic - last.Monotonic).Seconds())
		if next.Hz == last.Hz {
			return next, nil
		}
		last = next
	}
	return Jiffies{}, fmt.Errorf("read jiffies: %w", err)
}

func openClocks() (*ebpf.Collection, error) {
	spec, err := loadClocks()
	if err != nil {
		return nil, fmt.Errorf("read the program: %w", err)
	}
	c, err := ebpf.NewCollection(spec)
	switch {
	case errors.Is(err, unix.EPERM):
		return nil, sys.ExplainNoBPF()
	case err != nil:
		return nil, cmp.Or(sys.ExplainSELinux(err), fmt.Errorf("%w: load the program: %w", ErrUnsupported, err))
	}
	return c, nil
}

// readClocks runs the program of bpf/clocks.bpf.c.
func readClocks(c *ebpf.Collection) (j Jiffies, err error) {
	if _, err := c.Programs[clocksProgReadClocks].Run(&ebpf.RunOptions{Data: make([]byte, sys.PacketBytes)}); err != nil {
		return j, fmt.Errorf("run the program: %w", err)
	}
	return j, errors.Join(c.Variables[clocksVarClocksJiffies].Get(&j.Now), c.Variables[clocksVarClocksNs].Get(&j.Monotonic))
}

// nearestHz returns the CONFIG_HZ that is nearest to a rate.
func nearestHz(rate float64) (nearest int) {
	for _, hz := range []int{100, 200, 250, 300, 500, 1000} { // kernel/Kconfig.hz, and arch/arm
		if math.Abs(rate-float64(hz)) < math.Abs(rate-float64(nearest)) {
			nearest = hz
		}
	}
	return nearest
}
