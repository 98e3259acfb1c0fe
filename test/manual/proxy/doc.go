// Package proxy runs the nginx configurations of docs/http.md as they stand there, with Debian's
// nginx and its nginx.conf, on hosts in namespaces:
//
//	make test-proxy
package proxy
