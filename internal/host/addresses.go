package host

import (
	"fmt"
	"net"
)

// Addresses returns the name of the interface that has an address, by the bytes of the address: 4 or 16 of an IP
// address, and 6 of a hardware address.
func Addresses() (map[string]string, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list network interfaces: %w", err)
	}
	names := make(map[string]string)
	for _, i := range interfaces {
		if len(i.HardwareAddr) == 6 && names[string(i.HardwareAddr)] == "" { // a VLAN has that of its parent
			names[string(i.HardwareAddr)] = i.Name
		}
		addresses, _ := i.Addrs() // the interface may be gone
		for _, a := range addresses {
			if ip, is := a.(*net.IPNet); is && ip.IP.To4() != nil {
				names[string(ip.IP.To4())] = i.Name
			} else if is {
				names[string(ip.IP)] = i.Name
			}
		}
	}
	return names, nil
}
