package config

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/text/textfile"
)

// maxKeyringBytes limits the size of a keyring file, to far more than a key rotation needs.
const maxKeyringBytes = 64 << 10

// generatedKeyBytes selects AES-256.
const generatedKeyBytes = 32

// NewKey returns a random key.
func NewKey() []byte {
	key := make([]byte, generatedKeyBytes)
	rand.Read(key) // Read cannot fail: crypto/rand would end the process.
	return key
}

// AccessOfOthers are the permission bits that let every user of a host read or replace a key.
const AccessOfOthers fs.FileMode = 0o006

// ReadPrivateKeyring is ReadKeyring, but refuses a file that is open to every user of this host.
func ReadPrivateKeyring(path string) ([][]byte, error) {
	keys, err := ReadKeyring(path)
	if err != nil {
		return nil, err
	}
	stat, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("read keyring: %w", err)
	}
	if stat.Mode()&AccessOfOthers != 0 {
		return nil, fmt.Errorf("keyring %s has mode %04o, so every user of this host has access to the key: chmod 600 it, or mount its secret with mode 0400", path, stat.Mode().Perm())
	}
	return keys, nil
}

// readOwnKeyring is ReadPrivateKeyring, but also refuses a file of another user, who could have put
// it into a shared home such as /tmp.
func readOwnKeyring(path string) ([][]byte, error) {
	var stat unix.Stat_t
	if unix.Stat(path, &stat) == nil && int(stat.Uid) != os.Geteuid() {
		return nil, fmt.Errorf("keyring %s belongs to user %d, who would know the key: remove it", path, stat.Uid)
	}
	return ReadPrivateKeyring(path)
}

// KeyringReader returns the function that reads the keyring of an agent with these options.
func (o Options) KeyringReader() func(path string) ([][]byte, error) {
	if o.Config.Insecure {
		return ReadKeyring
	}
	return ReadPrivateKeyring
}

// createKeyring makes a private file with a new key, unless the file exists.
func createKeyring(path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	file, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = file.Write(keyringText(nil, [][]byte{NewKey()}))
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	// A link appears with its whole content, and never replaces the key of an agent that was quicker.
	err = os.Link(file.Name(), path)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// ReadKeyring reads a file with one base64 key on each line, and skips blank lines and # comments. The
// error lists every invalid line by number, and never contains a key.
func ReadKeyring(path string) ([][]byte, error) {
	text, err := textfile.Read(path, maxKeyringBytes)
	if errors.Is(err, fs.ErrNotExist) {
		if _, bad := api.ParseKey(path); bad == nil {
			return nil, errors.New("read keyring: want the name of a file that has the key, not the key: other users see the command line; make another key with 'mapgossip keygen > FILE'")
		}
		return nil, fmt.Errorf("read keyring %s: %w; copy that of another member, or make the first one with 'mapgossip keygen > FILE'", path, err)
	}
	if err != nil {
		return nil, fmt.Errorf("read keyring %s: %w", path, err)
	}
	var keys [][]byte
	var faults []error
	for i, line := range textfile.Lines(string(text)) {
		line, _ = cutComment(line)
		if line == "" {
			continue
		}
		key, err := api.ParseKey(line)
		if err != nil {
			faults = append(faults, fmt.Errorf("read keyring %s, line %d: %w", path, i+1, err))
			continue
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 && len(faults) == 0 {
		faults = append(faults, fmt.Errorf("read keyring %s: no key in it; copy the file of another member, or make the first one with 'mapgossip keygen > %s'", path, path))
	}
	if len(faults) > 0 {
		return nil, errors.Join(faults...)
	}
	return keys, nil
}

// cutComment splits a keyring line into the unquoted key and the trailing comment, which includes its " #".
func cutComment(line string) (key, after string) {
	key, comment, found := strings.Cut(line, "#")
	if found {
		after = " #" + comment
	}
	return strings.TrimFunc(key, func(r rune) bool { return r == '"' || r == '\'' || textfile.IsInvisible(r) }), after
}

// WriteKeyring atomically replaces the keys in an existing keyring file. The file keeps its owner, and its
// mode without AccessOfOthers. A symbolic link stays a link. The opening comment and the comments of the
// remaining keys are preserved.
func WriteKeyring(path string, keys [][]byte) error {
	if err := rewriteKeyring(path, keys); err != nil {
		return fmt.Errorf("write keyring %s: %w; the keys in force are not in the file: put them there yourself", path, explainWriteError(err))
	}
	return nil
}

func explainWriteError(err error) error {
	cause := err
	if errno := unix.Errno(0); errors.As(err, &errno) {
		cause = errno
	}
	switch {
	case errors.Is(err, unix.EROFS):
		return fmt.Errorf("%w (a Secret, or a path that the unit file does not list in ReadWritePaths=)", cause)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w: the agent's user must own the file and may write its directory", cause)
	}
	return cause
}

func rewriteKeyring(path string, keys [][]byte) (err error) {
	path, err = filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	old, err := textfile.Read(path, maxKeyringBytes)
	if err != nil {
		return err
	}
	var stat, made unix.Stat_t
	if err := unix.Stat(path, &stat); err != nil {
		return err
	}
	// CreateTemp uses mode 0600, so other users never see the keys.
	file, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			file.Close()
			os.Remove(file.Name())
		}
	}()
	if _, err := file.Write(keyringText(old, keys)); err != nil {
		return err
	}
	// The mode is set first, because another user may own the file after the chown.
	if err := unix.Fchmod(int(file.Fd()), stat.Mode&0o777&^uint32(AccessOfOthers)); err != nil {
		return err
	}
	if err := unix.Fstat(int(file.Fd()), &made); err != nil {
		return err
	}
	if made.Uid != stat.Uid || made.Gid != stat.Gid {
		if err := file.Chown(int(stat.Uid), int(stat.Gid)); err != nil {
			return err
		}
	}
	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := os.Rename(file.Name(), path); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return nil // The rename has succeeded, and reaches the disk without a sync too.
	}
	defer dir.Close()
	_ = dir.Sync() // A failed sync does not undo the rename.
	return nil
}

// keyringText formats keys as a keyring file, and carries their comments over from the old content.
func keyringText(old []byte, keys [][]byte) []byte {
	head, above, after := keyringComments(old)
	var text bytes.Buffer
	text.WriteString(head)
	for _, key := range keys {
		line := base64.StdEncoding.EncodeToString(key)
		text.WriteString(above[line])
		text.WriteString(line + after[line] + "\n")
	}
	return text.Bytes()
}

// keyringComments extracts the comments of a keyring file. head is the opening comment, which ends at the
// last blank line before the first key. above and after hold the preceding and the trailing comment of each
// key.
func keyringComments(text []byte) (head string, above, after map[string]string) {
	above, after = make(map[string]string), make(map[string]string)
	var comments []string
	for _, line := range textfile.Lines(string(text)) {
		line = strings.TrimFunc(line, textfile.IsInvisible)
		if line == "" || line[0] == '#' {
			comments = append(comments, line+"\n")
			continue
		}
		own := comments
		for i, comment := range slices.Backward(comments) {
			if comment == "\n" {
				if own = comments[i+1:]; len(above) == 0 {
					head = strings.Join(comments[:i+1], "")
				}
				break
			}
		}
		key, comment := cutComment(line)
		above[key], after[key] = strings.Join(own, ""), comment
		comments = nil
	}
	return head, above, after
}
