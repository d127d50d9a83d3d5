package tunnel

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"golang.zx2c4.com/wireguard/conn/bindtest"
	wireguard "golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun/tuntest"
)

// greetingAhead is the first word that a node would say to another while its clock is a day ahead.
func greetingAhead(t *testing.T, from, to *node) []byte {
	t.Helper()
	key, err := openKey(from.orders.Dir)
	check(t, err)
	ahead := time.Now().Add(24 * time.Hour)
	var packet bytes.Buffer
	synctest.Test(t, func(t *testing.T) {
		<-time.After(time.Until(ahead))
		d := wireguard.NewDevice(tuntest.NewChannelTUN().TUN(), bindtest.NewChannelBinds()[0], wireguard.NewLogger(wireguard.LogLevelSilent, ""))
		defer d.Close()
		check(t, d.IpcSet(fmt.Sprintf("private_key=%x\npublic_key=%x\n", key[:], to.said.Key[:])))
		message, err := d.CreateMessageInitiation(d.LookupPeer(wireguard.NoisePublicKey(to.said.Key)))
		check(t, err)
		check(t, binary.Write(&packet, binary.LittleEndian, message))
	})
	var seal wireguard.CookieGenerator
	seal.Init(wireguard.NoisePublicKey(to.said.Key))
	seal.AddMacs(packet.Bytes())
	return packet.Bytes()
}

// TestAClockThatIsSetBack: a node to which nobody connects comes back from another port, with a clock that is a day earlier than when it last greeted.
func TestAClockThatIsSetBack(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	a, b := w.add("a"), w.add("b")
	a.behind = a.Address()
	w.meet()
	at := b.allocation(5, false)
	a.connect(at)
	a.kill()
	a.run("ip link delete tunnel0")

	old, err := a.DialContext(t.Context(), "udp", netip.AddrPortFrom(b.Address(), b.orders.Port).String())
	check(t, err)
	defer old.Close()
	word := greetingAhead(t, a, b)
	eventually(t, "an answer to the greeting", time.Minute, func() bool { // one that follows another at once is ignored
		check(t, old.SetDeadline(time.Now().Add(time.Second)))
		_, err := old.Write(word)
		check(t, err)
		_, err = old.Read(make([]byte, MTU))
		return err == nil
	})
	a.start()
	w.meet()
	eventually(t, "its greeting", time.Minute, func() bool { peers := a.tell("state").Peers; return len(peers) == 1 && peers[0].Sent > 0 })
	if _, err := a.reaches(at, "hello"); err == nil {
		t.Fatal("it is not ignored: the test sees nothing")
	}

	b.restart(func(o *orders) { o.KeyLife = 3 * time.Second }) // the device stays
	eventually(t, "an answer", time.Minute, func() bool {
		b.tell("members") // has it look
		_, err := a.reaches(at, "hello")
		return err == nil
	})
}
