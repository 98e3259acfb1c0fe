package api

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
)

func TestPreferSocket(t *testing.T) {
	need.Root(t)
	socket := agentOn(t, Endpoint{"unix", filepath.Join(t.TempDir(), "s")}, fake.Well())
	for _, c := range []struct {
		owner  int
		socket Endpoint
		want   string
	}{{0, socket, "tcp"}, {strangerUID, socket, "unix"}, {strangerUID, Endpoint{"unix", socket.Address + ".gone"}, "tcp"}} {
		config := net.ListenConfig{Control: ownedBy(c.owner)}
		config.SetMultipathTCP(false)
		listener, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		conn, at := preferSocket(t.Context(), sendAs(t, 0, listener.Addr(), "GET /"), Endpoint{"tcp", listener.Addr().String()}, c.socket)
		if at.Network != c.want || conn.RemoteAddr().Network() != c.want {
			t.Errorf("%+v: the client chose %s", c, at)
		}
		conn.Close()
		listener.Close()
	}
}

func errorOf[T any](_ Answer[T], err error) error { return err }

func TestClientRejectsEmptyAnswers(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "{}") }))
	defer server.Close()
	c, ctx := Client{At: []Endpoint{{"tcp", server.Listener.Addr().String()}}}, t.Context()
	errs := []error{
		errorOf(c.Status(ctx)), errorOf(c.Members(ctx)), errorOf(c.Maps(ctx)), errorOf(c.Map(ctx, "m")), errorOf(c.Entry(ctx, "m", "00")),
		errorOf(c.Copies(ctx, "m", "00")), errorOf(c.Views(ctx)), errorOf(c.Config(ctx)), errorOf(c.Scan(ctx, "m")), errorOf(c.Sync(ctx)),
		errorOf(c.SetRole(ctx, node.RoleActive)), errorOf(c.Leave(ctx)), errorOf(c.Remove(ctx, "a")), errorOf(c.Keys(ctx)),
		errorOf(c.Handover(ctx, "a")), errorOf(c.Merge(ctx, "a")), errorOf(c.Rehearse(ctx, "")), errorOf(c.Survey(ctx, "a", "", "m")),
	}
	for _, err := range c.Diff(ctx, "m", "a") {
		errs = append(errs, err)
	}
	if i := slices.IndexFunc(errs, func(err error) bool { return !strings.Contains(fmt.Sprint(err), "is no mapgossip agent") }); i >= 0 {
		t.Errorf("call %d: %v", i, errs[i])
	}
}

// asUser runs f on a thread whose effective user is uid. The thread ends with f.
func asUser(t *testing.T, uid int, f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		// unix.Setresuid would change all threads.
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, 0, uintptr(uid), 0); errno != 0 {
			t.Errorf("become user %d: %v", uid, errno)
			return
		}
		f()
	}()
	<-done
}

// listenAs returns a listener of the user.
func listenAs(t *testing.T, uid int, network string) (listener net.Listener, at Endpoint) {
	t.Helper()
	address := "127.0.0.1:0"
	if network == "unix" { // An abstract socket needs no directory that the user may write.
		address = fmt.Sprintf("@%s-%d-%d", t.Name(), os.Getpid(), uid)
	}
	var err error
	asUser(t, uid, func() { listener, err = net.Listen(network, address) })
	if listener == nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	return listener, Endpoint{network, listener.Addr().String()}
}

// acceptAs accepts one connection as the user.
func acceptAs(t *testing.T, uid int, listener net.Listener) (conn net.Conn) {
	t.Helper()
	var err error
	asUser(t, uid, func() { conn, err = listener.Accept() })
	if conn == nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestInstallKeySendsNothingToAnotherUser(t *testing.T) {
	need.Root(t)
	for name, c := range map[string]struct {
		network string
		listens int
	}{
		"port":   {"tcp", strangerUID},
		"socket": {"unix", strangerUID},
		// A check of the listener would pass here, as it does if the listener has just been replaced.
		"port whose listener is root's": {"tcp", 0},
	} {
		t.Run(name, func(t *testing.T) {
			listener, at := listenAs(t, c.listens, c.network)
			result := make(chan error, 1)
			go func() { result <- errorOf(Client{At: []Endpoint{at}}.InstallKey(t.Context(), make([]byte, 32))) }()
			if got, _ := io.ReadAll(acceptAs(t, strangerUID, listener)); len(got) > 0 {
				t.Errorf("the other user has got %q", got)
			}
			if err := fmt.Sprint(<-result); !strings.Contains(err, "belongs to user 47110") || !strings.Contains(err, "run the command as that user") {
				t.Error(err)
			}
		})
	}
}

func TestInstallKeyReachesOwnAgent(t *testing.T) {
	for _, at := range []Endpoint{{"tcp", "127.0.0.1:0"}, {"tcp", ":0"}, {"unix", filepath.Join(t.TempDir(), "s")}} {
		c := Client{At: []Endpoint{agentOn(t, at, fake.Well())}}
		if _, err := c.InstallKey(t.Context(), make([]byte, 32)); err != nil {
			t.Errorf("%s: %v", at, err)
		}
	}
}

func TestOwnerOfAgentFileIsRecipient(t *testing.T) {
	need.Root(t)
	ofRoot, ofAgent := t.TempDir(), t.TempDir()
	if err := os.Chown(ofAgent, strangerUID, -1); err != nil {
		t.Fatal(err)
	}
	for _, network := range []string{"tcp", "unix"} {
		listener, at := listenAs(t, strangerUID, network)
		conn, err := net.Dial(at.Network, at.Address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		acceptAs(t, strangerUID, listener)
		for file, want := range map[string]bool{ofAgent: true, ofRoot: false, ofAgent + "/absent": false} {
			if err := checkRecipient(t.Context(), conn, at, ofRoot, file); (err == nil) != want {
				t.Errorf("%s with %s: %v", at, file, err)
			}
		}
	}
}

func TestUnknownRecipientIsRefused(t *testing.T) {
	at := Endpoint{"tcp", "192.0.2.1:7947"}
	conn, _ := net.Pipe()
	defer conn.Close()
	if err := checkRecipient(t.Context(), conn, at); !strings.Contains(fmt.Sprint(err), "run the command on the agent's host") {
		t.Error(err)
	}
}

func TestKeyIsNotSentAsFingerprint(t *testing.T) {
	const shortestKey = "MDEyMzQ1Njc4OWFiY2RlZg=="
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("the client has sent %s", r.URL) }))
	defer server.Close()
	c := Client{At: []Endpoint{{"tcp", server.Listener.Addr().String()}}}
	for _, change := range []func(context.Context, string) (Answer[Keys], error){c.UseKey, c.RemoveKey} {
		if err := fmt.Sprint(errorOf(change(t.Context(), shortestKey))); !strings.Contains(err, "16 hex digits") || strings.Contains(err, shortestKey) {
			t.Error(err)
		}
	}
}
