package lab

import (
	"bufio"
	"bytes"
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/lab/kernels"
)

// system is what guests with the same image have in common. Their command lines
// differ.
type system struct{ series, arch string }

func (h HostConfig) system() system { return system{h.Kernel, h.Arch} }

// guestImage has the files that QEMU boots.
type guestImage struct{ kernel, initramfs string }

// buildImages fetches the kernels and makes an initramfs for each. inits has a
// labinit for each architecture.
func buildImages(ctx context.Context, c Config, inits map[string]string, folder string) (map[system]guestImage, error) {
	base, err := baseFiles(ctx, c)
	if err != nil {
		return nil, err
	}
	images := make(map[system]guestImage)
	for _, h := range c.Hosts {
		images[h.system()] = guestImage{initramfs: filepath.Join(folder, "initramfs-"+h.Kernel+"-"+h.Arch)}
	}
	type made struct {
		system system
		image  guestImage
	}
	results := make(chan made, len(images))
	group, ctx := errgroup.WithContext(ctx)
	for s, image := range images {
		group.Go(func() error {
			k, err := kernels.Fetch(ctx, s.series, s.arch, c.Progress)
			if err != nil {
				return err
			}
			image.kernel = k.Image
			results <- made{s, image}
			init := file{path: "/init", local: inits[s.arch]}
			return writeImage(image.initramfs, slices.Concat([]file{init}, base, moduleFiles(k)))
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	close(results)
	for m := range results {
		images[m.system] = m.image
	}
	return images, nil
}

// file is one file of an initramfs: a copy of a local file, given content, or a
// symbolic link.
type file struct {
	path    string // absolute
	local   string // copied with its permissions
	content []byte // if local and link are empty
	link    string
}

// baseFiles returns the files of every guest.
func baseFiles(ctx context.Context, c Config) ([]file, error) {
	files := []file{
		{path: "/etc/passwd", content: []byte("root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n")},
		{path: "/etc/group", content: []byte("root:x:0:\nnogroup:x:65534:\n")},
		{path: "/etc/hosts"},
		{path: "/etc/nsswitch.conf", content: []byte("hosts: files\n")},
		{path: "/lab/.keep"},
		{path: "/var/lib/.keep"},
		{path: "/var/run", link: "/run"},
	}
	for on, local := range c.Files {
		files = append(files, file{path: on, local: local})
	}
	for _, name := range c.Programs {
		more, err := programFiles(ctx, name)
		if err != nil {
			return nil, err
		}
		files = append(files, more...)
	}
	for _, pattern := range c.Folders {
		more, err := folderFiles(pattern)
		if err != nil {
			return nil, err
		}
		files = append(files, more...)
	}
	return files, nil
}

// folderFiles returns the files below this machine's folders that match a pattern.
func folderFiles(pattern string) (files []file, err error) {
	folders, _ := filepath.Glob(pattern) // A malformed pattern matches nothing.
	if len(folders) == 0 {
		return nil, fmt.Errorf("put %s into guests: this machine has no such folder; install its package", pattern)
	}
	for _, folder := range folders {
		err = errors.Join(err, filepath.WalkDir(folder+"/", func(at string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() {
				files = append(files, file{path: at, local: at})
			}
			return err
		}))
	}
	return files, err
}

func moduleFiles(k kernels.Kernel) (files []file) {
	var order strings.Builder
	for _, m := range k.Modules {
		fmt.Fprintln(&order, filepath.Base(m))
		files = append(files, file{path: "/modules/" + filepath.Base(m), local: m})
	}
	return append(files, file{path: "/modules/order", content: []byte(order.String())})
}

// writeImage writes an image without compression: under emulation,
// decompressing is slower than reading.
func writeImage(to string, files []file) error {
	f, err := os.Create(to)
	if err != nil {
		return err
	}
	defer f.Close()
	w := bufio.NewWriterSize(f, 1<<20)
	if err := writeArchive(w, files); err != nil {
		return fmt.Errorf("write initramfs %s: %w", to, err)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return f.Close()
}

// writeArchive writes a cpio archive that kernels can read, directories first.
// If a path occurs twice, the first file counts.
func writeArchive(to io.Writer, files []file) error {
	w := &cpioWriter{to: to}
	seen := map[string]bool{"/": true}
	var directories func(p string) error
	directories = func(p string) error {
		if seen[p] {
			return nil
		}
		seen[p] = true
		if err := directories(path.Dir(p)); err != nil {
			return err
		}
		return w.addEmpty(p[1:], unix.S_IFDIR|0o755)
	}
	for _, f := range files {
		if seen[f.path] {
			continue
		}
		if err := directories(path.Dir(f.path)); err != nil {
			return err
		}
		seen[f.path] = true
		if err := writeOne(w, f); err != nil {
			return err
		}
	}
	return w.end()
}

func writeOne(w *cpioWriter, f file) error {
	name := f.path[1:]
	if f.link != "" {
		return w.add(name, unix.S_IFLNK|0o777, int64(len(f.link)), strings.NewReader(f.link))
	}
	if f.local == "" {
		return w.add(name, unix.S_IFREG|0o644, int64(len(f.content)), bytes.NewReader(f.content))
	}
	in, err := os.Open(f.local)
	if err != nil {
		return err
	}
	defer in.Close()
	st, err := in.Stat()
	if err != nil {
		return err
	}
	return w.add(name, unix.S_IFREG|uint32(st.Mode().Perm()), st.Size(), in)
}

// programFiles returns a program of this machine and all files that it needs to
// run.
func programFiles(ctx context.Context, name string) ([]file, error) {
	at := findTool(name)
	if at == name {
		return nil, fmt.Errorf("put program %s into guests: this machine has none; lab.Install may bring it", name)
	}
	files := []file{{path: at, local: at}}
	dynamic, err := isDynamic(at)
	if err != nil {
		return nil, fmt.Errorf("put program %s into guests: %w", at, err)
	}
	if dynamic {
		out, err := exec.CommandContext(ctx, "ldd", at).Output()
		if err != nil {
			return nil, fmt.Errorf("find the libraries of %s with ldd: %w", at, err)
		}
		libraries, err := parseLDD(string(out))
		if err != nil {
			return nil, fmt.Errorf("find the libraries of %s: %w", at, err)
		}
		for _, l := range libraries {
			files = append(files, file{path: l, local: l})
		}
	}
	if name == "busybox" {
		out, err := exec.CommandContext(ctx, at, "--list").Output()
		if err != nil {
			return nil, fmt.Errorf("list the applets of busybox: %w", err)
		}
		for applet := range strings.FieldsSeq(string(out)) {
			files = append(files, file{path: "/bin/" + applet, link: at})
		}
	}
	return files, nil
}

// isDynamic reports whether the program needs a dynamic loader.
func isDynamic(path string) (bool, error) {
	f, err := elf.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP {
			return true, nil
		}
	}
	return false, nil
}

// parseLDD returns the paths in the output of ldd: "libz.so.1 =>
// /lib/…/libz.so.1 (0x…)" or, for the loader, "/lib64/ld-linux-x86-64.so.2
// (0x…)".
func parseLDD(out string) (paths []string, err error) {
	for line := range strings.Lines(out) {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		if len(words) >= 3 && words[1] == "=>" {
			words = words[2:]
		}
		switch {
		case filepath.IsAbs(words[0]):
			paths = append(paths, words[0])
		case words[0] == "not":
			return nil, fmt.Errorf("library missing: %s", strings.TrimSpace(line))
		}
	}
	return paths, nil
}
