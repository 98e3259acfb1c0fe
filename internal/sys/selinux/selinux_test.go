package selinux

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/mapgossip/mapgossip/test/need"
)

func host(context, enforce string) fstest.MapFS {
	files := fstest.MapFS{
		"proc/self/attr/current": {Data: []byte(context)},
		"proc/self/status":       {Data: []byte("CapPrm:\t00000000000000ff\nCapEff:\t000000c000000002\n")},
	}
	if enforce != "" {
		files["sys/fs/selinux/enforce"] = &fstest.MapFile{Data: []byte(enforce)}
	}
	return files
}

// A process has a domain only if an SELinux policy may be restricting it.
func TestDomain(t *testing.T) {
	for _, test := range []struct{ host, context, enforce, want string }{
		{"enforcing", "system_u:system_r:keepalived_t:s0\x00", "1", "keepalived_t"},
		{"without levels", "system_u:system_r:keepalived_t\x00", "1", "keepalived_t"},
		{"in a container", "system_u:system_r:container_t:s0:c12,c345\x00", "", "container_t"},
		{"with a range", "system_u:system_r:init_t:s0-s0:c0.c1023\x00", "1", "init_t"},
		{"permissive", "system_u:system_r:keepalived_t:s0\x00", "0", ""},
		{"without a policy", "kernel\x00", "", ""},
		{"without a module", "", "", ""},
		{"AppArmor", "docker-default (enforce)\n", "", ""},
		{"AppArmor in a namespace", "a:b:c (enforce)\n", "", ""},
		{"Smack", "System::Run", "", ""},
	} {
		p := readProcess(host(test.context, test.enforce))
		if p.domain != test.want || p.capabilities != 0xc000000002 {
			t.Errorf("%s: domain %q, capabilities %x, want %q", test.host, p.domain, p.capabilities, test.want)
		}
		if err := p.denial(); (err != nil) != (test.want != "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v", test.host, err)
		}
	}
}

func FuzzReadProcess(f *testing.F) {
	f.Add("system_u:system_r:container_t:s0:c12,c345\x00", "1")
	f.Fuzz(func(t *testing.T, context, enforce string) {
		if domain := readProcess(host(context, enforce)).domain; !strings.Contains(context, domain) || strings.ContainsAny(domain, ": \n") {
			t.Errorf("domain %q", domain)
		}
	})
}

// SELinux is not blamed for a denial that a file mode explains.
func TestFileDenial(t *testing.T) {
	if os.Geteuid() == unmapped {
		need.Skip(t, "needs another user than nobody, whose files look like those of an unmapped user")
	}
	top := t.TempDir()
	for dir := top; len(dir) > len(os.TempDir()); dir = filepath.Dir(dir) {
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Mkdir(top+"/closed", 0o700); err != nil {
		t.Fatal(err)
	}
	for name, mode := range map[string]fs.FileMode{"private": 0o600, "group": 0o660, "readable": 0o444, "closed/open": 0o666} {
		if err := os.WriteFile(filepath.Join(top, name), nil, mode); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(filepath.Join(top, name), mode); err != nil { // The umask must not affect the mode.
			t.Fatal(err)
		}
	}
	if err := os.Symlink("closed/open", top+"/link"); err != nil {
		t.Fatal(err)
	}
	me, other := os.Geteuid(), os.Geteuid()+1
	processes := map[string]process{
		"owner":           {domain: "a_t", user: me},
		"group":           {domain: "a_t", user: other, groups: []int{os.Getegid()}},
		"other":           {domain: "a_t", user: other},
		"dac_override":    {domain: "a_t", user: other, capabilities: capDACOverride},
		"dac_read_search": {domain: "a_t", user: other, capabilities: capDACReadSearch},
		"without SELinux": {user: me},
	}
	for _, test := range []struct {
		who, file string
		access    Access
		selinux   bool
	}{
		{"owner", "private", Read | Write, true},
		{"owner", "readable", Read, true},
		{"owner", "readable", Write, false},
		{"owner", "closed/open", Read, true},
		{"owner", "new/file", Write, true},
		{"group", "group", Write, true},
		{"group", "private", Read, false},
		{"other", "group", Write, false},
		{"other", "readable", Read, true},
		{"other", "closed/open", Read, false},
		{"other", "link", Read, false},
		{"other", "new/file", Write, false},
		{"dac_override", "private", Write, true},
		{"dac_read_search", "closed/open", Read, true},
		{"dac_read_search", "private", Write, false},
		{"without SELinux", "private", Read, false},
	} {
		if err := processes[test.who].fileDenial(filepath.Join(top, test.file), test.access); (err != nil) != test.selinux {
			t.Errorf("%+v: %v", test, err)
		}
	}
}
