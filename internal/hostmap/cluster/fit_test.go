package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

func wantInnerRefused(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, node.ErrConfig) || !strings.Contains(fmt.Sprint(err), option.InnerChoice) {
		t.Errorf("got %v, want a refusal that explains the option inner", err)
	}
}

func TestStartRefusesInnerMapsWithoutTheOption(t *testing.T) {
	for name, change := range map[string]func(*nodetest.Balancer){
		"a pattern":          func(*nodetest.Balancer) {},
		"an empty outer map": func(b *nodetest.Balancer) { b.Kernel.SetInner(nodetest.OwnPin) },
		"a named map":        func(b *nodetest.Balancer) { b.Config.Maps[0].Name = "flows" },
		"a map that is not there yet": func(b *nodetest.Balancer) {
			b.Config.Maps[0] = node.MapConfig{Name: "flows", Target: "name:later/*"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := nodetest.New(t, 1, nodetest.LAN).AddBalancer(0, false)
				b.Config.Maps[0].Inner = ""
				b.Config.StateFS = b.Disk.Mount()
				change(b)
				_, err := node.New(b.Config)
				wantInnerRefused(t, err)
			})
		})
	}
}

func TestReloadRefusesToDropTheOptionInner(t *testing.T) {
	withInnerHashes(t, func(t *testing.T, a, b *nodetest.Balancer) {
		for _, name := range []string{"", "own"} {
			c := a.Member.Config()
			c.Maps = []node.MapConfig{{Name: name, Target: nodetest.OwnPin + "/*"}}
			wantInnerRefused(t, a.Reload(t.Context(), c))
		}
		a.Set(t, 0, 2, 5)
		wantCopies(t, 2, 5, a, b)
	})
}

func TestLateOuterMapIsLeftAloneUntilTheOptionComes(t *testing.T) {
	const late = "/sys/fs/bpf/tenants"
	synctest.Test(t, func(t *testing.T) {
		b := &nodetest.Balancer{Host: nodetest.New(t, 1, nodetest.LAN).PrepareHost(0)}
		b.Config.Maps = []node.MapConfig{{Target: late + "/*"}}
		b.Up()
		nodetest.Pass(10 * time.Second)
		b.Renew(late, &b.Own, 8)
		b.Set(t, 0, 1, 5)
		nodetest.Pass(time.Minute)
		if b.Find(1, 1) != 0 {
			t.Error("one tenant's element has reached another tenant")
		}
		s, err := b.Status(t.Context())
		if err != nil || !strings.Contains(strings.Join(s.Findings.Lines(), "\n"), option.InnerChoice) {
			t.Errorf("the status has %q, %v", s.Findings.Lines(), err)
		}
		b.Reconfigure(t, func(c *node.Config) {
			c.Maps = []node.MapConfig{{Target: late + "/*", MapOptions: node.MapOptions{Inner: option.InnerSame}}}
		})
		wantCopies(t, 1, 5, b)
	})
}
