package main

import (
	"slices"
	"testing"

	"github.com/cilium/ebpf"
)

func TestLoaderPinsOnlyItsOwnMaps(t *testing.T) {
	specs := map[string]*ebpf.MapSpec{".rodata": {}, "flows": {Pinning: ebpf.PinByName}, "rules": {}}
	for _, c := range []struct {
		pins pins
		want []string
	}{
		{pins{}, []string{"flows"}},
		{pins{none: true}, nil},
		{pins{all: true}, []string{".rodata", "flows", "rules"}},
		{pins{list: []string{"rules", "flows"}}, []string{"flows", "rules"}},
	} {
		if got := c.pins.of(specs); !slices.Equal(got, c.want) {
			t.Errorf("%+v pins %q, want %q", c.pins, got, c.want)
		}
	}
}
