// Command compiler prints a folder with the programs clang-14 and llvm-strip-14, for 'make generate'.
//
// The committed BPF objects depend on the versions of clang, of libbpf's headers and of the
// kernel's headers. This command takes all three from Debian 12, so that each machine generates the
// same bytes. It unpacks the packages once into $XDG_CACHE_HOME/mapgossip/clang-14, and installs
// nothing. It needs apt-get and Debian's archive keys.
package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/mapgossip/mapgossip/test/lab/kernels"
)

// packages are the two programs, the headers, and the programs' libraries, except for those of C
// and C++.
const packages = `clang-14 llvm-14 libclang-common-14-dev libbpf-dev linux-libc-dev
	libclang-cpp14 libllvm14 libedit2 libbsd0 libmd0 libffi8 libtinfo6 libxml2 libicu72 liblzma5 zlib1g libz3-4`

// launcher starts a program of the unpacked packages with their libraries.
const launcher = `#!/bin/sh
root=$(dirname "$0")/../root machine=$(uname -m)-linux-gnu
LD_LIBRARY_PATH=$root/usr/lib/$machine:$root/lib/$machine exec "$root/usr/lib/llvm-14/bin/%s" %s "$@"
`

func main() {
	folder, err := compiler(context.Background())
	if err != nil {
		fmt.Fprintf(os.Stderr, "fetch Debian 12's clang: %v\nGenerate the BPF objects on Debian, or in a container of it.\n", err)
		os.Exit(1)
	}
	fmt.Println(filepath.Join(folder, "bin"))
}

// compiler returns the folder in the cache, which appears only when it is complete.
func compiler(ctx context.Context) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	folder := filepath.Join(cache, "mapgossip", "clang-14")
	if _, err := os.Stat(folder); err == nil {
		return folder, nil
	}
	fmt.Fprintf(os.Stderr, "fetching Debian 12's clang 14 and BPF headers into %s: other versions generate other bytes\n", folder)
	if err := os.MkdirAll(filepath.Dir(folder), 0o755); err != nil {
		return "", err
	}
	work, err := os.MkdirTemp(filepath.Dir(folder), "clang-14-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(work)
	files, err := kernels.Download(ctx, "bookworm", work, strings.Fields(packages)...)
	if err != nil {
		return "", err
	}
	unpacked := filepath.Join(work, "unpacked")
	if err := unpack(ctx, files, unpacked); err != nil {
		return "", err
	}
	return folder, os.Rename(unpacked, folder)
}

// unpack puts the packages' files into folder/root, and the launchers into folder/bin.
func unpack(ctx context.Context, files []string, folder string) error {
	if err := os.MkdirAll(filepath.Join(folder, "bin"), 0o755); err != nil {
		return err
	}
	for _, file := range files {
		if out, err := exec.CommandContext(ctx, "dpkg", "-x", file, filepath.Join(folder, "root")).CombinedOutput(); err != nil {
			return fmt.Errorf("unpack %s: %w: %s", filepath.Base(file), err, out)
		}
	}
	for program, options := range map[string]string{
		"clang":      `-nostdlibinc -isystem "$root/usr/include" -isystem "$root/usr/include/$machine"`,
		"llvm-strip": "",
	} {
		if err := os.WriteFile(filepath.Join(folder, "bin", program+"-14"), fmt.Appendf(nil, launcher, program, options), 0o755); err != nil {
			return err
		}
	}
	return nil
}
