package option

import "testing"

func TestLocal(t *testing.T) {
	const pin = "/sys/fs/bpf/lb/cache"
	for item, has := range map[string]bool{
		pin: true, "/sys/fs/bpf/lb/*": true, "/sys/fs/bpf//lb/cache": true, "name:lb_cache": true, "name:*": true, "name:lb_*": true,
		"/sys/fs/bpf/*": false, "/sys/fs/bpf/lb/cach": false, "name:cache": false, "name:*.bss": false,
	} {
		if err := CheckLocal(item); err != nil || (Local{item}).Has("lb_cache", []string{pin}) != has {
			t.Errorf("%s: %v, want %t", item, err, has)
		}
	}
	for _, item := range []string{"", "cache", "id:4", "name:[", "/sys/fs/bpf/lb/", "/sys/fs/*/cache"} {
		if CheckLocal(item) == nil {
			t.Errorf("%q is taken", item)
		}
	}
}

// TestLongNames checks that a name of the source code stands for the 15 bytes that the kernel keeps.
func TestLongNames(t *testing.T) {
	const long = "name:longer_than_the_kernel_keeps"
	if err := CheckLocal(long); err != nil || !(Local{long + Confirmed}).Confirms("longer_than_the", nil) {
		t.Errorf("the local item %s does not match its map: %v", long, err)
	}
	if faults := ListFaults([]MapConfig{{Name: "v4", Target: long + "_v4"}, {Name: "v6", Target: long + "_v6"}}); len(faults) != 1 {
		t.Errorf("two names that the kernel cannot tell apart have the faults %v, want one", faults)
	}
}

func FuzzLocal(f *testing.F) {
	f.Add("name:*.bss")
	f.Add("/sys/fs/bpf/[a-c]*")
	f.Fuzz(func(t *testing.T, item string) {
		if CheckLocal(item) == nil && len((Local{item}).Pins()) == 1 && (Local{item}).Has("cache", nil) {
			t.Errorf("the path %q matches a map without a pin", item)
		}
	})
}
