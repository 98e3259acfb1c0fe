package config

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

// setting is one setting of the agent: a flag, an environment variable and a key of the
// configuration file. After a change of a text or a default, write the help page and the example of
// the file anew: UPDATE_GOLDEN=1 go test ./internal/agent/config -run TestSettings
type setting struct {
	section   string // section starts a new heading in the help. If it is empty, the previous section continues.
	name      string
	value     string // value is the placeholder in the help, such as FILE. It is empty for a boolean flag.
	byDefault string
	help      string // In help and example, {default} expands to byDefault. In example, {options} expands to the options of a map.
	example   string // example is the text for deploy/agent.yaml. A setting without an example is refused in the file.

	rare     bool     // rare moves the setting to the end of the help, because few clusters need it.
	list     bool     // list means that the flag may be repeated.
	choices  []string // choices lists the valid values, if they are a fixed set.
	path     bool     // path makes the shell complete the value as a file name.
	reloaded bool     // reloaded means that SIGHUP applies a new value without a restart.

	text     *string        // text, if not nil, receives the value as a string.
	duration *time.Duration // duration, if not nil, receives the value as a duration.
	enabled  *bool          // enabled, if not nil, receives the value of a boolean flag.
	// read converts a value that needs its own parser, or that depends on a file or another
	// setting. It runs after all plain values have been stored.
	read func(*Source, setting)
	// show copies the current value into the response of /v1/config.
	show func(*api.Config)
}

