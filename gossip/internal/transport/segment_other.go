//go:build !linux

package transport

import (
	"context"
	"net"
)

func flowOf(net.Conn) (f flow) { return f }

func dialSegment(ctx context.Context, d net.Dialer, addr string, _ int) (net.Conn, error) {
	return d.DialContext(ctx, "tcp", addr)
}
