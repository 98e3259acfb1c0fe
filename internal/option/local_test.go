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
	for _, item := range []string{"", "cache", "id:4", "name:[", "name:longer_than_the_kernel_keeps", "/sys/fs/bpf/lb/", "/sys/fs/*/cache"} {
		if CheckLocal(item) == nil {
			t.Errorf("%q is taken", item)
		}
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
