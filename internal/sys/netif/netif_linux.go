package netif

import (
	"errors"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// List returns the interfaces in the network namespace of this thread. If interfaces change during the
// call, the list can be incomplete, which is no error: callers list them again.
//
// netlink.LinkList would also request the virtual functions of each card. For those, drivers query
// their firmware while the kernel holds the RTNL lock, which is too slow for a call each second.
func List() ([]netlink.Link, error) {
	request := nl.NewNetlinkRequest(unix.RTM_GETLINK, unix.NLM_F_DUMP)
	request.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	messages, err := request.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWLINK)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, err
	}
	links := make([]netlink.Link, len(messages))
	for i, message := range messages {
		links[i], err = netlink.LinkDeserialize(nil, message)
		if err != nil {
			return nil, err
		}
	}
	return links, nil
}
