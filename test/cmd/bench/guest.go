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

// inGuest runs this program with a role in an emulated machine, where hooks work,
// and reads the JSON that it prints.
func inGuest(ctx context.Context, host lab.HostConfig, as string, result any) error {
	return withGuest(ctx, host, func(h *lab.Host) error {
		c := h.Command(ctx, "bench")
		c.Env = []string{role + "=" + as}
		out, err := c.Output()
		if err != nil {
			return fmt.Errorf("measure %s on Linux %s: %w", as, host.Kernel, err)
		}
		return json.NewDecoder(bytes.NewReader(out)).Decode(result)
	})
}

// withGuest calls use while an emulated machine runs that has this program. The first call fetches what
// that needs.
func withGuest(ctx context.Context, host lab.HostConfig, use func(*lab.Host) error) (err error) {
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
	host.Name = "guest"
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
