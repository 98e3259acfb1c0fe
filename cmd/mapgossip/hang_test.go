package main

import (
	"context"
	"os"

	"github.com/mapgossip/mapgossip/internal/agent"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

const (
	// hangingProgram is a value of asProgram: the test binary becomes an agent whose
	// kernel hangs once hangFile exists.
	hangingProgram = "hangs"
	hangFile       = "MAPGOSSIP_TEST_HANG_FILE"
	hangPin        = "/sys/fs/bpf/flows"
)

func mainThatHangs() {
	os.Exit(interruptible(stopSignals(), os.Stderr, func(ctx context.Context) int {
		c := newCall("agent", config.EnvironmentOf(os.Environ()), os.Stdout, os.Stderr)
		c.SetPlaces(testPlaces())
		if err := c.parse(os.Args[2:]); err != nil {
			return report(os.Stderr, err)
		}
		o, err := c.options()
		if err != nil {
			return report(os.Stderr, err)
		}
		kernel := fake.NewKernel(nil)
		kernel.AddMap(mapwatch.Shape{Target: hangPin})
		o.Config.Kernel = hangingKernel{kernel}
		return report(os.Stderr, agent.Run(ctx, o, c.Source, os.Stdout, os.Stderr))
	}))
}

type hangingKernel struct{ *fake.Kernel }

type hangingMap struct{ mapwatch.Map }

type hangingWatch struct{ mapwatch.Watch }

func hang() {
	if _, err := os.Stat(os.Getenv(hangFile)); err == nil {
		select {}
	}
}

func (k hangingKernel) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	return hangingMap{m}, err
}

func (k hangingKernel) Watch(maps []mapwatch.Map, o mapwatch.Options) (mapwatch.Watch, error) {
	inner := make([]mapwatch.Map, len(maps))
	for i, m := range maps {
		inner[i] = m.(hangingMap).Map
	}
	w, err := k.Kernel.Watch(inner, o)
	return hangingWatch{w}, err
}

// Current is what the Node's goroutine calls each second.
func (m hangingMap) Current() error { hang(); return m.Map.Current() }

func (w hangingWatch) Close() error { hang(); return w.Watch.Close() }
