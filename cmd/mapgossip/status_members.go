package main

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

// leastMembers returns the value of status --members, or 0 without that flag.
func (c *call) leastMembers() (int, error) {
	if !c.flags.Changed("members") {
		return 0, nil
	}
	if c.text("self") == "true" {
		return 0, usage(errors.New("--self checks only this host, and --members the cluster: give one of the two"))
	}
	least, err := strconv.Atoi(c.text("members"))
	if err != nil || least < 1 {
		return 0, usage(fmt.Errorf("--members %q: want the number of hosts, such as 2", c.text("members")))
	}
	return least, nil
}

// enoughMembers returns an error if fewer than least members are alive. Two runs of one agent count once.
func enoughMembers(members []node.Member, least int) error {
	living := make(map[string]bool)
	for _, m := range members {
		if m.State == "alive" {
			living[m.Node] = true
		}
	}
	if len(living) >= least {
		return nil
	}
	return fmt.Errorf("the cluster has %s, and --members demands %d: start the other agents, and check that 'join' lists the hosts", api.Count(len(living), "living member"), least)
}
