package config

import (
	"fmt"
	"strings"

	"github.com/mapgossip/mapgossip/internal/selinux"
	"github.com/mapgossip/mapgossip/node"
)

// Usage marks err as a mistake of the user: the result matches node.ErrConfig, and keeps err's
// message. It returns nil for nil.
func Usage(err error) error {
	if err == nil {
		return nil
	}
	return usageError{err}
}

type usageError struct{ error }

func (e usageError) Is(target error) bool { return target == node.ErrConfig }

func (e usageError) Unwrap() error { return e.error }

// Sentences splits an error into lines for the user, one for each fault. It adds a hint if SELinux
// may have denied a path.
func Sentences(err error) []string {
	if err == nil {
		return nil
	}
	if denial := selinux.PathDenial(err); denial != nil {
		err = fmt.Errorf("%w: %w", err, denial)
	}
	return strings.Split(strings.TrimPrefix(err.Error(), node.ErrConfig.Error()+": "), "\n")
}
