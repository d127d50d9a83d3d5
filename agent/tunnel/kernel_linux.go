// This file configures the kernel's WireGuard implementation.

package tunnel

import (
	"fmt"
	"net"

	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/cluster/cluster/cluster"
)

// kernelDevice is a kernel WireGuard device.
type kernelDevice struct{ link string }

func (k kernelDevice) read() (deviceState, error) {
	client, err := wgctrl.New()
	if err != nil {
		return deviceState{}, err
	}
	defer client.Close()
	have, err := client.Device(k.link)
	if err != nil {
		return deviceState{}, err
	}
	d := deviceState{key: cluster.TunnelKey(have.PrivateKey), port: uint16(have.ListenPort), peers: map[cluster.TunnelKey]peerStatus{}}
	for _, p := range have.Peers {
		c := peerStatus{keepalive: p.PersistentKeepaliveInterval, lastHandshake: p.LastHandshakeTime, sent: uint64(p.TransmitBytes), received: uint64(p.ReceiveBytes)}
		if p.Endpoint != nil {
			c.endpoint = p.Endpoint.AddrPort()
		}
		for i := range p.AllowedIPs {
			c.allowed = append(c.allowed, prefixOf(&p.AllowedIPs[i]))
		}
		d.peers[cluster.TunnelKey(p.PublicKey)] = c
	}
	return d, nil
}

func (k kernelDevice) apply(c deviceChange) error {
	client, err := wgctrl.New()
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.ConfigureDevice(k.link, wgConfig(c)); err != nil {
		return fmt.Errorf("set up kernel WireGuard: %w", err)
	}
	return nil
}

func (kernelDevice) close() {}

// wgConfig converts a change to wgctrl's format.
func wgConfig(c deviceChange) wgtypes.Config {
	var config wgtypes.Config
	if !c.key.IsZero() {
		config.PrivateKey = new(wgtypes.Key(c.key))
	}
	if c.port != 0 {
		config.ListenPort = new(int(c.port))
	}
	for _, p := range c.peers {
		next := wgtypes.PeerConfig{PublicKey: wgtypes.Key(p.key), Remove: p.remove, ReplaceAllowedIPs: p.allowed != nil}
		if p.endpoint.IsValid() {
			next.Endpoint = net.UDPAddrFromAddrPort(p.endpoint)
		}
		if p.keepalive != 0 {
			next.PersistentKeepaliveInterval = &p.keepalive
		}
		for _, prefix := range p.allowed {
			next.AllowedIPs = append(next.AllowedIPs, *ipNet(prefix))
		}
		config.Peers = append(config.Peers, next)
	}
	return config
}
