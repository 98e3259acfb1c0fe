package need

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// recorder is a testing.TB that notes how a test ended.
type recorder struct {
	testing.TB
	skipped, failed bool
}

func (r *recorder) Helper()               {}
func (r *recorder) Skip(...any)           { r.skipped = true; panic(r) }
func (r *recorder) Fatalf(string, ...any) { r.failed = true; panic(r) }

func TestSkip(t *testing.T) {
	t.Setenv("MAPGOSSIP_SKIPPED", "")
	for value, fails := range map[string]bool{"": false, "0": false, "1": true} {
		t.Setenv("MAPGOSSIP_NO_SKIP", value)
		r := &recorder{TB: t}
		func() {
			defer func() { _ = recover() }()
			Skip(r, "the moon is not full")
			t.Error("Skip returned")
		}()
		if r.failed != fails || r.skipped == fails {
			t.Errorf("MAPGOSSIP_NO_SKIP=%q: failed %t, skipped %t", value, r.failed, r.skipped)
		}
	}
}

func TestSkipRecordsReasons(t *testing.T) {
	path := filepath.Join(t.TempDir(), "skipped")
	t.Setenv("MAPGOSSIP_SKIPPED", path)
	t.Setenv("MAPGOSSIP_NO_SKIP", "")
	for _, test := range []func(testing.TB){
		func(t testing.TB) { Skip(t, "needs the moon: it has set") },
		func(t testing.TB) { Programs(t, "/proc/self/exe", "no-such-program") },
		func(t testing.TB) { Programs(t, "/proc/self/exe") },
	} {
		func() {
			defer func() { _ = recover() }()
			test(&recorder{TB: t})
		}()
	}
	want := t.Name() + "\tneeds the moon\n" + t.Name() + "\tneeds the program no-such-program\n"
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("recorded %q (%v), want %q", got, err, want)
	}
}

func TestLong(t *testing.T) {
	t.Setenv("MAPGOSSIP_SKIPPED", "")
	t.Setenv("MAPGOSSIP_NO_SKIP", "1")
	setShort := func(short bool) {
		if err := flag.Set("test.short", fmt.Sprint(short)); err != nil {
			t.Fatal(err)
		}
	}
	defer setShort(testing.Short())
	for _, short := range []bool{false, true} {
		setShort(short)
		r := &recorder{TB: t}
		func() {
			defer func() { _ = recover() }()
			Long(r)
		}()
		if r.failed || r.skipped != short {
			t.Errorf("-short=%t: failed %t, skipped %t", short, r.failed, r.skipped)
		}
	}
}

// Faults must not hide as skips.
func TestMissing(t *testing.T) {
	for err, want := range map[error]bool{
		syscall.EPERM:                         true,
		syscall.EACCES:                        true,
		syscall.ENOSYS:                        true,
		syscall.EOPNOTSUPP:                    true,
		syscall.EINVAL:                        false,
		syscall.ENOMEM:                        false,
		syscall.E2BIG:                         false,
		errors.New("operation not permitted"): false,
	} {
		if missing(fmt.Errorf("create a map: %w", err)) != want {
			t.Errorf("%v: missing is %t, want %t", err, !want, want)
		}
	}
}
