package config

import (
	"fmt"
	"strings"

	"github.com/mapgossip/mapgossip/internal/selinux"
	"github.com/mapgossip/mapgossip/node"
)

// Usage marks err as a fault of usage or configuration. nil stays nil.
func Usage(err error) error {
	if err == nil {
		return nil
	}
	return usageError{err}
}

type usageError struct{ error }

func (e usageError) Is(target error) bool { return target == node.ErrConfig }

func (e usageError) Unwrap() error { return e.error }

// Sentences returns the faults in err, each as one line.
func Sentences(err error) []string {
	if err == nil {
		return nil
	}
	if denial := selinux.PathDenial(err); denial != nil {
		err = fmt.Errorf("%w: %w", err, denial)
	}
	return strings.Split(strings.TrimPrefix(err.Error(), node.ErrConfig.Error()+": "), "\n")
}
