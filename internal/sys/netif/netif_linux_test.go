package netif

import (
	"maps"
	"net"
	"testing"
)

func TestListAgreesWithTheStandardLibrary(t *testing.T) {
	links, err := List()
	if err != nil {
		t.Fatal(err)
	}
	interfaces, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	got, want := make(map[string]int), make(map[string]int)
	for _, link := range links {
		got[link.Attrs().Name] = link.Attrs().Index
	}
	for _, i := range interfaces {
		want[i.Name] = i.Index
	}
	if len(got) == 0 || !maps.Equal(got, want) {
		t.Errorf("interfaces %v, want %v", got, want)
	}
}
