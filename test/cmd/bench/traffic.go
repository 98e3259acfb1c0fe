//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

const (
	echoAddress          = serverAddress + ":7"
	echoBytes            = 64
	connectionsPerSecond = 200
)

// traffic describes TCP connections that each exchange an echo once a second.
type traffic struct {
	longest time.Duration // a connection lasts from one second to this long
	timeout time.Duration // a connection fails if an echo takes longer
}

// outcome is what the client saw of one connection. The times are those of now.
type outcome struct {
	opened, ended time.Duration // opened is 0 if the handshake failed
	err           error
}

// serveEchoes runs the server until the topology is closed.
func serveEchoes(t *topology) error {
	var listener net.Listener
	if err := t.server.do(func() (err error) {
		listener, err = net.Listen("tcp4", echoAddress)
		return err
	}); err != nil {
		return fmt.Errorf("start the echo server: %w", err)
	}
	t.onClose(func() { _ = listener.Close() })
	go func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			defer reset(c) // the client's reset may never pass the firewall
			go func() {
				// The wrapper prevents splice(2), which would take a pipe for each connection.
				plain := struct{ io.ReadWriter }{c}
				_, _ = io.CopyBuffer(plain, plain, make([]byte, echoBytes)) // the client reports failures
			}()
		}
	}()
	return nil
}

// reset closes a connection without leaving a socket that would keep its namespace alive.
func reset(c net.Conn) {
	_ = c.(*net.TCPConn).SetLinger(0)
	_ = c.Close()
}

// start opens connections until the caller calls finish, which waits for all of them to end.
func (tr traffic) start(client namespace) (finish func() []*outcome) {
	ctx, stop := context.WithCancel(context.Background())
	var outcomes []*outcome
	var running sync.WaitGroup
	running.Go(func() {
		for next := now(); ctx.Err() == nil; next += time.Second / connectionsPerSecond {
			time.Sleep(next - now())
			o := new(outcome)
			outcomes = append(outcomes, o)
			running.Go(func() {
				o.opened, o.err = tr.converse(client)
				o.ended = now()
			})
		}
	})
	return func() []*outcome {
		stop()
		running.Wait()
		return outcomes
	}
}

// converse runs one connection. Its last act is an echo, so that no loss goes unnoticed.
func (tr traffic) converse(client namespace) (opened time.Duration, err error) {
	var c net.Conn
	if err := client.do(func() (err error) {
		c, err = net.DialTimeout("tcp4", echoAddress, tr.timeout)
		return err
	}); err != nil {
		return 0, err
	}
	defer reset(c)
	opened = now()
	end := opened + time.Second + rand.N(tr.longest-time.Second)
	message := make([]byte, echoBytes)
	for {
		_ = c.SetDeadline(time.Now().Add(tr.timeout)) // the connection is open
		if _, err := c.Write(message); err != nil {
			return opened, err
		}
		if _, err := io.ReadFull(c, message); err != nil || now() >= end {
			return opened, err
		}
		time.Sleep(min(time.Second, end-now()))
	}
}