// settings lists all settings of the agent, in the order of deploy/agent.yaml. Each setting stores its
// value in o.
func (o *Options) settings() []setting {
	config := &o.Config
	return []setting{
		{
			section: "Configuration file", name: "config", value: "FILE",
			path: true, text: &o.File, show: func(c *api.Config) { c.File = o.File },
			help: `YAML with the names of these flags, without --. Lists are lists: join, and maps for --map,
whose items have target, name and the options of a map as keys. What the command line or the
environment sets is not taken from the file.
(default without --map: ` + standardFile + `)`,
		},
		{
			section: "What to replicate", name: "map", value: "NAME=TARGET[,OPTION...]",
			list: true, path: true, reloaded: true, read: func(c *Source, s setting) { config.Maps = option.ReadProfiles(c.maps(s.name)) },
			show: func(c *api.Config) {
				c.Maps = []string{}
				c.MapFields = make(map[string]string)
				c.MapTypes = make(map[string]string)
				c.MapProfiles = make(map[string]string)
				for _, m := range config.Maps {
					if m.Fields != "" {
						c.MapFields[m.Target] = m.Fields
					}
					if m.ProfileText != "" {
						c.MapProfiles[m.Profile] = m.ProfileText
					}
					if m.Types != "" {
						c.MapTypes[m.Target] = m.Types
					}
					c.Maps = append(c.Maps, fmt.Sprintf("%s=%s,%s", m.Name, m.Target, m.Text()))
				}
			},
			help: `required, repeatable. NAME is the map's name in the cluster. TARGET is a pin path
(/sys/fs/bpf/blocklist), dev:eth0/blocklist, name:blocklist or id:42.
NAME defaults to the last element of a pin path, to the name after name:, or else to the
name of the kernel map, which has at most 15 bytes.
'mapgossip help options' has the options of a map, and the targets for several maps.
The agent waits for a map that does not exist yet. If a loader replaces a map, the agent
binds the new one and fills it.`,
			example: `# What to replicate. The name is that of the map in the cluster, by default the last part of
# the path. All members must use the same one. A target /sys/fs/bpf/lb/* takes each map there.
maps:
  - target: /sys/fs/bpf/flows
#  - name: conntrack
#    target: /sys/fs/bpf/nat/conntrack
#    fields:             # what differs between hosts: time, interface, local or count. Default: nothing
#      key.ifindex: interface
#      value.last_seen: time
#      value.packets: local
#    types: /usr/lib/nat/nat.o    # has the names above, if the agent cannot read the map's types
{options}`,
		},
		{
			name: "local", value: "TARGET", rare: true,
			list: true, path: true, reloaded: true, read: func(c *Source, s setting) { config.Local = c.local(s.name) },
			show: func(c *api.Config) { c.Local = append([]string{}, config.Local...) },
			help: `repeatable: a map of which each host needs only its own elements, such as a cache, so that
'mapgossip rehearse' does not ask about the map. TARGET is a pin path or name:NAME, and can
be a pattern. A map that --map names is replicated all the same.`,
			example: `# Maps of which each host needs only its own elements. 'mapgossip rehearse' does not ask about them.
#local: [/sys/fs/bpf/route_cache, "name:lb.bss"]`,
		},
		{
			section: "Membership", name: "join", value: "HOST[:PORT][,HOST[:PORT]...]",
			list: true, reloaded: true, read: func(c *Source, s setting) { config.Join = c.seeds(s.name) },
			show: func(c *api.Config) { c.Join = append([]string{}, config.Join...) },
			help: `repeatable: members to start from. A name stands for all its addresses; the agent resolves
it again at each try, and never gives up. Default port 7946; none: wait for others to join.`,
			example: `# Members to start from. A name stands for all its addresses. The same list suits all hosts.
join: [lb-1.example, lb-2.example]`,
		},
		{
			name: "node", value: "ID",
			read: func(c *Source, s setting) { config.Node = c.identity(s.name) },
			show: func(c *api.Config) { c.Node = config.Node },
			help: `stable identity of this member, unique in the cluster (default: the host name)`,
			example: `# The host name, unless you give another identity.
#node: lb-1`,
		},
		{
			name: "cluster", value: "NAME", byDefault: node.DefaultCluster,
			text: &config.Cluster, show: func(c *api.Config) { c.Cluster = config.Cluster },
			help:    `members of another cluster are refused (default {default})`,
			example: `#cluster: {default}`,
		},
		{
			name: "zone", value: "NAME", rare: true,
			text: &config.Zone, show: func(c *api.Config) { c.Zone = config.Zone },
			help: `where this host is, such as a data centre. A change crosses the link to another zone once,
and not once for each member there. (default: all members are in one zone)`,
			example: `# Where this host is. A change crosses the link to another zone once.
#zone: east`,
		},
		{
			name: "keyring", value: "FILE",
			path: true, reloaded: true, text: &o.KeyringFile, read: func(c *Source, s setting) { config.Keyring = c.keyring(s.name, o.KeyringReader()) },
			show: func(c *api.Config) { c.Keyring.File = o.KeyringFile },
			help: `the keys that admit members and encrypt all traffic: base64 AES keys of 16, 24 or 32 bytes,
one a line, # for comments. The first key encrypts, all keys decrypt. The agent applies a
changed file by itself, and refuses a file that every user can read.
(default ` + standardKeyring + `. If --bind is a loopback address: a private key that
the agents of one user share, and that the first of them creates)`,
			example: `# The same keys on all members: mapgossip keygen > ` + standardKeyring + `
keyring: ` + standardKeyring,
		},
		{
			name: "insecure", rare: true,
			enabled: &config.Insecure, show: func(c *api.Config) { c.Insecure = config.Insecure },
			help: `start without a key, so that anyone who reaches --bind can read and write all maps. The
agent then uses only a keyring that --keyring names, even if every user can read that file`,
			example: `# Permits a start without a key. Anyone who reaches the port can then read and write all maps.
#insecure: false`,
		},
		{
			section: "Where to listen", name: "bind", value: "[IP|INTERFACE][:PORT]", byDefault: node.DefaultConfig().Bind.String(),
			read: func(c *Source, s setting) { config.Bind, config.BindInterface = c.bind(s.name, config.Bind) },
			show: func(c *api.Config) { c.Bind = config.BindText() },
			help: `TCP and UDP, for members (default {default}: all addresses, also those of IPv6). With an
interface such as wg0, the agent waits until it has an address, and uses only that address`,
			example: `# Where to listen: an address, or an interface such as wg0. Default: all addresses.
#bind: 192.0.2.1:7946`,
		},
		{
			name: "advertise", value: "IP|INTERFACE[:PORT]",
			read: func(c *Source, s setting) {
				config.Advertise, config.AdvertiseInterface = c.advertise(s.name, config.Bind.Port())
			},
			show: func(c *api.Config) { c.Advertise = config.AdvertiseText() },
			help: `what other members dial, by default with the port of --bind (default: --bind, or if that is
0.0.0.0 or ::, the address from which this host reaches the seeds. The agent follows if it
changes; --check and 'mapgossip status' show it). With an interface such as wg0, the agent
waits until it has an address, and advertises no other`,
			example: `# The address that other members dial, or an interface such as wg0, for which the agent then waits.
# Default: the address from which this host reaches the seeds.
#advertise: 192.0.2.1:7946`,
		},
		{
			name: "http", value: "HOST:PORT|unix:PATH", byDefault: api.DefaultHTTP,
			read: func(c *Source, s setting) { o.HTTP = c.endpoint(s.name) },
			show: func(c *api.Config) {
				if !o.HTTP.Off() {
					c.HTTP = o.HTTP.String()
				}
			},
			help: `API, page and metrics, without encryption: keep it local. A unix socket has mode 0660, and
whoever may open it is an operator. Empty turns it off. (default {default})`,
			example: `# Commands and the page. Whoever may open the socket is an operator: here, only root.
http: unix:/run/mapgossip/http.sock`,
		},
		{
			name: "operator", value: "USER|group:GROUP",
			list: true, reloaded: true, read: func(c *Source, s setting) { o.Operators = c.operators(s.name) },
			show: func(c *api.Config) { c.Operators = append([]string{}, o.Operators...) },
			help: `repeatable, by name or ID: who may give commands and read a map's content over TCP,
besides root and the agent's user. Everybody may read members, status, probes and metrics,
which have no key and no value. (default: nobody else)`,
			example: `# If http is a TCP port: who else may give commands and read maps, as USER or group:GROUP.
# Default: only root and the agent's user.
#operator: [alice, "group:netops"]`,
		},
		{
			name: "http-host", value: "NAME",
			list: true, reloaded: true, read: func(c *Source, s setting) { o.HTTPHosts = c.hostNames(s.name) },
			show: func(c *api.Config) { c.HTTPHosts = append([]string{}, o.HTTPHosts...) },
			help: `repeatable. A further name under which --http answers reads, such as a DNS alias or a
proxy's name. List only names that you control. (default: none)`,
			example: `# If http is a TCP port: further names under which it answers reads, such as a DNS alias or a proxy's name.
# Default: none.
#http-host: [maps.example.org]`,
		},
		{
			name: "metrics", value: "HOST:PORT|unix:PATH",
			read: func(c *Source, s setting) { o.Metrics = c.separateEndpoint(s.name, o.HTTP) },
			show: func(c *api.Config) {
				if !o.Metrics.Off() {
					c.Metrics = o.Metrics.String()
				}
			},
			help: `/metrics, /healthz, /readyz and /fitz and nothing else, for Prometheus and probes on other
hosts; :7948 is port 7948 of all addresses (default: off)`,
			example: `# /metrics, /healthz, /readyz and /fitz for Prometheus and probes on other hosts, and nothing else.
# Default: off.
metrics: :7948`,
		},
		{
			section: "Capture and replication", name: "capture", value: "MODE", byDefault: string(mapwatch.ModeAuto), rare: true,
			choices: []string{"auto", "fexit", "fentry", "scan"},
			text:    (*string)(&config.Capture), show: func(c *api.Config) { c.Capture = config.Capture },
			help: `how the agent sees changes: fexit, fentry (hooks in the kernel), scan (compare the whole map
periodically) or auto, the best that this host allows (default {default})`,
			example: `#capture: {default}`,
		},
		{
			name: "scan-interval", value: "DURATION", rare: true,
			duration: &config.ScanInterval, show: func(c *api.Config) {
				c.ScanInterval = config.ScanInterval.String()
				if config.ScanInterval == 0 {
					c.ScanInterval = "30s, 1s where scan is the capture"
				}
			},
			help: `between comparisons of the whole map with the kernel, at least 10ms
(default 30s, or 1s if capture is scan). Setting it turns off the quick scans for new keys,
and in maps without fields the scans each second for writes through a pointer`,
			example: `#scan-interval: 30s`,
		},
		{
			name: "sync-interval", value: "DURATION", byDefault: phrase.Duration(node.DefaultSyncInterval), rare: true,
			duration: &config.SyncInterval, show: func(c *api.Config) { c.SyncInterval = config.SyncInterval.String() },
			help: `between anti-entropy exchanges, which repair lost updates; at least 10ms
(default {default})`,
			example: `#sync-interval: {default}`,
		},
		{
			name: "max-clock-skew", value: "DURATION", byDefault: phrase.Duration(node.DefaultMaxClockSkew), rare: true,
			duration: &config.MaxClockSkew, show: func(c *api.Config) { c.MaxClockSkew = config.MaxClockSkew.String() },
			help:    `a change from further in the future than this has to wait (default {default})`,
			example: `#max-clock-skew: {default}`,
		},
		{
			section: "State", name: "tombstone-min-age", value: "DURATION", byDefault: phrase.Duration(node.DefaultTombstoneMinAge), rare: true,
			duration: &config.TombstoneMinAge, show: func(c *api.Config) { c.TombstoneMinAge = config.TombstoneMinAge.String() },
			help: `how long a delete is remembered at least; after that, until all members have it
(default {default}). A list keeps its newest deletes indefinitely. A map with
very many deletes forgets the others after 10s. Give all members the same.`,
			example: `#tombstone-min-age: {default}`,
		},
		{
			name: "forget-after", value: "DURATION", byDefault: phrase.Duration(node.DefaultForgetAfter), rare: true,
			duration: &config.ForgetAfter, show: func(c *api.Config) { c.ForgetAfter = config.ForgetAfter.String() },
			help: `a member dead for this long is not expected back, and no delete waits for it (default {default});
'mapgossip remove NODE' has the same effect at once`,
			example: `#forget-after: {default}`,
		},
		{
			name: "state-dir", value: "DIR",
			path: true, text: &config.StateDir, show: func(c *api.Config) { c.StateDir = config.StateDir },
			help: `where versions, deletes and members survive a restart of the agent, also after kill -9; one
agent a directory, mode 0700. (default /var/lib/mapgossip for root, and for other users
$XDG_STATE_HOME/mapgossip or ~/.local/state/mapgossip. If --bind is a loopback address: a
directory for that address, which 'mapgossip leave' discards)`,
			example: `# Where versions and deletes survive a restart.
state-dir: /var/lib/mapgossip`,
		},
		{
			name: "capture-pins", value: "DIR", rare: true,
			path: true, read: func(c *Source, s setting) { c.readCapturePins(s.name, config) },
			show: func(c *api.Config) { c.CapturePins = config.CapturePins },
			help: `a directory of a bpffs in which the capture programs and their ring stay while the agent is
down, so that an upgrade loses no change; 'rm -r DIR/capture_*' ends that. (default: none;
under the systemd unit /sys/fs/bpf/mapgossip, if usable. An empty value, also of the
variable, turns that default off.)`,
			example: `# Keeps capture going while the agent is down, so that an upgrade loses nothing. "" turns it off.
# Default: this directory under the systemd unit, if it is usable; off elsewhere.
#capture-pins: /sys/fs/bpf/mapgossip`,
		},
		{
			section: "Events", name: "on-event", value: "PROGRAM",
			path: true, reloaded: true, text: &o.OnEvent, read: func(c *Source, s setting) { c.checkProgram(s.name) },
			show: func(c *api.Config) { c.OnEvent = o.OnEvent },
			help: `a program, named by its path, that the agent runs when members have joined, left, are lost
or back, and when this host becomes fit or unfit to take over ('mapgossip status --self').
Its arguments are the event and the members: lost lb-2 lb-3. Its stdin has the same as JSON.
Calls run one at a time, in order, for 30 s at most; the log has the output of failures.
The program has the agent's user, privileges and sandbox.
(default: none)`,
			example: `# Runs when members join, leave, are lost or back, and when this host becomes fit or unfit to
# take over, as PROGRAM EVENT MEMBER... Default: none.
#on-event: /etc/mapgossip/on-event`,
		},
		{
			section: "Logging, to stderr", name: "log-level", value: "LEVEL", byDefault: "info",
			reloaded: true, choices: []string{"debug", "info", "warn", "error"},
			read:    func(c *Source, s setting) { o.LogLevel = c.level(s) },
			show:    func(c *api.Config) { c.LogLevel = strings.ToLower(o.LogLevel.String()) },
			help:    `debug, info, warn or error (default {default})`,
			example: `#log-level: {default}`,
		},
		{
			name: "log-format", value: "FORMAT", byDefault: "text",
			choices: []string{"text", "json"}, text: &o.LogFormat, show: func(c *api.Config) { c.LogFormat = o.LogFormat },
			help:    `text or json (default {default})`,
			example: `#log-format: {default}`,
		},
		{
			section: "Other", name: "check",
			enabled: &o.Check,
			help: `open the maps, attach capture, bind and release the ports, resolve the seeds, print the
result, and exit. Nothing is sent. A seed that does not resolve is reported, not an error.
A map that the agent would hold back, because its programs need more fields, is an error.
Where the systemd unit is installed, this happens with the capabilities that it gives.
Resources that a running agent holds, such as the port, are no error.`,
		},
	}
}

// define adds the setting's flag to a flag set.
func (s setting) define(flags *pflag.FlagSet) {
	switch {
	case s.list:
		flags.StringArray(s.name, nil, "")
	case s.value == "":
		flags.Bool(s.name, false, "")
	default:
		flags.String(s.name, s.byDefault, "")
	}
}

// AgentFlags defines a flag for each setting of the agent.
func AgentFlags(flags *pflag.FlagSet) {
	for _, s := range new(Options).settings() {
		s.define(flags)
	}
}

// Completions returns what a shell can offer as the value of an agent's flag: fixed choices, or
// file names.
func Completions(flag string) (choices []string, files bool) {
	for _, s := range new(Options).settings() {
		if s.name == flag {
			return s.choices, s.path
		}
	}
	return nil, false
}
