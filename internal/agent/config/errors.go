package config

import (
	"fmt"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/sys/selinux"
)

// Usage marks err as a mistake of the user: the result matches node.ErrConfig, and keeps err's
// message. It returns nil for nil.
func Usage(err error) error { return option.Invalid(err) }

// Sentences splits an error into lines for the user, one for each fault. It adds a hint if SELinux
// may have denied a path.
func Sentences(err error) []string {
	if err == nil {
		return nil
	}
	if denial := selinux.PathDenial(err); denial != nil {
		err = fmt.Errorf("%w: %w", err, denial)
	}
	return strings.Split(err.Error(), "\n")
}
