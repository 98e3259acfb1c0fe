// Package netif lists the network interfaces of a Linux host.
package netif
