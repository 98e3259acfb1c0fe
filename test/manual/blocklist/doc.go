// Package blocklist runs the files and commands of docs/blocklist.md with the real xdp-filter and
// fail2ban, in namespaces of this machine. 'make soak PARTS=blocklist' installs what the test needs.
package blocklist
