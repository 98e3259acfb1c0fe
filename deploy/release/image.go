package main

import (
	"archive/tar"
	"bytes"
	"io"
	"io/fs"
	"os"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// writeImage makes one image for all architectures, in an archive as the OCI
// image layout has it.
func writeImage(path string, programs []program) error {
	index := mutate.IndexMediaType(empty.Index, types.OCIImageIndex)
	for _, p := range programs {
		image, err := imageOf(p)
		if err != nil {
			return err
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: p.arch}}})
	}
	dir, err := os.MkdirTemp("", "mapgossip-image-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	files, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	// The name that 'podman load' and 'ctr images import' give to it.
	name := layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": "mapgossip:" + programs[0].version})
	if err := files.AppendIndex(index, name); err != nil {
		return err
	}
	content, err := archive(os.DirFS(dir), "", programs[0].time)
	if err != nil {
		return err
	}
	return os.WriteFile(path, content, 0o644)
}

// imageOf returns an image with the program and its notices. It runs like that
// of the Dockerfile.
func imageOf(p program) (v1.Image, error) {
	content, err := os.ReadFile(p.path)
	if err != nil {
		return nil, err
	}
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	for _, file := range []struct {
		name    string
		mode    int64
		content []byte
	}{{"mapgossip", 0o755, content}, {"copyright", 0o644, []byte(p.notices)}} {
		if err := writeFile(w, file.name, file.mode, file.content, p.time); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	files, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(layer.Bytes())), nil },
		tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return nil, err
	}
	image, err := mutate.Append(mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON),
		mutate.Addendum{Layer: files, History: v1.History{Created: v1.Time{Time: p.time}, CreatedBy: "make release"}})
	if err != nil {
		return nil, err
	}
	config, err := image.ConfigFile()
	if err != nil {
		return nil, err
	}
	config = config.DeepCopy()
	config.OS, config.Architecture, config.Created = "linux", p.arch, v1.Time{Time: p.time}
	config.Config = v1.Config{
		User: "0:0", Entrypoint: []string{"/mapgossip"}, Cmd: []string{"agent"},
		Env:          []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/"},
		ExposedPorts: map[string]struct{}{"7946/tcp": {}, "7946/udp": {}},
	}
	return mutate.ConfigFile(image, config)
}

// archive returns a tar archive of the files, in the order of their names and with prefix before each name.
// A symbolic link becomes a copy of its target.
func archive(files fs.FS, prefix string, modified time.Time) ([]byte, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		return writeFile(w, prefix+name, 0o644, content, modified)
	})
	if err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

func writeFile(w *tar.Writer, name string, mode int64, content []byte, modified time.Time) error {
	if err := w.WriteHeader(&tar.Header{Name: name, Mode: mode, Size: int64(len(content)), ModTime: modified}); err != nil {
		return err
	}
	_, err := w.Write(content)
	return err
}
