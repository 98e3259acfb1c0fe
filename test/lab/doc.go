// Package lab gives tests and demos a few hosts on one Ethernet, each with a
// kernel that allows BPF trampolines. A host is a guest under software
// emulation (QEMU; any of Debian's kernels for amd64 and arm64, on any
// machine), or a set of network namespaces of this machine if its own kernel
// allows trampolines.
//
//	l, err := lab.New(ctx, lab.Config{
//		Hosts:    []lab.HostConfig{{Name: "a", Kernel: "6.1"}, {Name: "b", Kernel: "6.12"}},
//		Files:    map[string]string{"/lab/mapgossip": "bin/mapgossip"},
//		Programs: []string{"bpftool"},
//		Progress: os.Stderr,
//	})
//	if err != nil { … }
//	defer l.Close()
//	a, b := l.Host("a"), l.Host("b")
//	agent := a.Command(ctx, "mapgossip", "agent", "--join", "b")
//	agent.Stderr = os.Stderr
//	err = agent.Start()
//	…
//	l.Cut(a, b)
//
// Hosts have the addresses 10.77.0.1, 10.77.0.2 and so on on eth0, in the order
// of Config.Hosts, and know each other by name. Each has its own /sys/fs/bpf,
// /tmp, /run and /lab. Commands, files and connections from outside
// ([Host.Command], [Host.ReadFile], [Host.DialContext]) use a control channel
// instead of that network. So they work while the network is cut, and take no
// port of this machine.
//
// # Requirements
//
// Linux and Go. Guests need qemu-system-x86_64 or qemu-system-aarch64 (Debian
// packages qemu-system-x86 and qemu-system-arm), about 1 GB of memory each, and
// once xz and the Debian archive for the kernels (package kernels); no root and no KVM.
// QEMU 10 is tested. See HostConfig.Parallel for a fault of it.
// Namespaces need root, Linux 5.12 and /dev/net/tun. [Install] installs what is
// missing on Debian, and a newer QEMU on Debian 12.
//
// Programs for hosts must fit the host's architecture, which is by default this
// machine's. Build Go programs with CGO_ENABLED=0, as [Build] and [BuildFor]
// do. Config.Programs copies other programs with their shared libraries, but
// only for this machine's architecture.
//
// The command labrun (test/cmd/labrun) boots one guest for one program.
//
// # Environment
//
// MAPGOSSIP_LAB=guests or native overrides Config.Mode. Without either, hosts
// are native if neither [NativeDeadlock] nor [NativeTrampolines] finds an
// obstacle, and guests otherwise.
// MAPGOSSIP_LABINIT names a labinit program to use instead of building one, for
// machines without Go.
//
// # Hazards
//
// HAZARD: emulation is 10 to 50 times slower than the machine, and guests get
// unequal time if there are more of them than CPUs. Limits on time must only
// catch what hangs, not what is slow.
//
// HAZARD: QEMU 7.2 corrupts flags in an emulated cmpxchg16b, and a kernel then
// panics now and then. Therefore the guests' CPU has no cx16; do not "fix"
// that.
//
// HAZARD: native hosts share one kernel, with one BPF subsystem, one clock and
// one set of map IDs. A test that counts maps or programs sees those of all
// hosts.
//
// HAZARD: clocks of guests start within a second of this machine's clock, and
// drift.
package lab
