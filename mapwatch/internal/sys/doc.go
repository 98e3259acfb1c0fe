// Package sys has the low-level kernel access that mapwatch and capture share. It wraps bpf(2),
// prepares the process for loading programs, and explains refusals that capabilities, lockdown,
// SELinux or AppArmor cause. It keeps no state.
package sys
