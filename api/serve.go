package api

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/access"
	"github.com/mapgossip/mapgossip/node"
)

// Serve calls n.Run, and meanwhile serves the agent's HTTP endpoint at address: HOST:PORT,
// unix:PATH, or "" for none. It returns as Run does, and also with nil after 'mapgossip leave'.
// Serve always closes n.
//
// Over TCP, only root, this process's user and the operators (USER or group:GROUP) may give commands
// or read the content of maps. A unix socket has mode 0660, and whoever may open it is an operator.
func Serve(ctx context.Context, n *node.Node, address string, operators ...string) error {
	defer n.Close()
	endpoint, err := ParseEndpoint(address)
	if err != nil {
		return fmt.Errorf("%w: HTTP address %q: %w", node.ErrConfig, address, err)
	}
	for _, operator := range operators {
		if _, err := access.ParseOperator(operator); err != nil {
			return fmt.Errorf("%w: operator %q: %w", node.ErrConfig, operator, err)
		}
	}
	if endpoint.Off() {
		return n.Run(ctx)
	}
	listener, err := endpoint.Listen("http")
	if err != nil { // Listen advises on the agent's flags, which this program lacks.
		return fmt.Errorf("listen on %s: %w; give another HTTP address", endpoint, innermost(err))
	}

	ctx, leave := context.WithCancel(ctx)
	defer leave()
	config := Config{HTTP: endpoint.String(), HTTPHosts: []string{}, Operators: append([]string{"root"}, operators...)}
	log := cmp.Or(n.Config().Logger, slog.New(slog.DiscardHandler))
	server := NewServer(n, ctx.Done(), func() { n.Retire(); leave() }, config, time.Now, log)
	server.nodeConfig = n.Config

	var serving sync.WaitGroup
	serving.Go(func() { server.Run(listener) })
	defer serving.Wait()
	defer server.Stop()
	return n.Run(ctx)
}

// setNode fills in the settings that a node.Config has.
func (c *Config) setNode(n node.Config) {
	c.Node = n.Node
	c.Cluster = n.Cluster
	c.Zone = n.Zone
	c.Bind = n.BindText()
	c.Advertise = n.AdvertiseText()
	c.Join, c.Local = append([]string{}, n.Join...), append([]string{}, n.Local...)
	c.Keyring.Keys = len(n.Keyring)
	c.Insecure = n.Insecure
	c.Capture = n.Capture
	c.CapturePins = n.CapturePins
	c.StateDir = n.StateDir
	c.ScanInterval = n.ScanInterval.String()
	if n.ScanInterval == 0 {
		c.ScanInterval = "30s, 1s where scan is the capture"
	}
	c.SyncInterval = n.SyncInterval.String()
	c.MaxClockSkew = n.MaxClockSkew.String()
	c.TombstoneMinAge = n.TombstoneMinAge.String()
	c.ForgetAfter = n.ForgetAfter.String()
	c.Maps = nil
	c.MapFields = make(map[string]string)
	c.MapTypes = make(map[string]string)
	c.MapProfiles = make(map[string]string)
	for _, m := range n.Maps {
		c.Maps = append(c.Maps, fmt.Sprintf("%s=%s,%s", m.Name, m.Target, m.Text()))
		if m.Fields != "" {
			c.MapFields[m.Target] = m.Fields
		}
		if m.ProfileText != "" {
			c.MapProfiles[m.Profile] = m.ProfileText
		}
		if m.Types != "" {
			c.MapTypes[m.Target] = m.Types
		}
	}
}
