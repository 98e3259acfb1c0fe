package option

import "time"

// HostFacts describes a host as its BPF programs see it. Host-specific fields of maps are translated
// with these values.
type HostFacts struct {
	Monotonic         time.Duration     // CLOCK_MONOTONIC now: bpf_ktime_get_ns
	Interfaces        map[string]int    // the index of each network interface, by name
	HardwareAddresses map[string][]byte // the hardware address of each interface, by name
	SecondNames       map[string]int    // the index of each interface, by alternative name (altname)
	Hz                int               // jiffies per second, or 0 if unknown
	Jiffies           uint64            // the current value of bpf_jiffies64
}
