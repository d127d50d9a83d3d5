package tunnel

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.zx2c4.com/wireguard/conn/bindtest"
	wireguard "golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun/tuntest"
)

// synctestPeers keeps the peers that were created inside a synctest bubble from being garbage
// collected. Their queues have finalizers that read a channel, which is a fatal error outside the
// bubble.
var synctestPeers sync.Map

// futureHandshake returns the handshake initiation that a node would send with its clock a day
// ahead.
func futureHandshake(t *testing.T, from, to *node) []byte {
	t.Helper()
	key, err := loadOrCreateKey(from.config.Dir)
	check(t, err)
	ahead := time.Now().Add(24 * time.Hour)
	var packet bytes.Buffer
	synctest.Test(t, func(t *testing.T) {
		<-time.After(time.Until(ahead))
		d := wireguard.NewDevice(tuntest.NewChannelTUN().TUN(), bindtest.NewChannelBinds()[0], wireguard.NewLogger(wireguard.LogLevelSilent, ""))
		defer d.Close()
		check(t, d.IpcSet(fmt.Sprintf("private_key=%x\npublic_key=%x\n", key[:], to.record.Key[:])))
		peer := d.LookupPeer(wireguard.NoisePublicKey(to.record.Key))
		synctestPeers.Store(peer, nil)
		message, err := d.CreateMessageInitiation(peer)
		check(t, err)
		check(t, binary.Write(&packet, binary.LittleEndian, message))
	})
	var seal wireguard.CookieGenerator
	seal.Init(wireguard.NoisePublicKey(to.record.Key))
	seal.AddMacs(packet.Bytes())
	return packet.Bytes()
}

// A node behind NAT returns from another port, with a clock a day earlier than at its last
// handshake.
func TestPeerRecoversAfterClockStepsBack(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	a, b := tc.add("a"), tc.add("b")
	a.natAddr = a.Address()
	tc.publishMembers()
	at := b.addAllocation(5, false)
	a.connect(at)
	a.kill()
	a.run("ip link delete tunnel0")

	old, err := a.DialContext(t.Context(), "udp", netip.AddrPortFrom(b.Address(), b.config.Port).String())
	check(t, err)
	defer old.Close()
	initiation := futureHandshake(t, a, b)
	eventually(t, "a handshake response", time.Minute, func() bool { // WireGuard ignores initiations in quick succession
		check(t, old.SetDeadline(time.Now().Add(time.Second)))
		_, err := old.Write(initiation)
		check(t, err)
		_, err = old.Read(make([]byte, MTU))
		return err == nil
	})
	a.start()
	tc.publishMembers()
	eventually(t, "its greeting", time.Minute, func() bool { peers := a.command("state").Peers; return len(peers) == 1 && peers[0].Sent > 0 })
	if _, err := a.reaches(at, "hello"); err == nil {
		t.Fatal("the old handshake is not ignored, so the test proves nothing")
	}

	b.restart(func(o *agentConfig) { o.KeyLife = 3 * time.Second }) // the device keeps running
	eventually(t, "an answer", time.Minute, func() bool {
		b.command("members") // triggers a reconcile
		_, err := a.reaches(at, "hello")
		return err == nil
	})
}
