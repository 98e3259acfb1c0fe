// Package kernels fetches Debian's cloud kernels for guests: the kernel image
// and the few modules that a guest needs. It keeps them in
// $XDG_CACHE_HOME/mapgossip/kernels/<series>/ (by default below ~/.cache), with
// -<architecture> after the series unless that is amd64.
//
// It installs nothing and does not change the machine's apt configuration. apt
// runs with its own lists and cache, so that it can take a kernel from another
// release than the machine's. It uses the machine's proxy and mirror, and
// verifies the signatures. It needs apt-get, dpkg, xz and Debian's archive keys
// (package debian-archive-keyring), but not root.
//
// HAZARD: a cached kernel is never updated, and "5.10", "6.12" and [Newest]
// name a series, so two machines may have different versions
// ([Kernel.Release]). Delete the folder to get the newest.
//
// HAZARD: Debian removes old releases from its mirrors. Only series in the
// suites of suite.go are found.
package kernels
