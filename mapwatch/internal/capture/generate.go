package capture

// mapwatch/generate.go explains the compiler's flags. bpf2go runs in that directory (-C), because
// an object contains the relative path of its source. Another path would change the object's bytes,
// and an upgraded agent takes over a pinned capture only if these bytes are the same.

//go:generate go run -C ../.. github.com/cilium/ebpf/cmd/bpf2go -cc clang-14 -strip llvm-strip-14 -target bpfel -no-global-types -output-dir internal/capture capture ../bpf/capture.bpf.c -- -mcpu=v3 -Wall -Wextra -Wno-unused-parameter -Werror -idirafter /usr/include/x86_64-linux-gnu

// The program that tells whether calls of hooked functions are in progress.

//go:generate go run -C ../.. github.com/cilium/ebpf/cmd/bpf2go -cc clang-14 -strip llvm-strip-14 -target bpfel -no-global-types -output-dir internal/capture inflight ../bpf/inflight.bpf.c -- -mcpu=v3 -Wall -Wextra -Wno-unused-parameter -Werror -idirafter /usr/include/x86_64-linux-gnu

// Programs that only tests load.

//go:generate go run github.com/cilium/ebpf/cmd/bpf2go -cc clang-14 -strip llvm-strip-14 -target bpfel -go-package capture_test -tags guest -output-suffix _test -no-global-types writers testdata/writers.bpf.c -- -mcpu=v3 -Wall -Wextra -Wno-unused-parameter -Werror -idirafter /usr/include/x86_64-linux-gnu
