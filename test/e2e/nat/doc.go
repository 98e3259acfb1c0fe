// Package nat tests agents with real packets through a NAT, between network namespaces:
//
//	make soak-nat          # on this machine: root and Linux 6.6; without trampolines, agents scan
//	make soak-nat HOOKS=1  # the same in one guest, where agents must capture by fexit
//
// The NAT is bpf/nat.bpf.c. Its settings give it the habits of NATs that people run. Start with
// nat_test.go, which has the configuration that each habit takes.
//
// HAZARD: on this machine, connections end in real time. If the test gets no CPU for several
// seconds, they are idle, the NAT ends them, and the test fails: do not run it beside emulated
// hosts. The guest's clocks stand still while it gets no CPU.
package nat

//go:generate go run github.com/cilium/ebpf/cmd/bpf2go -cc clang-14 -strip llvm-strip-14 -target bpfel -tags e2e -output-suffix _test nat bpf/nat.bpf.c -- -mcpu=v3 -Wall -Wextra -Wno-unused-parameter -Werror -idirafter /usr/include/x86_64-linux-gnu
