package agent

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// withGrant adds to a denial the commands that give the systemd unit the capabilities which o needs
// and this process lacks. It returns any other err as it is.
func withGrant(err error, o config.Options) error {
	// The unit runs as root, and a user who is not root has already been told to become root.
	if !errors.Is(err, mapwatch.ErrPermission) || os.Geteuid() != 0 {
		return err
	}
	o.Config.StateDir = "" // The directory's disk may hang.
	d, unknown := requirementsOf(o)
	if unknown != nil {
		return err
	}
	missing := d.missing(hasCapability)
	if len(missing) == 0 {
		return err
	}
	return errors.Join(err, grantError(missing))
}

// missing returns the capabilities that the targets need beyond the unit's, and that the process lacks
// according to the function "has".
func (d requirements) missing(has func(cap.Value) bool) (missing []cap.Value) {
	if d.byID && !has(cap.SYS_ADMIN) {
		missing = append(missing, cap.SYS_ADMIN)
	}
	if d.netAdmin && !has(cap.NET_ADMIN) {
		missing = append(missing, cap.NET_ADMIN)
	}
	if len(d.inaccessible) > 0 && !has(cap.DAC_OVERRIDE) {
		missing = append(missing, cap.DAC_OVERRIDE)
	}
	return missing
}

// grantError has the commands in a line of their own, without a character that a log would escape. The
// drop-in is named after its capabilities, and so replaces no other: systemd adds up the sets of all files.
func grantError(missing []cap.Value) error {
	var names []string
	for _, v := range missing {
		names = append(names, v.String())
	}
	dir := "/etc/systemd/system/" + unit + ".d"
	file := dir + "/" + strings.Join(names, "-") + ".conf"
	set := strings.ToUpper(strings.Join(names, " "))
	return fmt.Errorf("if systemd starts the agent, these commands give it %[1]s:\n"+
		`mkdir -p %[2]s && (echo '[Service]' && echo 'CapabilityBoundingSet=%[1]s') > %[3]s && systemctl daemon-reload && systemctl restart %[4]s`,
		set, dir, file, unit)
}
