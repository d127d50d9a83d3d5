// This file tells which containers run, in the same way for every orchestrator: they report themselves.

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	beaconAddress  = gatewayIP + ":9999"
	beaconInterval = 50 * time.Millisecond
	// beaconTimeout is the silence after which a container counts as stopped.
	beaconTimeout = 10 * beaconInterval
	// beaconDeadline limits each wait for containers.
	beaconDeadline = 3 * time.Minute
)

// sendBeacons is the program of each container. It sends its label and a random ID until it is stopped.
func sendBeacons(label string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	for id := rand.Text(); ctx.Err() == nil; wait(beaconInterval) {
		if conn, err := net.Dial("udp", beaconAddress); err == nil { // the network may not be ready
			fmt.Fprint(conn, label, " ", id)
			conn.Close()
		}
	}
	return nil
}

// beacon is what is known of one container.
type beacon struct {
	label, hostIP string
	first, last   time.Time
}

// beacons receives the containers' reports until it is closed.
type beacons struct {
	conn     net.PacketConn
	receiver sync.WaitGroup

	mu   sync.Mutex
	byID map[string]beacon
}

func listenForBeacons() (*beacons, error) {
	conn, err := net.ListenPacket("udp", beaconAddress)
	if err != nil {
		return nil, err
	}
	b := &beacons{conn: conn, byID: map[string]beacon{}}
	b.receiver.Go(func() {
		for buffer := make([]byte, 256); ; {
			n, from, err := conn.ReadFrom(buffer)
			if err != nil {
				return
			}
			label, id, _ := strings.Cut(string(buffer[:n]), " ")
			b.mu.Lock()
			one, known := b.byID[id]
			if one.last = time.Now(); !known {
				one.label, one.hostIP, one.first = label, from.(*net.UDPAddr).IP.String(), one.last
			}
			b.byID[id] = one
			b.mu.Unlock()
		}
	})
	return b, nil
}

func (b *beacons) close() {
	b.conn.Close()
	b.receiver.Wait()
}

// running returns the running containers whose label has the prefix.
func (b *beacons) running(prefix string) (all []beacon) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, one := range b.byID {
		if strings.HasPrefix(one.label, prefix) && time.Since(one.last) < beaconTimeout {
			all = append(all, one)
		}
	}
	return all
}

// await waits until exactly count containers with the prefix run, and returns when the last of them started.
func (b *beacons) await(prefix string, count int) (last time.Time, err error) {
	for start := time.Now(); time.Since(start) < beaconDeadline; wait(beaconInterval) {
		if all := b.running(prefix); len(all) == count {
			for _, one := range all {
				if one.first.After(last) {
					last = one.first
				}
			}
			return last, nil
		}
	}
	return last, fmt.Errorf("%d containers with the label %s run after %v, want %d", len(b.running(prefix)), prefix, beaconDeadline, count)
}
