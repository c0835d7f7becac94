package main

import (
	"context"
	"net"
	"sync"
	"time"

	"k8s.io/client-go/util/connrotation"
)

// A server on this machine that has not answered after this time is not running.
const dialTime = 5 * time.Second

// door dials the first server that accepts a connection, as a load balancer for a cluster would.
type door struct {
	*connrotation.Dialer
	mu      sync.Mutex
	servers []string
	at      int
}

func newDoor(servers []string, first int) *door {
	d := &door{servers: servers, at: first}
	d.Dialer = connrotation.NewDialer(d.dial)
	return d
}

// dial ignores the given address: every server can answer for the cluster.
func (d *door) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	d.mu.Lock()
	at := d.at
	d.mu.Unlock()
	var conn net.Conn
	var err error
	for n := range d.servers {
		dialer := net.Dialer{Timeout: dialTime}
		server := d.servers[(at+n)%len(d.servers)]
		if conn, err = dialer.DialContext(ctx, network, server); err == nil {
			return conn, nil
		}
	}
	return nil, err
}

// next closes the open connections, and continues with the next server.
func (d *door) next() {
	d.mu.Lock()
	d.at = (d.at + 1) % len(d.servers)
	d.mu.Unlock()
	d.CloseAll()
}
