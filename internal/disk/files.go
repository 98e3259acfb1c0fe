package disk

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/mapgossip/mapgossip/state"
)

// Files gives access to the files that lie beside the state, such as dumps. Its methods wait for the disk.
type Files struct{ fs state.FS }

// WithFiles runs f in the background. Close waits for it as it does for other calls to the disk.
func (w *Writer) WithFiles(f func(Files)) {
	w.work.Go(func() { f(Files{w.config.FS}) })
}

// Go runs f in the background. Close waits for it as it does for other calls to the disk.
func (w *Writer) Go(f func()) { w.work.Go(f) }

// FS returns the directory, whose methods wait for the disk.
func (w *Writer) FS() state.FS { return w.config.FS }

// PathOf returns where people find a file of the directory.
func (w *Writer) PathOf(name string) string {
	path := filepath.Join(w.config.Path, name)
	absolute, _ := filepath.Abs(path) // Without a working directory, the relative path is the best hint.
	return cmp.Or(absolute, path)
}

// Names returns the names of all files in the directory.
func (f Files) Names() ([]string, error) { return f.fs.List() }

// Rename gives a file another name.
func (f Files) Rename(from, to string) error { return f.fs.Rename(from, to) }

// Save gives a file the content that write produces. The file is whole or unchanged, also after a power cut.
func (f Files) Save(name string, write func(io.Writer) error) error {
	unfinished := name + ".tmp" // The next start removes files with this suffix.
	file, err := f.fs.Create(unfinished)
	if err != nil {
		return fmt.Errorf("create %s: %w", unfinished, err)
	}
	buffer := bufio.NewWriter(file)
	err = errors.Join(write(buffer), buffer.Flush(), file.Sync(), file.Close())
	if err == nil {
		err = f.fs.Rename(unfinished, name)
	}
	if err != nil {
		_ = f.fs.Remove(unfinished) // A full disk gets its space back.
		return fmt.Errorf("write %s: %w", name, err)
	}
	return f.fs.SyncDir()
}
