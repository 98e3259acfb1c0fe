//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/mapgossip/mapgossip/test/lab"
)

const benchPath = "github.com/mapgossip/mapgossip/test/cmd/bench"

// hookKernel is the guest's version of Linux.
const hookKernel = "6.12"

// hooksInGuest runs this program with roleHooks in an emulated machine, where hooks work.
func hooksInGuest(ctx context.Context) (costs hookCosts, err error) {
	err = withGuest(ctx, func(h *lab.Host) error {
		c := h.Command(ctx, "bench")
		c.Env = []string{role + "=" + roleHooks}
		out, err := c.Output()
		if err != nil {
			return fmt.Errorf("measure hooks on Linux %s: %w", hookKernel, err)
		}
		return json.NewDecoder(bytes.NewReader(out)).Decode(&costs)
	})
	return costs, err
}

// withGuest calls use while an emulated machine runs that has this program. The first call fetches what
// that needs.
func withGuest(ctx context.Context, use func(*lab.Host) error) (err error) {
	folder, err := os.MkdirTemp("", "mapgossip-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	binary := filepath.Join(folder, "bench")
	if err := lab.Build(ctx, binary, benchPath); err != nil {
		return err
	}
	programs := []string{"busybox"}
	if err := lab.Install(ctx, os.Stderr, programs...); err != nil {
		return err
	}
	host := lab.HostConfig{Name: "guest", Kernel: hookKernel, ByInstructions: true}
	l, err := lab.New(ctx, lab.Config{
		Hosts: []lab.HostConfig{host},
		Files: map[string]string{"/lab/bench": binary}, Programs: programs,
		Mode: lab.Guests,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	return use(l.Host(host.Name))
}
