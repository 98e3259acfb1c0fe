package main

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// rehearsal is what rehearse says about one host.
type rehearsal struct {
	Verdict              string
	Obstacles, Questions []question
}

type question struct {
	Map, Kind, Text string
	Settings        []string // an obstacle has them only in its text
}

// truth is what somebody knows who has read a program's source. Each member is a regular expression for a whole name.
type truth struct {
	state      string // the maps that have connections or their ports. Each host needs only its own elements of the others
	times      string // "MAP FIELD", beside those that namedTime matches
	interfaces string // "MAP FIELD", beside those that namedInterface matches
}

// In the known programs, members of these names are times of the monotonic clock and interface indexes. Bytes that are
// neither mean the same on all hosts.
const (
	namedTime      = `.* value\.(.*\.)?(last_(seen|use|time|refill|packet|update|active)\w*|first_seen\w*|\w*_start(_ns)?|\w*until\w*|atime|ttl|\w*timestamp\w*|expire\w*|created\w*|create_time)`
	namedInterface = `.* (key|value)\..*if_?index`
)

func truths() map[string]truth {
	return map[string]truth{
		"auto-xdp":       {state: `(tcp|udp)_ct[46]|sctp_conntrack`, times: `(\w+_ct[46]|hblk[46]|udp_hv[46]|sctp_conntrack) value`},
		"bgo":            {state: `.*conn.*`},
		"bng":            {state: `nat_sessions|nat_reverse|eim_table|subscriber_nat`},
		"ddos-scrubber":  {state: `conntrack_map`},
		"ebpf-nat":       {state: `conntrack_map|reverse_nat_map`},
		"einat":          {state: `map_ct|map_binding`},
		"eupf":           {state: `pdr_map.*|(far|qer|urr)_map`},
		"fload-balancer": {state: `sessions`},
		"go-xdp-nat":     {state: `nat_table`, interfaces: `if_(addr|mac)_map key.*|if_index_map value.*`},
		"gtp-guard":      {state: `v4_(priv|pub)_flows`},
		"ironcore-nat64": {state: `nat64_(v6_v4|v4_v6|alloc)_map`},
		"katran":         {state: `lru_mapping|fallback_cache`, times: `lru_mapping value\[8:16\]`},
		"knock-knock":    {state: `ip_tracking_map`},
		"landscape":      {state: `nat4_.*(mapping|dyn|timer|(tcp|udp)_free_ports).*|nat6_conn.*`},
		"minecraft-xdp":  {state: `conntrack_map|player_connection_map`},
		"nat64":          {state: `v6_state_map|v4_reversemap`},
		"netronome-nat":  {state: `nat_flows_map`},
		"netxfw":         {state: `conntrack_map`},
		"opennhp":        {state: `spp|conn_track|src_port|icmpwhitelist|sdwhitelist|port_list|protocol_port`},
		"polycube-nat":   {state: `(e|in)gress_session_table|first_free_port`},
		"scmlb":          {state: `conntrack`, interfaces: `conntrack value\[4:8\]`},
		"tc-lb":          {state: `connections`},
		"tcp-tracker":    {state: `connections`},
		"xdp-dsr":        {state: `connection_map|conn.*track.*`},
		"xdp-forwarding": {state: `(tcp|udp|connection)_map`},
		"xdp-hash-lb":    {state: `conntrack`},
		"xdp-l4lb":       {state: `flow_table`},
		"xdp-nat":        {state: `(inner2outer|outer2inner|state|reserved_port)_v4_.*`, times: `\w+2\w+ value\[48:56\]`},
		"xdp-nat-lb":     {state: `conntrack|port_ownership|free_ports`},
		"xdp-natgw":      {state: `.*nat.*|.*port.*`},
		"xdp-state-lb":   {state: `(forward|return)_.*`},
		"yoq":            {state: `.*conntrack.*`},
		"zfw":            {state: `(tcp|udp|masquerade)\w*_map`, times: `(tcp|udp)\w*_map value\[0:8\]`},
	}
}

func matches(name string, patterns ...string) bool {
	return regexp.MustCompile(`^(` + strings.Join(patterns, "|") + `)$`).MatchString(name)
}

var quoted = regexp.MustCompile(`'((?:local|target): [^']+)'`)

// answered returns a configuration with the true answer to each question, and how many it has given. To share a map, it takes
// the item that suggest has left as a comment in suggested, which is its output under traffic. A question without a true answer among its lines stays open.
func answered(t truth, suggested, text string, r rehearsal) (changed string, answers int, err error) {
	c, err := parse(text)
	if err != nil {
		return "", 0, err
	}
	proposed, err := parse(uncommented(suggested))
	if err != nil {
		return "", 0, err
	}
	for _, q := range slices.Concat(r.Obstacles, r.Questions) {
		for _, line := range quoted.FindAllStringSubmatch(q.Text, -1) {
			q.Settings = append(q.Settings, line[1])
		}
		before := c.String()
		for _, p := range proposed.Maps { // the obstacle leaves the place of the port to suggest
			if q.Kind == "free" {
				t.apply(&c, proposed, p.name(), "free: ")
			}
		}
		for _, line := range q.Settings {
			if t.apply(&c, proposed, q.Map, line) {
				break
			}
		}
		if c.String() != before {
			answers++
		}
	}
	return c.String(), answers, nil
}

// apply adds a line about a map to c, if the line is true.
func (t truth) apply(c *config, proposed config, of, line string) bool {
	name, value, _ := strings.Cut(line, ": ")
	switch m := c.find(of); {
	case name == "local":
		target := strings.Trim(value, "[]")
		if matches(path.Base(strings.TrimSuffix(target, "=confirmed")), t.state) {
			return false
		}
		if !slices.Contains(c.Local, target) {
			c.Local = append(c.Local, target)
		}
	case name == "target":
		shared := item{Target: value}
		if !matches(shared.name(), t.state) {
			return false
		}
		if p := proposed.find(shared.name()); p != nil {
			shared = *p
		}
		if c.find(shared.name()) == nil {
			c.Maps = append(c.Maps, shared)
		}
	case m == nil:
		return false
	case strings.HasPrefix(name, "key"), strings.HasPrefix(name, "value"):
		if kind, _, _ := strings.Cut(value, " "); kind != t.kind(of+" "+name) {
			return false
		}
		if m.Fields == nil {
			m.Fields = make(map[string]string)
		}
		m.Fields[name] = value
	default: // an option, whose value takes more than a choice: only what suggest has proposed will do
		p := proposed.find(of)
		if p == nil || p.Options[name].Kind == 0 {
			return false
		}
		if m.Options == nil {
			m.Options = make(map[string]yaml.Node)
		}
		m.Options[name] = p.Options[name]
	}
	return true
}

func (t truth) kind(field string) string {
	switch {
	case matches(field, namedTime, t.times):
		return "time"
	case matches(field, namedInterface, t.interfaces):
		return "interface"
	}
	return "same"
}
