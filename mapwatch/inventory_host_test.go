//go:build linux

package mapwatch

import "testing"

func TestBestTarget(t *testing.T) {
	reached := []reachedMaps{{"both", []uint32{1, 2}}, {"eth0", []uint32{1, 7}}, {"eth1", []uint32{1}}}
	for _, test := range []struct {
		m         Listed
		pins      []string
		namesakes []uint32
		want      string
	}{
		{Listed{ID: 1, Name: "rules"}, []string{"/sys/fs/bpf/a*", "/sys/fs/bpf/b"}, []uint32{1}, "/sys/fs/bpf/b"},
		{Listed{ID: 1, Name: "rules"}, nil, []uint32{1}, "dev:both/rules"},
		{Listed{ID: 1, Name: "rules"}, nil, []uint32{1, 2}, "dev:eth0/rules"},
		{Listed{ID: 2, Name: "rules"}, nil, []uint32{1, 2}, "id:2"},
		{Listed{ID: 3, Name: "rules"}, nil, []uint32{3}, "name:rules"},
		{Listed{ID: 7}, nil, []uint32{7}, "id:7"},
	} {
		if got := bestTarget(test.m, test.pins, reached, test.namesakes); got != test.want {
			t.Errorf("map %d, pins %q, namesakes %v: %s, want %s", test.m.ID, test.pins, test.namesakes, got, test.want)
		}
	}
}
