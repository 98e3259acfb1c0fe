// Package everyday takes ordinary BPF programs through ordinary operations, such as a restart,
// while all hosts write:
//
//	make soak-everyday          # by scan, on this machine
//	make soak-everyday HOOKS=1  # with hooks, in a guest
//
// The agents have a state directory and a keyring, as in the guides, and otherwise the default
// settings, unless a row must shorten an hour. The kernel maps and exit codes decide a test. Where
// the agent must warn, the test also demands that warning.
//
// Start with the table in table_test.go. A fix of a wrong result adds a program to a row there, or
// a row. The packets pass the programs of bpf/programs.bpf.c by BPF_PROG_TEST_RUN.
package everyday

//go:generate go run github.com/cilium/ebpf/cmd/bpf2go -cc clang-14 -strip llvm-strip-14 -target bpfel -tags e2e -output-suffix _test -no-global-types programs bpf/programs.bpf.c -- -mcpu=v3 -Wall -Wextra -Wno-unused-parameter -Werror -idirafter /usr/include/x86_64-linux-gnu
