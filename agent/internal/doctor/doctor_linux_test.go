package doctor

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

// TestPortsThatOthersHave: the doctor finds out where no instance wants a network yet.
func TestPortsThatOthersHave(t *testing.T) {
	for port, free := range map[string]func() error{
		":53":   func() error { return portFree(allocnet.GatewayDNS) },
		":4649": func() error { return tunnel.Free(4649) },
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
				t.Errorf("%s is taken: %v", port, err)
			}
			return nil
		})
		if err != nil {
			t.Errorf("%s: %v", port, err)
		}
	}
}

// TestRehearsalsLeaveNothing, also where one was killed before.
func TestRehearsalsLeaveNothing(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "rehearsal")
	machine := netip.MustParseAddr("192.0.2.1")
	refused := errors.New("refused")
	err := agenttest.InNetns(t, func() error {
		for range 2 {
			err := network.Rehearse(dir, machine, func(n *network.Networks) error {
				_, err := n.Join(t.Context(), network.Spec{Alloc: cluster.ID{1}})
				return errors.Join(err, refused)
			})
			if !errors.Is(err, refused) || strings.Contains(err.Error(), "\n") {
				t.Errorf("it ends with %v", err)
			}
			if _, err := os.Stat(dir); !os.IsNotExist(err) {
				t.Errorf("the folder is there: %v", err)
			}
		}
		all, err := net.Interfaces()
		if len(all) != 1 {
			t.Errorf("the machine has %v", all)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}
