package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// asProgram makes the test binary behave as the program. So tests run agents as processes
// of their own, with the race detector, and build nothing.
const asProgram = "MAPGOSSIP_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	enterSandbox()
	// The host's DNS may be slow, or answer for any name. Tests and their agents use only /etc/hosts.
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("tests have no DNS")
	}}
	switch os.Getenv(asProgram) {
	case "1":
		os.Exit(runProcess(testPlaces()))
	case hangingProgram:
		mainThatHangs()
	}
	root, err := os.MkdirTemp("", "mapgossip-places")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(root)
	os.Setenv(placesRoot, root)
	m.Run()
}

// placesRoot is the variable with the directory that stands for this machine's default key and state.
const placesRoot = "TEST_PLACES"

// testPlaces returns the defaults of the tests' agents.
func testPlaces() config.Places {
	root := os.Getenv(placesRoot)
	if root == "" {
		panic("this process needs the variables of programEnv")
	}
	return config.Places{Keyring: root + "/etc/keyring", State: root + "/state", Loopback: root + "/loopback"}
}

// programEnv returns the environment in which the test binary behaves as the program. Later variables win.
func programEnv(more ...string) []string {
	return append([]string{asProgram + "=1", placesRoot + "=" + os.Getenv(placesRoot)}, more...)
}

// result is the exit code and the output of the program.
type result struct {
	code           int
	stdout, stderr string
}

// invoke runs the program in this process, with no environment but env.
func invoke(t *testing.T, env []string, args ...string) result {
	t.Helper()
	var stdout, stderr bytes.Buffer
	code := run(t.Context(), args, env, testPlaces(), &stdout, &stderr)
	return result{code, stdout.String(), stderr.String()}
}

// wantResult compares exit code and both outputs.
func wantResult(t *testing.T, got, want result) {
	t.Helper()
	if got.code != want.code {
		t.Errorf("exit code %d, want %d", got.code, want.code)
	}
	if got.stdout != want.stdout {
		t.Errorf("stdout:\n%s\nwant:\n%s", got.stdout, want.stdout)
	}
	if got.stderr != want.stderr {
		t.Errorf("stderr:\n%s\nwant:\n%s", got.stderr, want.stderr)
	}
}

// golden compares text with testdata/name. UPDATE_GOLDEN=1 writes the file instead; read
// the difference before you commit it.
func golden(t *testing.T, name, text string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if os.Getenv("UPDATE_GOLDEN") == "1" {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if text != string(want) {
		t.Errorf("%s differs (UPDATE_GOLDEN=1 writes it anew); got:\n%s\nwant:\n%s", path, text, want)
	}
}

// writeFile creates a file with that mode for one test.
func writeFile(t *testing.T, text string, mode os.FileMode) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, mode); err != nil {
		t.Fatal(err)
	}
	return path
}

// rewriteFile replaces the content of a file, and keeps its mode.
func rewriteFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0); err != nil {
		t.Fatal(err)
	}
}

// newMux returns the HTTP handler of an agent around n.
func newMux(n api.Node) http.Handler {
	return api.NewServer(n, nil, func() {}, api.Config{}, fake.Now, slog.New(slog.DiscardHandler)).Handler
}

// answerOf returns what h answers to a GET of path.
func answerOf(t *testing.T, h http.Handler, path string) string {
	w := httptest.NewRecorder()
	overSocket := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.UnixAddr{Net: "unix"})
	h.ServeHTTP(w, httptest.NewRequestWithContext(overSocket, http.MethodGet, path, nil))
	return w.Body.String()
}

// parseAgent reads the flags of agent.
func parseAgent(args []string, env config.Environment) (config.Options, error) {
	c := newCall("agent", env, io.Discard, io.Discard)
	if err := c.parse(args); err != nil {
		return config.Options{}, err
	}
	return c.options()
}

func cancelled(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}
