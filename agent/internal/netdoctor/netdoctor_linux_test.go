package netdoctor

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/agent/internal/allocnet"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cluster"
)

// The doctor detects conflicts before any allocation needs a network.
func TestPortConflictsAreDetected(t *testing.T) {
	for port, free := range map[string]func() error{
		":53":   func() error { return checkPortFree(allocnet.GatewayDNS) },
		":4649": func() error { return tunnel.CheckPortFree(4649) },
	} {
		err := agenttest.InNetns(t, func() error {
			if err := free(); err != nil {
				return err
			}
			other, err := net.ListenPacket("udp", port)
			if err != nil {
				return err
			}
			defer other.Close()
			if err := free(); err == nil || !strings.Contains(err.Error(), "another process") {
				t.Errorf("%s is in use: error = %v, want \"another process\"", port, err)
			}
			return nil
		})
		if err != nil {
			t.Errorf("%s: %v", port, err)
		}
	}
}

// A failed dry run removes its directory and interfaces, and can be repeated.
func TestDryRunLeavesNothingBehind(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "rehearsal")
	hostAddr := netip.MustParseAddr("192.0.2.1")
	errStop := errors.New("refused")
	err := agenttest.InNetns(t, func() error {
		for range 2 {
			err := network.DryRun(dir, hostAddr, func(n *network.Networks) error {
				_, err := n.Join(t.Context(), network.Spec{Alloc: cluster.ID{1}})
				return errors.Join(err, errStop)
			})
			if !errors.Is(err, errStop) || strings.Contains(err.Error(), "\n") {
				t.Errorf("error = %v, want only errStop", err)
			}
			if _, err := os.Stat(dir); !os.IsNotExist(err) {
				t.Errorf("the directory was not removed: %v", err)
			}
		}
		all, err := net.Interfaces()
		if len(all) != 1 {
			t.Errorf("the host has %v, want 1 entry", all)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}
