package config

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

func TestPlacesOf(t *testing.T) {
	const file = "/etc/mapgossip/agent.yaml"
	const keyring = "/etc/mapgossip/keyring"
	inHome := Places{file, keyring, "/home/u/.local/state/mapgossip", "/home/u/.local/state/mapgossip-loopback"}
	for _, test := range []struct {
		uid  int
		env  Environment
		want Places
	}{
		{0, Environment{"HOME": "/home/u", "XDG_STATE_HOME": "/x"}, Places{file, keyring, "/var/lib/mapgossip", "/run/mapgossip-loopback"}},
		{1000, Environment{"HOME": "/home/u"}, inHome},
		{1000, Environment{"HOME": "/home/u", "XDG_STATE_HOME": "relative"}, inHome},
		{1000, Environment{"XDG_STATE_HOME": "/x"}, Places{file, keyring, "/x/mapgossip", "/x/mapgossip-loopback"}},
		{1000, nil, Places{Config: file, Keyring: keyring}},
	} {
		if got := PlacesOf(test.uid, test.env); got != test.want {
			t.Errorf("user %d with %v has %+v, want %+v", test.uid, test.env, got, test.want)
		}
	}
}

func emptyPlaces(t *testing.T) Places {
	root := t.TempDir()
	return Places{Keyring: root + "/keyring", State: root + "/state", Loopback: root + "/loopback"}
}

func loadAt(places Places, env Environment, args ...string) (Options, error) {
	return Load(append([]string{"--map", "/sys/fs/bpf/flows"}, args...), env, places)
}

func TestWhichKeyringAnAgentUses(t *testing.T) {
	private := writeFile(t, keyLine, 0o640)
	open := writeFile(t, keyLine, 0o644)
	for _, test := range []struct {
		name     string
		standard string // standard is the default keyring. If it is empty, that file is missing.
		env      Environment
		args     []string
		want     string // want is the keyring in use.
		fault    string
	}{
		{name: "no key", fault: "mapgossip keygen > "},
		{name: "no key on one address", args: []string{"--bind", "192.0.2.1"}, fault: "no keyring at"},
		{name: "default", standard: private, want: private},
		{name: "open default", standard: open, fault: "chmod 600"},
		{name: "open named", args: []string{"--keyring", open}, fault: "chmod 600"},
		{name: "writable named", args: []string{"--keyring", writeFile(t, keyLine, 0o602)}, fault: "chmod 600"},
		{name: "flag", args: []string{"--insecure"}},
		{name: "variable", env: Environment{"MAPGOSSIP_INSECURE": "true"}},
		{name: "setting", args: []string{"--config", writeFile(t, "insecure: true\n", 0o600)}},
		{name: "setting off", args: []string{"--config", writeFile(t, "insecure: false\n", 0o600)}, fault: "no keyring at"},
		{name: "setting unclear", args: []string{"--config", writeFile(t, "\ninsecure: maybe\n", 0o600)}, fault: `:2: insecure "maybe": want true or false`},
		{name: "insecure ignores the default", standard: private, args: []string{"--insecure"}},
		{name: "insecure on loopback", args: []string{"--insecure", "--bind", "127.0.0.1"}},
		{name: "insecure and open", args: []string{"--insecure", "--keyring", open}, want: open},
		{name: "insecure and missing", args: []string{"--insecure", "--keyring", open + ".gone"}, fault: "no such file"},
		{name: "named on loopback", args: []string{"--bind", "127.0.0.1", "--keyring", private}, want: private},
	} {
		t.Run(test.name, func(t *testing.T) {
			places := emptyPlaces(t)
			if test.standard != "" {
				places.Keyring = test.standard
			}
			o, err := loadAt(places, test.env, test.args...)
			if test.fault != "" {
				if err == nil || !strings.Contains(err.Error(), test.fault) {
					t.Errorf("error %v, want %q", err, test.fault)
				}
				return
			}
			must(t, err)
			must(t, o.CreateLoopbackKey())
			if o.KeyringFile != test.want || (len(o.Config.Keyring) > 0) != (test.want != "") {
				t.Errorf("%d keys from %q, want %q", len(o.Config.Keyring), o.KeyringFile, test.want)
			}
			if files, _ := os.ReadDir(filepath.Dir(places.State)); len(files) > 0 {
				t.Errorf("the agent has created %v", files)
			}
		})
	}
}

func TestAgentsOnLoopbackShareOneKey(t *testing.T) {
	places := emptyPlaces(t)
	places.Keyring = writeFile(t, keyLine, 0o600)
	var agents []*Options
	for _, bind := range []string{"127.0.0.1", "127.0.0.1:7950", "127.9.0.2", "[::1]:7946", "::ffff:127.0.0.3"} {
		o, err := loadAt(places, nil, "--bind", bind)
		must(t, err)
		agents = append(agents, &o)
	}
	var starting sync.WaitGroup
	for _, o := range agents {
		starting.Go(func() {
			if err := o.CreateLoopbackKey(); err != nil {
				t.Error(err)
			}
		})
	}
	starting.Wait()

	later, err := loadAt(places, nil, "--bind", "127.0.0.4")
	must(t, err)
	dirs := make(map[string]bool)
	for _, o := range agents {
		if len(o.Config.Keyring) != 1 || !bytes.Equal(o.Config.Keyring[0], later.Config.Keyring[0]) {
			t.Errorf("the agent on %s has another key", o.Config.Bind)
		}
		if dirs[o.Config.StateDir] || filepath.Dir(o.Config.StateDir) != places.Loopback || !o.LoopbackState {
			t.Errorf("the agent on %s has the state directory %s", o.Config.Bind, o.Config.StateDir)
		}
		dirs[o.Config.StateDir] = true
	}
	stat, err := os.Stat(places.Loopback + "/keyring")
	must(t, err)
	if files, _ := os.ReadDir(places.Loopback); stat.Mode() != 0o600 || len(files) != 1 {
		t.Errorf("the key has mode %s, and its directory has %v", stat.Mode(), files)
	}
}

func TestLoopbackKeyOfAnotherUserIsRefused(t *testing.T) {
	need.Root(t)
	places := emptyPlaces(t)
	must(t, createKeyring(places.Loopback+"/keyring"))
	must(t, os.Chown(places.Loopback+"/keyring", 65534, 65534))
	if _, err := loadAt(places, nil, "--bind", "127.0.0.1"); err == nil || !strings.Contains(err.Error(), "belongs to user 65534") {
		t.Errorf("error %v", err)
	}
}

func TestDefaultStateDirectory(t *testing.T) {
	places := emptyPlaces(t)
	for want, args := range map[string][]string{
		places.State: {"--insecure"},
		"/own":       {"--bind", "127.0.0.1", "--state-dir", "/own"},
	} {
		o, err := loadAt(places, nil, args...)
		if err != nil || o.Config.StateDir != want || o.LoopbackState {
			t.Errorf("%q: the directory is %q, want %q; discarded by leave: %t; error %v", args, o.Config.StateDir, want, o.LoopbackState, err)
		}
	}
	_, err := loadAt(PlacesOf(1000, nil), nil, "--bind", "127.0.0.1")
	if err == nil || !strings.Contains(err.Error(), "--state-dir DIR") || !strings.Contains(err.Error(), "--keyring FILE") {
		t.Errorf("a user without a home gets %v", err)
	}
}
