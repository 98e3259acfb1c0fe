package gossip

import (
	"errors"
	"net"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// An outdated member runs a release that this one cannot talk to (wire.IsOutdated). It never becomes a
// member here, so its frames have no effect. listEditor refuses its push/pulls, and
// delegate.NotifyAlive refuses what other members say of it.

// outdated is the reason for the refusal, with the remedy.
const outdated = "is of release 0.4.0 or older: upgrade that agent to 0.8.0 first, or stop all agents and upgrade them together"

var errOutdated = errors.New("the other agent " + outdated)

// refuseOutdated notes the host of an outdated member for RefusedSenders, and returns errOutdated. It
// logs the refusal once for as long as the member keeps trying.
func refuseOutdated(e *env, refused *refusedSenders, name string, host net.IP) error {
	if len(host) != net.IPv4len && len(host) != net.IPv6len { // Its text could have any length.
		return errOutdated
	}
	if refused.add(host.String(), outdated, e.cfg.Now()) {
		e.log.Warn("refused a member", "member", wire.Readable(name), "host", host.String(), "error", errOutdated)
	}
	return errOutdated
}
